//! A caller that may read the server's files is an administrator, and nothing else can use its proof.

use std::fs;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use support::command::Finished;
use support::http::{exchange, exchange_on, get_as, owner};
use support::server::{Server, Settings, free_address};
use support::wait::until;

use super::{Caller, Data, UNKNOWN_USER_AUTH, cli};
use crate::command_line::assertions::{assert_contains, assert_failed, assert_lacks};
use crate::command_line::commands::{ringkeeper, ringkeeper_line};
use crate::start;

const ADVICE: &str = "as root or as the server's user";

/// Starts a server with the default settings, and waits for its key.
fn start_with_key() -> (Server, SocketAddr) {
    let admin = free_address();
    let server = start(Settings::new().admin_port(admin));
    wait_for_key(&server);
    (server, admin)
}

/// Empties the file with the server's key, so that commands run as they do on another host.
pub(crate) fn hide_key(server: &Server) {
    wait_for_key(server);
    fs::write(key_file(server), "").expect("the key is writable");
}

fn wait_for_key(server: &Server) {
    until("the key is written", || {
        fs::read(key_file(server)).is_ok_and(|key| !key.is_empty())
    });
}

fn key_file(server: &Server) -> PathBuf {
    server.data_dir().join("version-2/admin-key")
}

fn backup(server: &Server, address: SocketAddr) -> Finished {
    let line = format!("backup --server {address}");
    ringkeeper_line(&line, Some(&server.directory().join("backup")))
}

/// Regression: any password downloaded every protected value, and could replace all data.
#[test]
fn the_default_acl_of_the_root_opens_no_root_route() {
    let admin = free_address();
    let _server = start(Settings::new().admin_port(admin));
    for auth in [UNKNOWN_USER_AUTH, "ip"] {
        let response = Caller::with_auth(auth).send(admin, "GET /commands/snapshot", "");
        assert_contains(response.lines().next().unwrap(), "403");
        Caller::with_auth(auth).assert_reaches(admin, Some(Data));
    }
}

#[test]
fn the_servers_user_needs_no_credentials_whatever_the_acl_of_the_root() {
    let (server, admin) = start_with_key();
    cli(&server, &["setAcl", "/", "digest:other:x:cdrwa"]);

    backup(&server, admin).expect_success("a backup by the admin address");
    backup(&server, server.address()).expect_success("a backup by the client address");
    ringkeeper(&["drain", "--force", &admin.to_string()], None).expect_success("drain");
}

#[test]
fn the_key_is_private_and_new_after_a_restart_or_its_removal() {
    let (mut server, admin) = start_with_key();
    let path = key_file(&server);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let first = fs::read(&path).unwrap();

    server.kill();
    server.restart();
    backup(&server, admin).expect_success("a backup after the restart");
    assert_ne!(fs::read(&path).unwrap(), first);

    fs::remove_file(&path).unwrap();
    backup(&server, admin).expect_success("a backup after the removal");
}

/// Every member's host has its own key at the same path.
#[test]
fn the_key_of_another_server_grants_nothing() {
    let (server, admin) = start_with_key();
    let (other, _) = start_with_key();
    fs::copy(key_file(&other), key_file(&server)).unwrap();

    assert_failed(&backup(&server, admin), ADVICE);
    assert_failed(&ringkeeper(&["drain", "--force", &admin.to_string()], None), ADVICE);
    assert_eq!(get_as(admin, "/commands/snapshot", Some("ip")).0, 403);
}

#[test]
fn a_proof_is_valid_only_on_its_connection() {
    let (_server, admin) = start_with_key();
    let (own, proof) = owner::connect(admin).unwrap();
    let request = format!("GET /log?after=0x0 HTTP/1.0\r\nAuthorization: ip\r\n{proof}\r\n");

    assert_eq!(exchange(admin, request.as_bytes()).0, 403);
    let challenged = TcpStream::connect(admin).unwrap();
    owner::request_challenge(&challenged).unwrap();
    assert_eq!(exchange_on(challenged, request.as_bytes()).unwrap().0, 403);
    assert_eq!(exchange_on(own, request.as_bytes()).unwrap().0, 200);
}

#[test]
fn a_program_that_relays_the_port_receives_no_proof() {
    let (server, admin) = start_with_key();
    let (relay, lines) = start_relay(admin);

    assert_failed(&backup(&server, relay), ADVICE);
    let requests: String = lines.try_iter().collect();
    assert_contains(&requests, "GET /owner-challenge");
    assert_lacks(&requests, "ringkeeper-owner");
}

/// Relays connections to `target`. Returns the relay's address, and the lines that its callers send.
fn start_relay(target: SocketAddr) -> (SocketAddr, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("a port is free");
    let (sender, lines) = mpsc::channel();
    thread::spawn(move || {
        for caller in listener.incoming().flatten() {
            let sender = sender.clone();
            thread::spawn(move || relay(&caller, target, &sender));
        }
    });
    (address, lines)
}

fn relay(caller: &TcpStream, target: SocketAddr, lines: &Sender<String>) -> io::Result<()> {
    let mut server = TcpStream::connect(target)?;
    let mut from_server = server.try_clone()?;
    let mut to_caller = caller.try_clone()?;
    thread::spawn(move || {
        let _ = io::copy(&mut from_server, &mut to_caller);
        to_caller.shutdown(Shutdown::Both)
    });
    for line in BufReader::new(caller).lines() {
        let line = line? + "\r\n";
        let _ = lines.send(line.clone());
        server.write_all(line.as_bytes())?;
    }
    Ok(())
}

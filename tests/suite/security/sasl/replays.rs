//! Kerberos on a read-only root, where the library's own directory for replay caches cannot be written. Every login
//! failed there. A login must succeed, and a recorded one must not succeed again.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::thread;

use sasl::packet::{MAGIC, Status};
use support::client::{Connection, Received, Session};
use support::command;
use support::ensemble::{self, Ensemble};
use support::http::{get_as, post};
use support::kerberos::Realm;
use support::server::{Server, Settings, free_address};
use support::wire::{Reader, Writer, code, opcode};

use super::members::with_tickets;
use super::{LIMIT, ticket_file};
use crate::command_line::commands::binary;
use crate::under_test;

const SERVICE: &str = "zkquorum/localhost";
const KEYTAB: &str = "server.keytab";

/// Moves the library's directory for replay caches to a place that even root cannot write.
fn on_read_only_root(settings: Settings) -> Settings {
    settings.environment("KRB5RCACHEDIR", "/proc")
}

/// Starts a server whose clients log in with Kerberos. The realm must have the service's keytab.
fn start_server(realm: &Realm, settings: Settings) -> Server {
    let login_file = ticket_file("Server", realm, SERVICE, KEYTAB);
    let settings = settings
        .environment("KRB5_CONFIG", realm.path("krb5.conf").display())
        .property("java.security.auth.login.config", login_file);
    Server::start(&under_test(), on_read_only_root(settings))
}

/// Logs in at `server` through a relay, and returns the first token of that login.
fn record_login(realm: &Realm, server: &Server) -> Vec<u8> {
    realm.keytab("alice", "alice.keytab");
    realm.tickets("alice", "alice.keytab");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let relay_address = listener.local_addr().expect("it listens").to_string();
    let server_address = server.address();
    let relay = thread::spawn(move || relay_one_client(&listener, server_address));

    let mut client = Command::new(binary());
    let auth = format!("kerberos:{SERVICE}");
    client.args(["cli", "--server", &relay_address, "--auth", &auth, "whoami"]);
    let finished = command::run(realm.inside(&mut client, "alice.keytab"), LIMIT).expect_success("the login");
    assert!(finished.stdout.contains("sasl: alice@"), "{finished:?}");

    let frames = relay.join().expect("the relay does not panic");
    let token_of = |frame: &Vec<u8>| {
        let mut reader = Reader::new(frame);
        let _xid = reader.int()?;
        let is_sasl = reader.int()? == opcode::SASL;
        let _token_len = reader.int()?;
        is_sasl.then(|| frame[3 * size_of::<i32>()..].to_vec())
    };
    frames.iter().find_map(token_of).expect("the client has sent a token")
}

/// Forwards one connection until its client closes it, and returns the client's frames.
fn relay_one_client(listener: &TcpListener, server_address: SocketAddr) -> Vec<Vec<u8>> {
    let (client, _) = listener.accept().expect("the client connects");
    let server = TcpStream::connect(server_address).expect("the server listens");
    thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut &server, &mut &client));
        let mut from_client = Connection::new(&client);
        let mut to_server = Connection::new(&server);
        let mut frames = Vec::new();
        while let Received::Frame(frame) = from_client.receive() {
            to_server.send_frame(&frame);
            frames.push(frame);
        }
        let _ = server.shutdown(Shutdown::Both);
        frames
    })
}

#[test]
#[ignore = "needs other programs"]
fn a_clients_login_works_once_even_across_a_restart() {
    let realm = Realm::start();
    realm.keytab(SERVICE, KEYTAB);
    let mut server = start_server(&realm, Settings::new());
    let token = record_login(&realm, &server);
    let packet = Writer::new().buffer(Some(&token)).done();

    for refusals in 1..=2 {
        let answer = Session::open(server.address()).call(opcode::SASL, &packet);
        assert_eq!(answer, Err(code::AUTH_FAILED));
        support::wait::until("the server logs the reason", || {
            server.log().matches("Request is a replay").count() == refusals
        });
        server.kill();
        server.restart();
    }
}

/// Regression: the replay cache was in the directory that a restore replaces.
#[test]
#[ignore = "needs other programs"]
fn a_clients_login_works_once_even_across_a_restore() {
    let realm = Realm::start();
    realm.keytab(SERVICE, KEYTAB);
    let admin = free_address();
    let mut server = start_server(&realm, Settings::new().admin_port(admin));
    let token = record_login(&realm, &server);

    let (_, _, snapshot) = get_as(admin, "/commands/snapshot", Some("ip"));
    assert_eq!(post(admin, "/commands/restore", &snapshot).0, 200);
    server.wait_until_serving().expect("the server starts again");

    let packet = Writer::new().buffer(Some(&token)).done();
    let answer = Session::open(server.address()).call(opcode::SASL, &packet);
    assert_eq!(answer, Err(code::AUTH_FAILED));
    server.wait_for_log("Request is a replay");
}

/// Regression: only the login that created the replay cache reserved its space.
#[test]
#[ignore = "needs root"]
fn the_first_login_works_on_a_full_disk() {
    for has_empty_cache in [false, true] {
        let realm = Realm::start();
        realm.keytab(SERVICE, KEYTAB);
        let small_disk = Settings::new()
            .property("jute.maxbuffer", 65_536)
            .property("ringkeeper.log.segmentSizeKb", 2048)
            .disk_mib(64);
        let mut server = start_server(&realm, small_disk);
        if has_empty_cache {
            server.kill();
            let cache = server.data_dir_from_here().join("version-2/replay-cache");
            fs::write(cache, b"").expect("the directory is writable");
            server.restart();
        }

        server.disk().expect("the server has its own disk").fill();
        record_login(&realm, &server);
    }
}

/// Sends the first token of a login to a quorum port, and returns whether the member continues the exchange.
fn accepts(address: SocketAddr, token: &[u8]) -> bool {
    let continuing = Writer::new().raw(&MAGIC).int(Status::InProgress as i32).done();
    let packet = Writer::new().raw(&continuing).buffer(Some(token)).done();
    let mut stream = TcpStream::connect(address).expect("the member listens");
    stream.write_all(&packet).expect("the member reads");

    let mut answer = vec![0; continuing.len()];
    stream.read_exact(&mut answer).is_ok() && answer == continuing
}

#[test]
#[ignore = "needs other programs"]
fn a_members_login_works_once_even_across_a_restart() {
    let realm = Realm::start();
    let settings = ensemble::Settings::new()
        .property("zookeeper.kerberos.canonicalizeHostNames", true)
        .each(|member| on_read_only_root(with_tickets(member, &realm, SERVICE, KEYTAB)));
    let mut ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], settings);
    let member = ensemble.wait_for_leader();
    let address = ensemble.quorum_address(member);
    // The token is for the members' service, but none of them has seen it.
    let token = record_login(&realm, &start_server(&realm, Settings::new()));

    assert!(accepts(address, &token));
    assert!(!accepts(address, &token));

    ensemble.kill(member);
    ensemble.restart(member);
    assert!(!accepts(address, &token));
    ensemble.member(member).wait_for_log("Request is a replay");
}

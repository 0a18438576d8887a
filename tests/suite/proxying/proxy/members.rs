//! How the proxy's member list follows the ensemble's configuration.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{io, thread};

use support::client::{Handshake, Session};
use support::ensemble::{self, Ensemble};
use support::proxy::Proxy;
use support::server::free_address;
use support::wire::{NOTIFICATION_XID, PASSWORD_LEN, Reader, Writer, code, frame, opcode};

use super::BINARY;
use crate::command_line::commands::ringkeeper;
use crate::replication::ensemble::list_client_ports;
use crate::under_test;

/// The number of health checks after the last configuration that a test waits for, so that the list has settled.
const CHECKS_MIN: usize = 3;

/// Returns the members that the proxy uses, sorted by name.
fn listed_members(proxy: &Proxy) -> String {
    let samples = proxy.samples("member_sessions");
    let names: Vec<&str> = samples
        .iter()
        .filter_map(|(labels, _)| labels.split('"').nth(1))
        .collect();
    names.join(" ")
}

fn receive_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut prefix = [0; 4];
    stream.read_exact(&mut prefix)?;
    // The proxy's check of its ports also sends bytes that are not a frame.
    let len = u16::try_from(u32::from_be_bytes(prefix)).map_err(io::Error::other)?;
    let mut body = vec![0; usize::from(len)];
    stream.read_exact(&mut body)?;
    Ok(body)
}

fn send_frame(stream: &mut TcpStream, message: Writer) -> io::Result<()> {
    stream.write_all(&frame(&message.done()))
}

/// Reads a PROXY protocol header, and checks that it names no client.
fn expect_local_header(stream: &mut TcpStream) -> io::Result<()> {
    const SIGNATURE_LEN: usize = 12;
    const LOCAL_WITHOUT_BODY: [u8; 4] = [0x20, 0, 0, 0];
    let mut header = [0; 16];
    stream.read_exact(&mut header)?;
    assert_eq!(
        header[SIGNATURE_LEN..],
        LOCAL_WITHOUT_BODY,
        "a health connection's header names no client"
    );
    Ok(())
}

fn connect_response() -> Writer {
    let protocol_version = 0;
    let timeout_ms = 10_000;
    let session_id = 1;
    let read_only = 0;
    let head = Writer::new().int(protocol_version).int(timeout_ms).long(session_id);
    head.buffer(Some(&[0; PASSWORD_LEN])).byte(read_only)
}

fn reply_header(xid: i32) -> Writer {
    let zxid = 0;
    Writer::new().int(xid).long(zxid).int(code::OK)
}

fn config_notification() -> Writer {
    const DATA_CHANGED: i32 = 3;
    const CONNECTED: i32 = 3;
    reply_header(NOTIFICATION_XID)
        .int(DATA_CHANGED)
        .int(CONNECTED)
        .string("/zookeeper/config")
}

/// Answers one health connection as a member would.
///
/// Each read of the configuration gets the next of `configs`, followed by a watch event if more remain. `syncs` counts
/// the health checks that follow the last configuration. With `has_header`, a PROXY protocol header must come first.
fn imitate_member(mut stream: TcpStream, has_header: bool, configs: &[String], syncs: &AtomicUsize) -> io::Result<()> {
    const STAT_LEN: usize = 68;
    if has_header {
        expect_local_header(&mut stream)?;
    }
    receive_frame(&mut stream)?;
    send_frame(&mut stream, connect_response())?;

    let mut remaining = configs;
    loop {
        let request = receive_frame(&mut stream)?;
        let mut reader = Reader::new(&request);
        let reply = reply_header(reader.int().expect("an xid"));
        if reader.int() != Some(opcode::GET_DATA) {
            if remaining.is_empty() {
                syncs.fetch_add(1, Ordering::Relaxed);
            }
            send_frame(&mut stream, reply.string("/"))?;
            continue;
        }

        let config = remaining.split_off_first().expect("one read for each");
        send_frame(&mut stream, reply.string(config).raw(&[0; STAT_LEN]))?;
        if !remaining.is_empty() {
            send_frame(&mut stream, config_notification())?;
        }
    }
}

/// Runs [`imitate_member`] on each connection of `listener`. Returns its count of health checks.
fn spawn_fake_member(listener: TcpListener, has_header: bool, configs: Vec<String>) -> Arc<AtomicUsize> {
    let syncs = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&syncs);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let configs = configs.clone();
            let counter = Arc::clone(&counter);
            thread::spawn(move || imitate_member(stream, has_header, &configs, &counter));
        }
    });
    syncs
}

/// A configuration that the fake member reports.
struct Config {
    version: u64,
    /// The members, separated by spaces. Each is `host:quorum port:election port`, and optionally `;client address`.
    members: &'static str,
}

fn version(version: u64, members: &'static str) -> Config {
    Config { version, members }
}

/// Starts a proxy with `--server <arguments>` in front of a fake member, and waits until it lists `expected`.
///
/// The fake member reports `configs` in turn. All three parameters use these placeholders:
/// - `A`, `B` and `C` stand for 127.0.0.1, 127.0.0.2 and 127.0.0.3;
/// - `P` stands for the port of the fake member, which listens on `A`;
/// - `Q` stands for a port without a listener.
fn assert_list(arguments: &str, configs: &[Config], expected: &str) {
    let member = free_address();
    let unused_port = free_address().port().to_string();
    let listener = TcpListener::bind(member).expect("the port is free");
    let expand = |text: &str| {
        let hosts = text
            .replace('A', "127.0.0.1")
            .replace('B', "127.0.0.2")
            .replace('C', "127.0.0.3");
        hosts
            .replace('P', &member.port().to_string())
            .replace('Q', &unused_port)
    };

    let mut texts = Vec::new();
    for Config { version, members } in configs {
        let mut text = String::new();
        for (id, member) in (1..).zip(members.split(' ')) {
            text += &format!("server.{id}={}\n", expand(member));
        }
        texts.push(format!("{text}version={version:x}"));
    }

    let has_header = arguments.contains("always");
    let syncs = spawn_fake_member(listener, has_header, texts);

    let words = expand(&format!("--threads=1 --server {arguments}"));
    let proxy = Proxy::spawn(Command::new(BINARY), &words.split(' ').collect::<Vec<_>>());
    let mut expected: Vec<_> = expected.split(' ').map(expand).collect();
    expected.sort();
    proxy.wait_for(&words, |proxy| {
        syncs.load(Ordering::Relaxed) >= CHECKS_MIN && listed_members(proxy) == expected.join(" ")
    });
}

/// `localhost:P` is the listed member on `A`, and keeps its configured name. The wildcard client address of the second
/// member stands for its host `B`. The third member has the client address `B:P`, so the configured `C:P` is dropped.
#[test]
fn a_configured_member_keeps_its_name_and_the_others_follow_the_ensemble() {
    assert_list(
        "localhost:P=5,C:P",
        &[version(1, "A:1:2;0.0.0.0:P B:1:2;0.0.0.0:Q C:1:2;B:P")],
        "localhost:P B:Q B:P",
    );
}

#[test]
fn the_newest_configuration_wins() {
    assert_list(
        "A:P",
        &[
            version(1, "A:1:2;P"),
            version(3, "A:1:2;P B:1:2;P"),
            version(2, "A:1:2;P C:1:2;P"),
        ],
        "A:P B:P",
    );
}

#[test]
fn members_without_a_client_port_get_the_port_that_all_servers_share() {
    // The configured servers share the port `P`, so the listed members are assumed to use it too.
    assert_list("A:P,B:P", &[version(1, "A:1:2 C:1:2")], "A:P C:P");
    // The configured servers have different ports, so the members' ports are unknown and the configured list stays.
    assert_list("A:P,B:Q", &[version(1, "A:1:2 C:1:2")], "A:P B:Q");
    assert_list("A:P,A:Q", &[version(1, "A:1:2 A:3:4 A:5:6")], "A:P A:Q");
}

/// With `--proxy-protocol=always`, the configured port may be a PROXY protocol port, which the member list does not
/// contain. In the first case the configured `P` differs from the listed `Q`, so the proxy uses `P` for every member.
/// In the second case the configured port is the listed one, so the proxy uses the listed ports.
#[test]
fn the_listed_ports_are_not_used_in_place_of_special_ones() {
    assert_list(
        "A:P --proxy-protocol=always",
        &[version(1, "A:1:2;Q B:1:2;Q")],
        "A:P B:P",
    );
    assert_list(
        "A:P --proxy-protocol=always",
        &[version(1, "A:1:2;P B:1:2;Q")],
        "A:P B:Q",
    );
}

#[test]
fn the_list_stays_if_it_is_fixed_or_unrelated_to_the_ensembles() {
    assert_list("A:P --fixed-members", &[version(1, "A:1:2;P B:1:2;P")], "A:P");
    assert_list("A:P", &[version(1, "B:1:2;P C:1:2;P")], "A:P");
    assert_list("A:P", &[version(1, "invalid")], "A:P");
}

/// Regression: the proxy had replaced the only name that still led to the ensemble.
#[test]
fn the_configured_servers_return_while_no_listed_member_answers() {
    assert_list("A:P,B:P", &[version(1, "B:1:2;P C:1:2;P")], "A:P B:P C:P");
}

#[test]
fn sessions_leave_a_member_that_reconfig_removes() {
    let settings = ensemble::Settings::new()
        .line("reconfigEnabled", true)
        .line("skipACL", "yes");
    let mut ensemble = Ensemble::prepare(&[under_test(), under_test(), under_test()], settings);
    list_client_ports(&mut ensemble);
    for index in 0..3 {
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
    let leader = ensemble.wait_for_leader();
    let removed = (leader + 1) % 3;

    let proxy = Proxy::start(BINARY, &[ensemble.address(removed)], &["--threads=1"]);
    proxy.wait_for("all members", |proxy| proxy.sum("member_status", "in_step") == 3);
    let handshake = Handshake {
        timeout_ms: 20_000,
        ..Default::default()
    };
    let mut sessions: Vec<_> = (0..3)
        .map(|_| Session::handshake(proxy.address(), &handshake).expect("a session"))
        .collect();
    assert!(proxy.sum("member_sessions", ensemble.address(removed)) > 0);

    let server = ensemble.address(leader).to_string();
    let id = (removed + 1).to_string();
    ringkeeper(&["reconfig", "--server", &server, "--remove", &id], None).expect_success("reconfig");
    proxy.wait_for("the shorter list", |proxy| {
        for session in &mut sessions {
            session.sync();
        }
        !listed_members(proxy).contains(&ensemble.address(removed).to_string())
    });
    assert_eq!(proxy.metric("connections_total"), 3);
}

//! How the proxy's member list follows the ensemble's configuration.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{io, thread};

use support::client::Session;
use support::ensemble::{self, Ensemble};
use support::proxy::Proxy;
use support::server::free_address;
use support::wire::{Reader, Writer, frame, opcode};

use super::BINARY;
use crate::command_line::commands::ringkeeper;
use crate::under_test;

/// The members that the proxy uses, sorted by name.
fn listed(proxy: &Proxy) -> String {
    let names = proxy
        .samples("member_sessions")
        .into_iter()
        .filter_map(|(labels, _)| Some(labels.split('"').nth(1)?.to_owned()));
    names.collect::<Vec<_>>().join(" ")
}

/// Answers one health connection. Each read of the configuration gets the next of `configs`, followed by a watch event if
/// more remain. `syncs` counts the health checks after the last.
fn imitate_member(mut stream: TcpStream, has_header: bool, configs: &[String], syncs: &AtomicUsize) -> io::Result<()> {
    let receive = |stream: &mut TcpStream| {
        let mut len = [0; 4];
        stream.read_exact(&mut len)?;
        // The proxy's check of its ports also sends bytes that are no frame.
        let mut body = vec![0; usize::from(u16::try_from(u32::from_be_bytes(len)).map_err(io::Error::other)?)];
        stream.read_exact(&mut body).map(|()| body)
    };
    if has_header {
        let mut header = [0; 16];
        stream.read_exact(&mut header)?;
        assert_eq!(
            header[12..],
            [0x20, 0, 0, 0],
            "a health connection's header names no client"
        );
    }
    receive(&mut stream)?;
    stream.write_all(&frame(
        &Writer::new()
            .int(0)
            .int(10_000)
            .long(1)
            .buffer(Some(&[0; 16]))
            .byte(0)
            .done(),
    ))?;
    let mut configs = configs.iter();
    loop {
        let request = receive(&mut stream)?;
        let mut reader = Reader::new(&request);
        let reply = Writer::new().int(reader.int().expect("an xid")).long(0).int(0);
        if reader.int() != Some(opcode::GET_DATA) {
            syncs.fetch_add(usize::from(configs.len() == 0), Ordering::Relaxed);
            stream.write_all(&frame(&reply.string("/").done()))?;
            continue;
        }
        stream.write_all(&frame(
            &reply
                .string(configs.next().expect("one read for each"))
                .raw(&[0; 68])
                .done(),
        ))?;
        if configs.len() > 0 {
            stream.write_all(&frame(
                &Writer::new()
                    .int(-1)
                    .long(0)
                    .int(0)
                    .int(3)
                    .int(3)
                    .string("/zookeeper/config")
                    .done(),
            ))?;
        }
    }
}

/// Checks the list that results from `arguments` and the configurations, whose members are separated by spaces. `P` is the
/// port of a member on 127.0.0.1 that reports them, and `Q` is a port without a listener. `A` to `C` are 127.0.0.1 to 3.
fn assert_list(arguments: &str, configs: &[(u64, &str)], expected: &str) {
    let member = free_address();
    let unused = free_address().port().to_string();
    let listener = TcpListener::bind(member).expect("the port is free");
    let fill = |text: &str| {
        let hosts = text
            .replace('A', "127.0.0.1")
            .replace('B', "127.0.0.2")
            .replace('C', "127.0.0.3");
        hosts.replace('P', &member.port().to_string()).replace('Q', &unused)
    };
    let texts = configs.iter().map(|(version, members)| {
        let lines = members
            .split(' ')
            .zip(1..)
            .map(|(member, id)| format!("server.{id}={}\n", fill(member)));
        format!("{}version={version:x}", lines.collect::<String>())
    });
    let texts: Vec<_> = texts.collect();
    let syncs = Arc::new(AtomicUsize::new(0));
    let has_header = arguments.contains("always");
    let counter = Arc::clone(&syncs);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let texts = texts.clone();
            let counter = Arc::clone(&counter);
            thread::spawn(move || imitate_member(stream, has_header, &texts, &counter));
        }
    });
    let words = fill(&format!("--threads=1 --server {arguments}"));
    let proxy = Proxy::spawn(Command::new(BINARY), &words.split(' ').collect::<Vec<_>>());
    let mut expected: Vec<_> = expected.split(' ').map(fill).collect();
    expected.sort();
    proxy.wait_for(&words, |proxy| {
        syncs.load(Ordering::Relaxed) >= 3 && listed(proxy) == expected.join(" ")
    });
}

#[test]
fn a_configured_member_keeps_its_name_and_the_others_follow_the_ensemble() {
    assert_list(
        "localhost:P=5,C:P",
        &[(1, "A:1:2;0.0.0.0:P B:1:2;0.0.0.0:Q C:1:2;B:P")],
        "localhost:P B:Q B:P",
    );
}

#[test]
fn the_newest_configuration_wins() {
    assert_list(
        "A:P",
        &[(1, "A:1:2;P"), (3, "A:1:2;P B:1:2;P"), (2, "A:1:2;P C:1:2;P")],
        "A:P B:P",
    );
}

#[test]
fn members_without_a_client_port_get_the_port_that_all_servers_share() {
    assert_list("A:P,B:P", &[(1, "A:1:2 C:1:2")], "A:P C:P");
    assert_list("A:P,B:Q", &[(1, "A:1:2 C:1:2")], "A:P B:Q");
    assert_list("A:P,A:Q", &[(1, "A:1:2 A:3:4 A:5:6")], "A:P A:Q");
}

#[test]
fn the_listed_ports_are_not_used_in_place_of_special_ones() {
    assert_list("A:P --proxy-protocol=always", &[(1, "A:1:2;Q B:1:2;Q")], "A:P B:P");
    assert_list("A:P --proxy-protocol=always", &[(1, "A:1:2;P B:1:2;Q")], "A:P B:Q");
}

#[test]
fn the_list_stays_if_it_is_fixed_or_unrelated_to_the_ensembles() {
    assert_list("A:P --fixed-members", &[(1, "A:1:2;P B:1:2;P")], "A:P");
    assert_list("A:P", &[(1, "B:1:2;P C:1:2;P")], "A:P");
    assert_list("A:P", &[(1, "invalid")], "A:P");
}

/// Regression: the proxy had replaced the only name that still led to the ensemble.
#[test]
fn the_configured_servers_return_while_no_listed_member_answers() {
    assert_list("A:P,B:P", &[(1, "B:1:2;P C:1:2;P")], "A:P B:P C:P");
}

#[test]
fn sessions_leave_a_member_that_reconfig_removes() {
    let settings = ensemble::Settings::new()
        .line("reconfigEnabled", true)
        .line("skipACL", "yes");
    let mut ensemble = Ensemble::prepare(&[under_test(), under_test(), under_test()], settings);
    let lines: Vec<String> = (0..3).map(|index| ensemble.line(index)).collect();
    for index in 0..3 {
        let entries = lines.iter().filter_map(|line| line.split_once('='));
        ensemble.change_settings(index, |own| entries.fold(own, |own, (key, value)| own.line(key, value)));
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
    let leader = ensemble.wait_for_leader();
    let removed = (leader + 1) % 3;
    let proxy = Proxy::start(BINARY, &[ensemble.address(removed)], &["--threads=1"]);
    proxy.wait_for("all members", |proxy| proxy.sum("member_status", "in_step") == 3);
    let handshake = support::client::Handshake {
        timeout_ms: 20_000,
        ..Default::default()
    };
    let mut sessions: Vec<_> = (0..3)
        .map(|_| Session::handshake(proxy.address(), &handshake).expect("a session"))
        .collect();
    assert!(proxy.sum("member_sessions", ensemble.address(removed)) > 0);

    let words = [
        "reconfig",
        "--server",
        &ensemble.address(leader).to_string(),
        "--remove",
        &(removed + 1).to_string(),
    ];
    ringkeeper(&words, None).expect_success("reconfig");
    proxy.wait_for("the shorter list", |proxy| {
        sessions.iter_mut().for_each(Session::sync);
        !listed(proxy).contains(&ensemble.address(removed).to_string())
    });
    assert_eq!(proxy.metric("connections_total"), 3);
}

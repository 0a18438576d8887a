//! Queues and topics on servers that are old, behind, frozen or gone.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Stdio;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Once};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};
use support::client::Session;
use support::wait::until;
use support::wire::create_mode::PERSISTENT;
use support::wire::frame;
use support::wire::opcode::{ADD_WATCH, MULTI, REMOVE_WATCHES, SYNC};

use super::Scripts;
use crate::command_line::exit_code;
use crate::command_line::frames::{make_opcode_unknown, opcode_of, read_frame, spawn_copy};
use crate::coordination::jobs::LIMIT;

/// What a relay does with a request.
#[derive(PartialEq)]
enum Verdict {
    Forward,
    /// Neither this request nor a later one of its connection is forwarded. The connection stays open.
    Freeze,
}

/// Starts a relay to the server, and returns its address. `edit` gets the opcode and the bytes of each request.
fn relay(scripts: &Scripts, edit: impl Fn(i32, &mut [u8]) -> Verdict + Send + Sync + 'static) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
    let address = listener.local_addr().expect("the listener is bound");
    let target = scripts.server.address();
    let edit = Arc::new(edit);

    thread::spawn(move || -> io::Result<()> {
        loop {
            let (client, _) = listener.accept()?;
            let server = TcpStream::connect(target)?;
            spawn_copy(server.try_clone()?, client.try_clone()?);
            let edit = Arc::clone(&edit);
            thread::spawn(move || forward_requests(client, server, &*edit));
        }
    });
    address
}

/// Forwards a client's requests until `edit` freezes the connection.
fn forward_requests(
    mut client: TcpStream,
    mut server: TcpStream,
    edit: impl Fn(i32, &mut [u8]) -> Verdict,
) -> io::Result<()> {
    // The first frame is the handshake, which has no opcode.
    let handshake = read_frame(&mut client)?;
    server.write_all(&frame(&handshake))?;

    loop {
        let mut request = read_frame(&mut client)?;
        let verdict = edit(opcode_of(&request), &mut request);
        if verdict == Verdict::Freeze {
            return Ok(());
        }
        server.write_all(&frame(&request))?;
    }
}

/// Starts a relay whose connections freeze at a request with the opcode `chosen`. Returns the relay's address, and a
/// receiver that gets a message at each freeze.
fn freeze_at(scripts: &Scripts, chosen: i32) -> (SocketAddr, Receiver<()>) {
    let (sender, frozen) = channel();
    let address = relay(scripts, move |opcode, _| {
        if opcode != chosen {
            return Verdict::Forward;
        }
        // The test may have ended.
        let _ = sender.send(());
        Verdict::Freeze
    });
    (address, frozen)
}

/// Regression: a wait ended at its timeout without asking the server, so it missed what had not arrived yet.
#[test]
fn a_reader_catches_up_with_the_leader_before_it_times_out() {
    let scripts = Scripts::new();
    let cases = [
        ("topic subscribe /t --count 1", "/t/messages/msg-0000000000"),
        ("queue pop /q", "/q/entries/entry-100-0000000000"),
    ];
    for (words, path) in cases {
        let server = scripts.server.address();
        let create_late = move || {
            Session::open(server).create(path, b"late", PERSISTENT).unwrap();
        };

        // The znode is created only when the command syncs, which it must do before it reports the timeout.
        let once = Once::new();
        let address = relay(&scripts, move |opcode, _| {
            if opcode == SYNC {
                once.call_once(create_late);
            }
            Verdict::Forward
        });

        let script = format!("$RK {words} --timeout 3 --server {address}");
        assert_eq!(scripts.stdout(&script), "late\n");
    }
}

#[test]
fn a_subscriber_reports_a_server_that_is_frozen_or_gone() {
    let mut scripts = Scripts::new();
    scripts.stdout("$RK topic publish /t a");
    let (address, _frozen) = freeze_at(&scripts, SYNC);
    let mut timed = scripts.spawn("timed", &format!("topic subscribe /t --timeout 0 --server {address}"));
    let mut patient = scripts.spawn("patient", "topic subscribe /t --from first");
    scripts.wait_for_text("patient.out", "a\n");
    scripts.wait_for_text("timed.err", "no server responds");

    scripts.server.kill();
    assert_eq!(timed.wait(), Some(exit_code::TIMED_OUT));

    scripts.wait_for_text("patient.err", "still trying");
    patient.terminate();
    assert_eq!(patient.wait(), Some(exit_code::TERMINATED));
}

/// Regression: a command that was blocked in a write to a full pipe ignored SIGTERM.
#[test]
fn a_signal_ends_a_command_whose_output_is_not_read() {
    let scripts = Scripts::new();
    scripts.stdout("head -c 900000 /dev/zero | $RK topic publish /t");

    let mut command = scripts.command(&[env!("CARGO_BIN_EXE_ringkeeper")]);
    command.args(["topic", "subscribe", "/t", "--from", "first"]);
    let mut subscriber = command.stdout(Stdio::piped()).spawn().unwrap();
    // Read only the first byte. The message exceeds the pipe's buffer, so the command blocks in its write.
    subscriber.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

    kill_process(Pid::from_child(&subscriber), Signal::TERM).unwrap();
    until("the subscriber has ended", || subscriber.try_wait().unwrap().is_some());
    assert_eq!(subscriber.wait().unwrap().code(), Some(exit_code::TERMINATED));
}

#[test]
fn a_signal_ends_the_wait_for_a_frozen_request() {
    let scripts = Scripts::new();
    let (address, frozen) = freeze_at(&scripts, MULTI);
    let words = format!("queue push /q --lines --session-timeout 40s --server {address}");
    let mut command = scripts.spawn("push", &words);
    command.write("a\n");
    frozen.recv_timeout(LIMIT).unwrap();

    command.terminate();
    assert_eq!(command.wait(), Some(exit_code::TERMINATED));
    let report = "the outcome of the last request is unknown; lines sent before that: 0";
    scripts.wait_for_text("push.err", report);
}

/// Regression: listing the missing parent of the entries set no watch, so the consumer was not woken.
#[test]
fn a_consumer_without_persistent_watches_finds_the_first_item() {
    let scripts = Scripts::new();
    scripts.create(&["/q", "/q/taken"]);

    let (sender, listed) = channel();
    let address = relay(&scripts, move |opcode, request| {
        if opcode == ADD_WATCH {
            make_opcode_unknown(request);
        }
        // A read with a watch ends with its path and the watch flag.
        if request.ends_with(b"/q/entries\x01") {
            // The test may have ended.
            let _ = sender.send(());
        }
        Verdict::Forward
    });

    let mut consumer = scripts.spawn("pop", &format!("queue pop /q --server {address}"));
    listed.recv_timeout(LIMIT).unwrap();
    scripts.stdout("$RK queue push /q a");
    assert_eq!(consumer.wait(), Some(0));
    assert_eq!(scripts.read("pop.out"), "a\n");
}

/// Regression: ZooKeeper 3.8 logged a stack trace for the watcher type of each consumer's `removeWatches`.
#[test]
fn a_consumer_removes_its_watch_with_a_type_that_old_servers_know() {
    /// The watcher type that selects every kind of watch. It is the last byte of the request.
    const ANY: u8 = 3;

    let scripts = Scripts::new();
    let (sender, types) = channel();
    let address = relay(&scripts, move |opcode, request| {
        if opcode == REMOVE_WATCHES {
            // The test may have ended.
            let _ = sender.send(request.last().copied());
        }
        Verdict::Forward
    });
    scripts.stdout(&format!("$RK queue push /q a; $RK queue pop /q --server {address}"));
    assert_eq!(types.recv_timeout(LIMIT), Ok(Some(ANY)));
}

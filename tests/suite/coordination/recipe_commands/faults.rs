//! Queues and topics on servers that are old, behind, frozen or gone.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Stdio;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Once};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};
use support::client::Session;
use support::wire::opcode::{ADD_WATCH, MULTI, REMOVE_WATCHES, SYNC};
use support::wire::{Reader, frame};

use super::Scripts;
use crate::coordination::jobs::LIMIT;

/// Starts a relay to the server. `edit` gets each request with its opcode, and returns whether to forward it.
fn relay(scripts: &Scripts, edit: impl Fn(i32, &mut [u8]) -> bool + Send + Sync + 'static) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    let target = scripts.server.address();
    let edit = Arc::new(edit);
    thread::spawn(move || -> io::Result<()> {
        loop {
            let mut client = listener.accept()?.0;
            let mut server = TcpStream::connect(target)?;
            let edit = Arc::clone(&edit);
            let mut replies = server.try_clone()?;
            let mut to_client = client.try_clone()?;
            thread::spawn(move || {
                (
                    io::copy(&mut replies, &mut to_client),
                    to_client.shutdown(Shutdown::Both),
                )
            });
            thread::spawn(move || -> io::Result<()> {
                // The first frame is the handshake, which has no opcode.
                server.write_all(&frame(&read_frame(&mut client)?))?;
                loop {
                    let mut request = read_frame(&mut client)?;
                    if !edit(
                        Reader::new(&request[4..]).int().expect("the opcode follows the xid"),
                        &mut request,
                    ) {
                        return Ok(());
                    }
                    server.write_all(&frame(&request))?;
                }
            });
        }
    });
    address
}

fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut message = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut message).map(|()| message)
}

/// Starts a relay whose connections freeze at a request with the opcode `chosen`, which the receiver then reports.
fn freeze_at(scripts: &Scripts, chosen: i32) -> (SocketAddr, Receiver<()>) {
    let (sender, frozen) = channel();
    (
        relay(scripts, move |opcode, _| opcode != chosen || sender.send(()).is_err()),
        frozen,
    )
}

/// Regression: a wait ended at its timeout without asking the server, so it missed what had not arrived yet.
#[test]
fn a_reader_catches_up_with_the_leader_before_it_times_out() {
    let scripts = Scripts::new();
    let topic = ("topic subscribe /t --count 1", "/t/messages/msg-0000000000");
    for (words, path) in [topic, ("queue pop /q", "/q/entries/entry-100-0000000000")] {
        let server = scripts.server.address();
        let once = Once::new();
        let address = relay(&scripts, move |opcode, _| {
            if opcode == SYNC {
                once.call_once(|| drop(Session::open(server).create(path, b"late", 0).unwrap()));
            }
            true
        });
        assert_eq!(
            scripts.stdout(&format!("$RK {words} --timeout 3 --server {address}")),
            "late\n"
        );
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
    assert_eq!(timed.code(), Some(124));
    scripts.wait_for_text("patient.err", "still trying");
    patient.terminate();
    assert_eq!(patient.code(), Some(143));
}

/// Regression: a command that was blocked in a write to a full pipe ignored SIGTERM.
#[test]
fn a_signal_ends_a_command_whose_output_is_not_read() {
    let scripts = Scripts::new();
    scripts.stdout("head -c 900000 /dev/zero | $RK topic publish /t");
    let mut command = scripts.command(&[
        env!("CARGO_BIN_EXE_ringkeeper"),
        "topic",
        "subscribe",
        "/t",
        "--from",
        "first",
    ]);
    let mut subscriber = command.stdout(Stdio::piped()).spawn().unwrap();
    subscriber.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    kill_process(Pid::from_child(&subscriber), Signal::TERM).unwrap();
    super::until("it has ended", || subscriber.try_wait().unwrap().is_some());
    assert_eq!(subscriber.wait().unwrap().code(), Some(143));
}

#[test]
fn a_signal_ends_the_wait_for_a_frozen_request() {
    let scripts = Scripts::new();
    let (address, frozen) = freeze_at(&scripts, MULTI);
    let mut command = scripts.spawn(
        "push",
        &format!("queue push /q --lines --session-timeout 40s --server {address}"),
    );
    command.write("a\n");
    frozen.recv_timeout(LIMIT).unwrap();
    command.terminate();
    assert_eq!(command.code(), Some(143));
    scripts.wait_for_text(
        "push.err",
        "the outcome of the last request is unknown; lines sent before that: 0",
    );
}

/// Regression: listing the missing parent of the entries set no watch, so the consumer was not woken.
#[test]
fn a_consumer_without_persistent_watches_finds_the_first_item() {
    let scripts = Scripts::new();
    scripts.create(&["/q", "/q/taken"]);
    let (sender, listed) = channel();
    let address = relay(&scripts, move |opcode, request| {
        if opcode == ADD_WATCH {
            request[4..8].copy_from_slice(&999_i32.to_be_bytes());
        }
        !request.ends_with(b"/q/entries\x01") || sender.send(()).is_ok()
    });
    let mut consumer = scripts.spawn("pop", &format!("queue pop /q --server {address}"));
    listed.recv_timeout(LIMIT).unwrap();
    scripts.stdout("$RK queue push /q a");
    assert_eq!((consumer.code(), scripts.read("pop.out").as_str()), (Some(0), "a\n"));
}

/// Regression: ZooKeeper 3.8 logged a stack trace for the watcher type of each consumer's `removeWatches`.
#[test]
fn a_consumer_removes_its_watch_with_a_type_that_old_servers_know() {
    const ANY: u8 = 3;
    let scripts = Scripts::new();
    let (sender, types) = channel();
    let address = relay(&scripts, move |opcode, request| {
        opcode != REMOVE_WATCHES || sender.send(request.last().copied()).is_ok()
    });
    scripts.stdout(&format!("$RK queue push /q a; $RK queue pop /q --server {address}"));
    assert_eq!(types.recv_timeout(LIMIT), Ok(Some(ANY)));
}

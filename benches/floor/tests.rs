//! Tests that the floor replies to a write only when it is durable.
//!
//! A missing reply is never detected with a timeout. Instead, the step that the reply must wait for fails. That ends
//! the server, and the client reads the end of its connection.

use std::env;

use client::internal::framed;
use proto::jute::encode;
use proto::record::{Request, SetDataRequest};

use super::*;

fn working_log() -> Log {
    Log {
        file: tempfile::tempfile().unwrap(),
        offset: 0,
    }
}

/// Returns a log that accepts every write and fails every sync.
fn failing_log() -> Log {
    let file = File::options().write(true).open("/dev/null").unwrap();
    assert!(file.write_all_at(b"x", 0).is_ok() && file.sync_data().is_err());
    Log { file, offset: 0 }
}

fn start_follower(log: Log) -> TcpStream {
    let (to_follower, to_leader) = connected_pair().unwrap();
    thread::spawn(move || follow(to_leader, log));
    to_follower
}

/// Starts a leader, and returns a client's connection after its handshake.
fn start_leader(log: Log, followers: Vec<TcpStream>) -> TcpStream {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let leader = Leader {
        log,
        followers,
        forwarded: 0,
    };
    thread::spawn(move || serve(&listener, leader));
    let request = encode(&ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: 0,
        timeout_ms: 10_000,
        session_id: 0,
        password: Some(&[0; PASSWORD_LEN]),
        read_only: Some(false),
    });
    let len = u32::try_from(request.len()).unwrap().to_be_bytes();
    client.write_all(&[&len, &request[..]].concat()).unwrap();
    read_frame(&mut client).unwrap();
    client
}

/// Returns the frame of a setData request.
fn set(xid: i32) -> Vec<u8> {
    let request = SetDataRequest {
        path: Some("/a".into()),
        data: Some(b"value"),
        version: -1,
    };
    framed(xid, &Request::SetData(request))
}

fn read_frame(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let mut len = [0; HEADER_LEN];
    stream.read_exact(&mut len).ok()?;
    let mut body = vec![0; u32::from_be_bytes(len) as usize];
    stream.read_exact(&mut body).unwrap();
    Some(body)
}

/// Returns the xid of the next reply, or `None` if the server closed the connection.
fn next_reply(client: &mut TcpStream) -> Option<i32> {
    read_frame(client).map(|body| ReplyHeader::decode(&mut Reader::new(&body)).unwrap().xid)
}

fn is_set_answered(mut client: TcpStream) -> bool {
    client.write_all(&set(1)).unwrap();
    next_reply(&mut client) == Some(1)
}

#[test]
fn a_standalone_server_replies_only_after_its_sync() {
    assert!(is_set_answered(start_leader(working_log(), Vec::new())));
    assert!(!is_set_answered(start_leader(failing_log(), Vec::new())));
}

#[test]
fn the_syncs_of_both_followers_do_not_replace_the_leaders() {
    let followers = vec![start_follower(working_log()), start_follower(working_log())];
    assert!(!is_set_answered(start_leader(failing_log(), followers)));
}

#[test]
fn a_leader_replies_only_after_one_followers_sync() {
    for position in [0, 1] {
        for (log, is_synced) in [(working_log(), true), (failing_log(), false)] {
            let (to_silent, _silent) = connected_pair().unwrap();
            let mut followers = vec![to_silent];
            followers.insert(position, start_follower(log));
            assert_eq!(is_set_answered(start_leader(working_log(), followers)), is_synced);
        }
    }
}

#[test]
fn a_late_acknowledgement_does_not_commit_the_next_write() {
    let (to_fast, mut fast) = connected_pair().unwrap();
    let (to_slow, mut slow) = connected_pair().unwrap();
    let mut client = start_leader(working_log(), vec![to_fast, to_slow]);
    let first_ack = (set(1).len() as u64).to_be_bytes();
    client.write_all(&set(1)).unwrap();
    read_frame(&mut fast).unwrap();
    fast.write_all(&first_ack).unwrap();
    assert_eq!(next_reply(&mut client), Some(1));

    // The slow follower acknowledges only the first write, and does so while the leader waits for the second. It then
    // disconnects, which ends the server. The second write must not have been answered.
    client.write_all(&set(2)).unwrap();
    for xid in [1, 2] {
        assert_eq!(read_frame(&mut slow).unwrap(), set(xid)[HEADER_LEN..]);
    }
    slow.write_all(&first_ack).unwrap();
    drop(slow);
    assert_eq!(next_reply(&mut client), None);
}

#[test]
fn a_request_that_arrives_in_two_parts_is_logged_whole() {
    let log = working_log();
    let file = log.file.try_clone().unwrap();
    let mut client = start_leader(log, Vec::new());
    let sent = [set(1), set(2)].concat();
    let (front, back) = sent.split_at(sent.len() - 3);
    for (part, xid) in [(front, 1), (back, 2)] {
        client.write_all(part).unwrap();
        assert_eq!(next_reply(&mut client), Some(xid));
    }
    let mut logged = vec![0; sent.len()];
    file.read_exact_at(&mut logged, 0).unwrap();
    assert_eq!(logged, sent);
}

#[test]
fn a_request_larger_than_the_receive_buffer_closes_the_connection() {
    let mut client = start_leader(working_log(), Vec::new());
    let too_long = u32::try_from(RECEIVE_LEN - HEADER_LEN + 1).unwrap();
    client.write_all(&too_long.to_be_bytes()).unwrap();
    assert_eq!(next_reply(&mut client), None);
}

#[test]
fn a_full_log_wraps_around_and_does_not_grow() {
    let mut log = Log {
        offset: LOG_LEN - 1,
        ..Log::create(&env::temp_dir()).unwrap()
    };
    log.append_and_sync(b"ab").unwrap();
    assert_eq!(log.offset, 2);
    assert_eq!(log.file.metadata().unwrap().len(), LOG_LEN);
}

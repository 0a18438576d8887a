//! Tests of connections over loopback. The peer is a blocking socket on a thread, or a task on the same executor.

use std::{
    io::{Read, Write},
    net::TcpStream as Peer,
    sync::Barrier,
    thread,
};

use bytes::Bytes;
use proto::frame::LEN_MAX_DEFAULT;
use proto::record::ReplyHeader;
use runtime::{Driver, Executor};

use super::*;
use crate::listener::{ListenAddress, ListenOptions, Listener};

/// A reply without a record. It takes [`HEADER_FRAME_LEN`] bytes.
const HEADER: ReplyHeader = ReplyHeader {
    xid: 1,
    zxid: 2,
    err: 0,
};
const HEADER_FRAME_LEN: usize = 20;

/// The number of replies that [`overfill_outbox`] queues, and the length of the value in each.
const OVERFILL_REPLIES: usize = 100;
const OVERFILL_VALUE_LEN: usize = 100_000;

/// The length prefixes of a frame and of the value in it.
const PREFIXES_LEN: usize = 8;

/// Runs `server` with one accepted connection, and `client` with the other end on its own thread. Does so on each
/// driver, and returns the client's result, which must be the same on all.
fn with_peer<C, R, S, F>(client: C, server: S) -> R
where
    C: FnOnce(Peer) -> R + Copy + Send + 'static,
    R: PartialEq + Send + 'static,
    S: Fn(Rc<Connection>, ReceiveBuffer) -> F,
    F: Future<Output = ()>,
{
    let mut results = support::driver::usable(Driver::ALL).into_iter().map(|driver| {
        Executor::new(Some(driver)).unwrap().run(async {
            let pool = Pool::new();
            let loopback = ListenAddress::At("127.0.0.1:0".parse().unwrap());
            let listener = Listener::bind(loopback, &ListenOptions::default(), &pool).unwrap();
            let address = listener.local_addr().unwrap();

            let client = thread::spawn(move || client(Peer::connect(address).unwrap()));
            let connection = Rc::new(listener.accept().await.unwrap());
            server(connection, ReceiveBuffer::new(&pool)).await;

            // Keep the executor running, because it closes a dropped socket only when it next polls.
            let joined = runtime::file::unblock(move || Ok(client.join())).await.unwrap();
            joined.unwrap()
        })
    });
    let first = results.next().expect("every host has epoll");
    assert!(results.all(|other| other == first), "the drivers differ");
    first
}

async fn next_frame(connection: &Connection, inbox: &mut ReceiveBuffer) -> Option<Vec<u8>> {
    loop {
        if let Some(frame) = inbox.next_frame(LEN_MAX_DEFAULT).unwrap() {
            return Some(frame.bytes().to_vec());
        }
        if connection.receive(inbox).await.unwrap() == 0 {
            return None;
        }
    }
}

/// Queues more replies than the socket's buffers can hold.
fn overfill_outbox(connection: &Connection) {
    for _ in 0..OVERFILL_REPLIES {
        queue_reply(connection, &Bytes::from(vec![0; OVERFILL_VALUE_LEN]));
    }
}

/// Queues a frame that holds `value` as a jute buffer.
fn queue_reply(connection: &Connection, value: &Bytes) {
    let mut outbox = connection.outbox();
    let mut frame = outbox.frame();
    frame.shared_buffer(value);
    frame.finish();
}

#[test]
fn frames_are_answered_and_the_end_is_seen() {
    let client = |mut peer: Peer| {
        for body in [&b"first"[..], b"", b"third"] {
            let frame = [&u32::try_from(body.len()).unwrap().to_be_bytes(), body].concat();
            peer.write_all(&frame[..2]).unwrap();
            thread::sleep(Duration::from_millis(5));
            peer.write_all(&frame[2..]).unwrap();
        }
        peer.shutdown(std::net::Shutdown::Write).unwrap();
        let mut replies = Vec::new();
        peer.read_to_end(&mut replies).unwrap();
        replies
    };

    let replies = with_peer(client, |connection, mut inbox| async move {
        while let Some(frame) = next_frame(&connection, &mut inbox).await {
            connection.outbox().raw(&frame);
            assert_eq!(connection.try_flush().unwrap(), Flushed::All);
        }
    });
    assert_eq!(replies, b"firstthird");
}

#[test]
fn a_slow_reader_gets_everything_in_order() {
    const VALUES: usize = 200;
    static MAY_READ: Barrier = Barrier::new(2);
    let client = |mut peer: Peer| {
        MAY_READ.wait();
        let mut replies = Vec::new();
        peer.read_to_end(&mut replies).unwrap();
        replies
    };
    let value = |number: usize| Bytes::from(vec![u8::try_from(number).unwrap(); 100_000 * (number % 3) + 10]);

    let replies = with_peer(client, |connection, _| async move {
        for number in 0..VALUES / 2 {
            queue_reply(&connection, &value(number));
        }
        // Repeat the attempt until the socket's buffers are certainly full.
        let mut flushed = Flushed::All;
        for _ in 0..1000 {
            flushed = connection.try_flush().unwrap();
        }
        assert_eq!(flushed, Flushed::Remainder, "the data exceeds any socket buffer");

        let flushing = {
            let connection = Rc::clone(&connection);
            runtime::spawn(async move { connection.flush().await.unwrap() })
        };
        yield_now().await;

        for number in VALUES / 2..VALUES {
            queue_reply(&connection, &value(number));
        }
        assert_eq!(connection.try_flush().unwrap(), Flushed::InProgress);

        MAY_READ.wait();
        flushing.await;
        assert_eq!(connection.pending_bytes(), 0);
        assert_eq!(connection.try_flush().unwrap(), Flushed::All);
    });

    let mut inbox = proto::jute::Reader::new(&replies);
    for number in 0..VALUES {
        let mut frame = proto::jute::Reader::new(inbox.buffer().unwrap().unwrap());
        assert!(frame.buffer().unwrap().unwrap() == value(number), "value {number}");
    }
    assert!(inbox.rest().is_empty());
}

#[test]
fn close_wakes_the_reader_and_the_writer() {
    static MAY_READ: Barrier = Barrier::new(2);
    let client = |mut peer: Peer| {
        MAY_READ.wait();
        let mut sink = Vec::new();
        // The connection may end with a reset, which is fine here.
        let _ = peer.read_to_end(&mut sink);
    };

    with_peer(client, |connection, mut inbox| async move {
        overfill_outbox(&connection);
        let writer = {
            let connection = Rc::clone(&connection);
            runtime::spawn(async move { connection.flush().await })
        };
        let reader = {
            let connection = Rc::clone(&connection);
            runtime::spawn(async move { connection.receive(&mut inbox).await })
        };

        runtime::sleep(Duration::from_millis(20)).await;
        connection.close();
        connection.close();
        assert_eq!(reader.await.unwrap(), 0);
        assert!(writer.await.is_err());
        assert!(connection.try_flush().is_err(), "sending on a closed connection fails");
        MAY_READ.wait();
    });
}

#[test]
fn a_closed_connection_receives_nothing_more() {
    static SENT: Barrier = Barrier::new(2);
    let client = |mut peer: Peer| {
        let written = peer.write_all(&[0; 100]);
        SENT.wait();
        written.unwrap();
    };

    with_peer(client, |connection, mut inbox| async move {
        SENT.wait();
        connection.close();
        assert_eq!(connection.receive(&mut inbox).await.unwrap(), 0);
    });
}

#[test]
fn a_flooding_peer_does_not_starve_other_tasks() {
    let client = |mut peer: Peer| {
        let flood = vec![0; 1 << 20];
        while peer.write_all(&flood).is_ok() {}
    };

    with_peer(client, |connection, mut inbox| async move {
        let received = Rc::new(Cell::new(0));
        let reader = {
            let connection = Rc::clone(&connection);
            let received = Rc::clone(&received);
            runtime::spawn(async move {
                while connection.receive(&mut inbox).await.unwrap() > 0 {
                    received.set(received.get() + inbox.bytes().len());
                    inbox.skip(inbox.bytes().len());
                }
            })
        };

        // A sleep would never return if the reader monopolised the executor.
        while received.get() < 16 << 20 {
            assert_eq!(Rc::strong_count(&received), 2, "the reader has ended early");
            runtime::sleep(Duration::from_millis(10)).await;
        }
        connection.close();
        reader.await;
    });
}

#[test]
fn a_cancelled_flush_leaves_the_rest_to_the_next_one() {
    static MAY_READ: Barrier = Barrier::new(2);
    let client = |mut peer: Peer| {
        MAY_READ.wait();
        let mut replies = Vec::new();
        peer.read_to_end(&mut replies).unwrap();
        replies.len()
    };

    let received = with_peer(client, |connection, _| async move {
        overfill_outbox(&connection);
        let cancelled = runtime::timeout(Duration::from_millis(5), connection.flush());
        assert!(cancelled.await.is_none());
        MAY_READ.wait();
        connection.flush().await.unwrap();
    });
    assert_eq!(received, OVERFILL_REPLIES * (OVERFILL_VALUE_LEN + PREFIXES_LEN));
}

#[test]
fn the_last_reply_arrives_despite_unread_input() {
    let client = |mut peer: Peer| {
        // Send more than one receive reads, so that a plain close would reset the connection.
        peer.write_all(&vec![0; 200_000]).unwrap();
        thread::sleep(Duration::from_millis(50));
        let mut reply = Vec::new();
        peer.read_to_end(&mut reply).unwrap();
        reply
    };

    let reply = with_peer(client, |connection, mut inbox| async move {
        connection.receive(&mut inbox).await.unwrap();
        connection.outbox().reply_header(HEADER);
        connection.finish(&mut inbox, Duration::from_secs(5)).await;
    });
    assert_eq!(reply.len(), HEADER_FRAME_LEN);
}

#[test]
fn finish_times_out_if_the_peer_does_not_close() {
    static MAY_CLOSE: Barrier = Barrier::new(2);
    let client = |mut peer: Peer| {
        let mut reply = [0; HEADER_FRAME_LEN];
        let read = peer.read_exact(&mut reply);
        MAY_CLOSE.wait();
        read.unwrap();
    };

    with_peer(client, |connection, mut inbox| async move {
        connection.outbox().reply_header(HEADER);
        connection.finish(&mut inbox, Duration::from_millis(20)).await;
        assert!(connection.is_closed());
        MAY_CLOSE.wait();
    });
}

#[test]
fn a_connection_is_small() {
    // Together with the runtime's state and the task, these sizes determine the cost of ten thousand idle clients.
    assert!(size_of::<Connection>() <= 512, "{}", size_of::<Connection>());
    assert!(size_of::<ReceiveBuffer>() <= 64, "{}", size_of::<ReceiveBuffer>());
}

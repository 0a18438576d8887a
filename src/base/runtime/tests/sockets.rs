//! Tests of sockets over loopback.

use std::future::poll_fn;
use std::io::{ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use futures_lite::future;
use proptest::prelude::*;

use super::{HANG, any_driver, cases, on_each_driver, on_event_loop, run_on};
use crate::file::unblock;
use crate::socket::{Listener, Stream};
use crate::sys::uring::COMPLETIONS_MAX;
use crate::{spawn, yield_now};

fn listen() -> (Listener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    (Listener::new(listener.into()).unwrap(), address)
}

/// Returns a connection's end on this executor, and its blocking end.
async fn accept((listener, address): &(Listener, SocketAddr)) -> (Stream, TcpStream) {
    let peer = TcpStream::connect(address).unwrap();
    peer.set_nodelay(true).unwrap();
    (Stream::new(listener.accept().await.unwrap()).unwrap(), peer)
}

async fn read(stream: &Stream, len_max: usize) -> Vec<u8> {
    let mut buffer = vec![0; len_max];
    let len = poll_fn(|cx| stream.poll_read(cx, &mut buffer)).await.unwrap();
    buffer.truncate(len);
    buffer
}

async fn read_to_end(stream: &Stream, piece_len: usize) -> Vec<u8> {
    let mut all = Vec::new();
    loop {
        match read(stream, piece_len).await {
            piece if piece.is_empty() => return all,
            piece => all.extend(piece),
        }
    }
}

proptest! {
    #![proptest_config(cases())]

    /// The pieces arrive while reads are short or fill their buffer, and the end may arrive together with the last one.
    #[test]
    fn every_byte_and_the_end_of_the_stream_are_received(
        driver in any_driver(),
        pieces in prop::collection::vec((prop::collection::vec(any::<u8>(), 1..40), 0..200_u64), 0..30),
        buffer_len in 1..50_usize,
    ) {
        run_on(driver, async move || {
            let (stream, mut peer) = accept(&listen()).await;
            let sent: Vec<u8> = pieces.iter().flat_map(|(piece, _)| piece.clone()).collect();
            thread::spawn(move || {
                for (piece, pause_us) in pieces {
                    thread::sleep(Duration::from_micros(pause_us));
                    peer.write_all(&piece).unwrap();
                }
            });
            assert_eq!(read_to_end(&stream, buffer_len).await, sent);
        });
    }
}

/// One event reports both, and the short read of the data must not hide the end.
#[test]
fn the_end_of_the_stream_is_seen_if_it_arrived_with_the_data() {
    on_each_driver(async || {
        let (stream, mut peer) = accept(&listen()).await;
        assert!(future::poll_once(read(&stream, 8)).await.is_none());
        yield_now().await;
        peer.write_all(b"last").unwrap();
        peer.shutdown(Shutdown::Write).unwrap();
        assert_eq!(read_to_end(&stream, 8).await, b"last");
    });
}

#[test]
fn a_write_waits_until_the_peer_reads() {
    on_each_driver(async || {
        let (stream, mut peer) = accept(&listen()).await;
        let mut written = 0;
        let write = || poll_fn(|cx| stream.poll_write(cx, &[7; 1 << 16]));
        while let Some(len) = future::poll_once(write()).await {
            written += len.unwrap();
        }

        // The peer reads the full buffer and one byte of the next write. It is returned, so that it stays connected.
        let reader = thread::spawn(move || peer.read_exact(&mut vec![0; written + 1]).map(|()| peer));
        assert!(write().await.unwrap() > 0);
        reader.join().unwrap().unwrap();
    });
}

#[test]
fn connect_succeeds_or_reports_why_not() {
    on_each_driver(async || {
        let (listener, address) = listen();
        let stream = Stream::connect(address, HANG).await.unwrap();
        let accepted = Stream::new(listener.accept().await.unwrap()).unwrap();
        assert_eq!(accepted.try_write(&[IoSlice::new(b"hello")]).unwrap(), 5);

        drop(accepted);
        assert_eq!(read_to_end(&stream, 8).await, b"hello");
        // The accepted connection keeps the port in use, so no other test can start listening there.
        drop(listener);
        assert_eq!(
            Stream::connect(address, HANG).await.unwrap_err().kind(),
            ErrorKind::ConnectionRefused
        );
    });
}

#[test]
fn a_dropped_stream_is_closed_even_if_an_event_is_pending() {
    on_each_driver(async || {
        let (stream, mut peer) = accept(&listen()).await;
        assert!(future::poll_once(read(&stream, 1)).await.is_none());
        yield_now().await;
        peer.write_all(b"unread").unwrap();
        drop(stream);
        let end = unblock(move || peer.read(&mut [0])).await;
        assert_eq!(end.unwrap_err().kind(), ErrorKind::ConnectionReset);
    });
}

mod many_sockets {
    use super::*;

    /// More sockets than either queue of the ring holds, and more than one epoll call returns.
    #[test]
    fn thousands_of_sockets_can_be_ready_at_once() {
        on_event_loop(async || {
            let listening = listen();
            let mut readers = Vec::new();
            let mut peers = Vec::new();
            for _ in 0..COMPLETIONS_MAX + 500 {
                let (stream, peer) = accept(&listening).await;
                readers.push(spawn(async move { read_to_end(&stream, 8).await }));
                peers.push(peer);
            }

            for byte in 0..3 {
                for peer in &mut peers {
                    peer.write_all(&[byte]).unwrap();
                }
                yield_now().await;
            }

            drop(peers);
            for reader in readers {
                assert_eq!(reader.await, [0, 1, 2]);
            }
        });
    }
}

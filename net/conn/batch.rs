//! Sends the outboxes of many connections with one system call.

use std::cell::RefMut;
use std::io::IoSlice;
use std::os::fd::BorrowedFd;

use runtime::send_batch::{self, SocketSend};

use super::{Connection, SEND_BYTES_MAX};
use crate::buffer::ReplyBuffer;

impl Connection {
    /// Sends the short, unencrypted outboxes among `connections` together, if the executor can do that. Each connection
    /// still needs its [`try_flush`](Connection::try_flush), which sends whatever is left and reports errors.
    pub fn send_together<'c>(connections: impl Iterator<Item = &'c Connection>) {
        if !send_batch::is_available() {
            return;
        }
        let outboxes: Vec<_> = connections.filter_map(Connection::outbox_for_batch).collect();
        let mut sends = Vec::with_capacity(outboxes.len());
        for (socket, outbox) in &outboxes {
            sends.push(SocketSend {
                socket: *socket,
                bytes: first_slice(outbox),
                sent_len: 0,
            });
        }
        send_batch::send_all(&mut sends);

        let sent_lens: Vec<usize> = sends.iter().map(|send| send.sent_len).collect();
        for ((_, mut outbox), sent_len) in outboxes.into_iter().zip(sent_lens) {
            outbox.advance(sent_len);
        }
    }

    /// Returns the socket and the outbox, if one slice has all the bytes that `try_flush` would send.
    fn outbox_for_batch(&self) -> Option<(BorrowedFd<'_>, RefMut<'_, ReplyBuffer>)> {
        if self.is_tls() || self.is_flushing.get() {
            return None;
        }
        let socket = self.stream.descriptor()?;
        // The outbox is borrowed if the connection is in the batch already.
        let outbox = self.outbox.try_borrow_mut().ok()?;
        let is_one_slice = !outbox.is_empty() && first_slice(&outbox).len() == outbox.pending_bytes();
        is_one_slice.then_some((socket, outbox))
    }
}

fn first_slice(outbox: &ReplyBuffer) -> IoSlice<'_> {
    let mut slices = [IoSlice::new(&[])];
    outbox.slices(&mut slices, SEND_BYTES_MAX);
    slices[0]
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::TcpStream;

    use runtime::{Driver, Executor};

    use super::*;
    use crate::buffer::Pool;
    use crate::conn::Flushed;
    use crate::listener::{ListenAddress, ListenOptions, Listener};

    /// More connections than one system call can serve.
    const CONNECTIONS: u8 = 70;

    async fn connect(count: u8) -> Vec<(Connection, TcpStream)> {
        let loopback = ListenAddress::At("127.0.0.1:0".parse().unwrap());
        let listener = Listener::bind(loopback, &ListenOptions::default(), &Pool::new()).unwrap();
        let mut pairs = Vec::new();
        for _ in 0..count {
            let peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            pairs.push((listener.accept().await.unwrap(), peer));
        }
        pairs
    }

    #[test]
    fn each_peer_gets_its_own_bytes_once_although_it_is_listed_twice() {
        for driver in support::driver::usable(Driver::ALL) {
            Executor::new(Some(driver)).unwrap().run(async {
                let pairs = connect(CONNECTIONS).await;
                for (number, (connection, _)) in (0_u8..).zip(&pairs) {
                    connection.outbox().raw(&[number; 3]);
                }
                Connection::send_together(pairs.iter().chain(&pairs).map(|(connection, _)| connection));

                for (number, (connection, mut peer)) in (0_u8..).zip(pairs) {
                    assert_eq!(connection.pending_bytes() == 0, driver != Driver::Epoll, "{driver}");
                    assert_eq!(connection.try_flush().unwrap(), Flushed::All);
                    connection.close();
                    let mut received = Vec::new();
                    peer.read_to_end(&mut received).unwrap();
                    assert_eq!(received, [number; 3], "{driver}");
                }
            });
        }
    }

    mod uring {
        use super::*;

        #[test]
        fn a_full_or_closed_socket_keeps_its_bytes_and_delays_no_other() {
            Executor::new(Some(Driver::Uring)).unwrap().run(async {
                let pairs = connect(3).await;
                let (full, _) = &pairs[0];
                let (closed, _) = &pairs[1];
                let (open, _) = &pairs[2];
                closed.outbox().raw(b"lost");
                closed.close();

                // The peer of `full` never reads.
                while full.pending_bytes() < SEND_BYTES_MAX / 2 {
                    full.outbox().raw(&[0; 4096]);
                    open.outbox().raw(b"x");
                    Connection::send_together([full, closed, open].into_iter());
                    assert_eq!(open.pending_bytes(), 0);
                }
                assert_eq!(closed.pending_bytes(), 4);
                assert!(closed.try_flush().is_err());
            });
        }
    }
}

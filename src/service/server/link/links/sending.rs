//! Sends the replica's bytes, and reports `Drained` when a socket has accepted all of them.
//!
//! Invariant: a flush never blocks. At most one task per socket sends the bytes that did not fit. Every `Send` is
//! followed by a `Drained`, unless the connection ends first. Several may share one.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use net::conn::Flushed;
use runtime::{sleep, timeout};

use super::Links;
use crate::link::messages::{FromLink, SocketId, ToLink};
use crate::link::socket::{READ_GRACE, Socket};

/// How often a slow flush reports `Advanced`. It also tries to write then, because the kernel wakes a writer only when
/// a large part of the socket's buffer is free.
const ADVANCE_INTERVAL: Duration = Duration::from_millis(250);

impl Links {
    /// Queues bytes for the next flush, or passes them to the heartbeat thread if the socket is not this link's.
    pub(super) fn send(&self, id: SocketId, bytes: Bytes) {
        if let Some(socket) = self.sockets.get_open(id) {
            socket.request_drained();
        }
        if let Err(bytes) = self.sockets.push(id, bytes) {
            self.forward_to_heartbeat(ToLink::Send { socket: id, bytes });
        }
    }

    /// Like [`send`](Links::send), but causes no `Drained`.
    pub(super) fn send_unreported(&self, id: SocketId, bytes: Bytes) {
        if let Err(bytes) = self.sockets.push(id, bytes) {
            self.forward_to_heartbeat(ToLink::SendUnreported { socket: id, bytes });
        }
    }

    /// Sends the link's own bytes, such as a heartbeat, unless earlier bytes are still queued.
    pub(in crate::link) fn send_if_idle(self: &Rc<Self>, id: SocketId, bytes: &Bytes) {
        if let Some(socket) = self.sockets.get_open(id)
            && socket.connection.pending_bytes() == 0
        {
            socket.push(bytes.clone());
            self.flush(&socket);
        }
    }

    /// Sends the bytes that a replica on the same executor has queued.
    pub(super) async fn flush_when_wanted(self: Rc<Self>) {
        loop {
            self.flush_wanted.wait().await;
            self.flush_unsent();
        }
    }

    /// Flushes each socket that has got bytes, and sends the resulting reports to the replica.
    pub(crate) fn flush_unsent(self: &Rc<Self>) {
        self.sockets.flush_unsent(|socket| self.flush(socket));
        self.to_replica.dispatch();
    }

    /// Sends what the socket accepts now, and spawns a task for the rest.
    pub(super) fn flush(self: &Rc<Self>, socket: &Rc<Socket>) {
        match socket.flush() {
            Some(Ok(Flushed::All)) => self.report_if_drained(socket),
            Some(Ok(Flushed::Remainder)) => {
                socket.is_flushing.set(true);
                runtime::spawn(Rc::clone(self).flush_remainder(Rc::clone(socket))).detach();
            }
            Some(Err(error)) => self.on_send_error(socket, error),
            Some(Ok(Flushed::InProgress)) | None => {}
        }
    }

    /// Sends the bytes that the socket did not accept during a turn.
    async fn flush_remainder(self: Rc<Self>, socket: Rc<Socket>) {
        let flushed = self.flush_with_reports(&socket).await;
        socket.is_flushing.set(false);
        match flushed {
            Ok(()) => self.report_if_drained(&socket),
            Err(error) => self.on_send_error(&socket, error),
        }
        self.to_replica.dispatch();
    }

    /// Sends all queued bytes, and reports `Advanced` after each interval in which the socket has accepted only some.
    async fn flush_with_reports(&self, socket: &Socket) -> io::Result<()> {
        loop {
            let position = socket.send_position();
            if let Some(flushed) = timeout(ADVANCE_INTERVAL, socket.connection.flush()).await {
                return flushed;
            }
            if socket.is_open() && socket.send_position() != position {
                self.report(FromLink::Advanced(socket.id));
            }
        }
    }

    /// Reports `Drained` if the replica waits for it, and the socket has nothing left to send.
    fn report_if_drained(&self, socket: &Socket) {
        if socket.take_drained() {
            self.to_replica.post(FromLink::Drained(socket.id));
        }
    }

    /// Handles a send error. The socket stays open for a short time, so that the reader can get what the peer already
    /// sent.
    fn on_send_error(&self, socket: &Rc<Socket>, error: io::Error) {
        socket.record_send_error(error);
        let socket = Rc::clone(socket);
        runtime::spawn(async move {
            sleep(READ_GRACE).await;
            socket.connection.close();
        })
        .detach();
    }
}

//! The two connections of a client, on which its session queues frames. Nothing is sent until the relay does so.

use std::rc::Rc;

use net::conn::Connection;
use proto::proxy_protocol::Header;

use crate::core::{Links, Target};
use crate::link::{Link, queue_frame};
use crate::worker::Worker;

/// A client's connection, and the one to its member.
pub(crate) struct Sockets {
    pub worker: Rc<Worker>,
    pub client: Connection,
    /// The subject of the client's certificate, or an empty text.
    subject: Box<str>,
    pub member: Link,
    /// The member's name, for the log.
    pub member_name: Option<Rc<str>>,
    /// Whether the session has dropped its member connection. The relay must then discard the bytes that it has
    /// received from that connection, and clear this flag.
    pub was_disconnected: bool,
    /// Whether the client has been sent a frame, so that any new member connection is a move.
    pub is_established: bool,
    /// Whether sending to the client has failed.
    pub is_client_broken: bool,
}

/// The sockets, for a session that is given only the header of a reply.
pub(crate) struct HeaderLinks<'s> {
    pub sockets: &'s mut Sockets,
    pub body: ReplyBody,
}

/// Where the body of a reply is while the session handles its header.
pub(crate) enum ReplyBody {
    /// It has been collected in these pieces, which are appended to the frame that the session sends to the client.
    Collected(Vec<Vec<u8>>),
    /// The client already has the whole reply, so the frame that the session sends is discarded.
    Streamed,
}

impl Sockets {
    /// Creates the sockets of a client that has no member yet. `subject` is that of its certificate, or empty.
    pub(crate) fn new(worker: Rc<Worker>, client: Connection, subject: Box<str>) -> Sockets {
        Sockets {
            worker,
            client,
            subject,
            member: Link::default(),
            member_name: None,
            was_disconnected: false,
            is_established: false,
            is_client_broken: false,
        }
    }

    /// Returns the number of bytes that wait for a client which can still receive them.
    pub(crate) fn unsent_to_client(&self) -> usize {
        if self.is_client_broken {
            0
        } else {
            self.client.pending_bytes()
        }
    }

    /// Queues a frame that consists of `parts` and then `rest`, unless the client can no longer receive it.
    #[inline]
    fn queue_for_client(&mut self, parts: &[&[u8]], rest: Vec<Vec<u8>>) {
        self.is_established = true;
        if !self.is_client_broken {
            queue_frame(&mut self.client.outbox(), parts, rest);
        }
    }
}

impl Links for Sockets {
    fn send_to_client(&mut self, parts: &[&[u8]]) {
        self.queue_for_client(parts, Vec::new());
    }

    fn send_to_member(&mut self, parts: &[&[u8]]) {
        self.member.send(parts);
    }

    fn connect(&mut self, target: &Target) {
        self.member = self
            .worker
            .open_link(target.clone(), header(&self.client, &self.subject));
        self.member_name = Some(Rc::clone(&target.name));
    }

    fn disconnect(&mut self) {
        self.member = Link::default();
        self.was_disconnected = true;
    }
}

impl Links for HeaderLinks<'_> {
    fn send_to_client(&mut self, parts: &[&[u8]]) {
        match &mut self.body {
            ReplyBody::Collected(pieces) => self.sockets.queue_for_client(parts, std::mem::take(pieces)),
            ReplyBody::Streamed => self.sockets.is_established = true,
        }
    }

    fn send_to_member(&mut self, parts: &[&[u8]]) {
        self.sockets.send_to_member(parts);
    }

    fn connect(&mut self, target: &Target) {
        self.sockets.connect(target);
    }

    fn disconnect(&mut self) {
        self.sockets.disconnect();
    }
}

/// Returns the PROXY protocol header for a client. The subject field is present even if it is empty, because its
/// presence tells the member to ignore the proxy's own certificate.
pub(crate) fn header(client: &Connection, subject: &str) -> Header {
    let peer = client.peer_addr();
    Header {
        addresses: Some((peer, client.local_addr().unwrap_or(peer))),
        subject: Some(subject.to_owned()),
    }
}

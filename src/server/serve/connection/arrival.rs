//! Somebody who has connected and whom nobody serves yet: on the way from the core that accepts to the one that serves.

use net::listener::Accepted;

use crate::mailbox::Weigh;

/// See the head of the file.
#[derive(Debug)]
pub struct Arrival {
    /// The connection.
    pub accepted: Accepted,
    /// `None` on a port without TLS.
    pub greeting: Option<Greeting>,
}

/// How a port greets those who connect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Greeting {
    /// As they like: TLS, or without.
    Either,
    /// By TLS.
    Tls,
}

impl Weigh for Arrival {
    fn weight_bytes(&self) -> usize {
        0
    }
}

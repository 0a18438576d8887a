//! What the election port records about one connection.

use bytes::BytesMut;
use ids::{Millis, Sid};
use proto::election::InitialError;
use proto::frame::FrameError;
use zab::election_conns::DialAddress;
use zab::vote::Notification;

use super::route::Route;
use crate::link::messages::AddressHint;

/// How a peer has violated the protocol.
#[derive(Debug, thiserror::Error)]
pub(super) enum Violation {
    #[error(transparent)]
    Initial(#[from] InitialError),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("{0} is not a valid server id")]
    InvalidId(i64),
}

/// An election connection, or the dial for one.
#[derive(Debug, Default)]
pub(super) struct ElectionConnection {
    /// Bytes received but not yet parsed.
    pub received: BytesMut,
    /// Whether the peer is identified: it sent its initial message, or we dialled it.
    pub is_introduced: bool,
    /// Since when we have been waiting for the initial message, or for the rest of a message.
    pub waiting_since: Option<Millis>,
    /// The peer's address, for logs.
    pub name: Box<str>,
    /// `None` for an incoming connection, and once the connection is established.
    pub dial: Option<Dial>,
    /// `None` until the connection is established.
    pub route: Option<Route>,
    /// The newest notification for a peer that has yet to prove that it is the member.
    pub withheld: Option<Notification>,
    /// The addresses in the peer's initial message.
    pub advertised: Vec<DialAddress>,
}

/// A dial in progress.
#[derive(Debug)]
pub(super) struct Dial {
    pub sid: Sid,
    pub address: DialAddress,
    pub hint: Option<AddressHint>,
    pub began: Millis,
}

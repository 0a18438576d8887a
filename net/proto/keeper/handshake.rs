//! Carries a connection's extensions in the handshakes between a proxy and a member.

use super::Extensions;
use crate::jute::{Reader, Record as _};
use crate::record::{
    ConnectRequest, ConnectResponse, ProxyEnsemble, ProxyHello, ProxyLimit, ProxyMove, ProxyWelcome, after_marker,
};

// The wire values of `ProxyExtensions`.
const UNDECIDED: u8 = 0;
const OFF: u8 = 1;
const READS: u8 = 2;
const ALL: u8 = 3;

/// The last byte of the handshake messages between a proxy and a member, in both directions.
///
/// A proxy sends the Keeper extensions that its client uses, or `None` if the client can still ask for them. A member
/// sends the extensions that it offers. If the byte is missing, the connection has no extensions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProxyExtensions(pub Option<Extensions>);

impl ProxyExtensions {
    /// Appends the byte to a handshake that has all other records.
    pub fn append_to(self, mut frame: Vec<u8>) -> Vec<u8> {
        let ProxyExtensions(extensions) = self;
        let byte = match extensions {
            None => UNDECIDED,
            Some(Extensions::Off) => OFF,
            Some(Extensions::Reads) => READS,
            Some(Extensions::All) => ALL,
        };
        frame.push(byte);
        frame
    }

    /// Returns the client's extensions from a proxy's handshake.
    pub fn of_client(frame: &[u8]) -> Option<Extensions> {
        let mut offset = ProxyHello::LEN_MIN;
        if ProxyMove::find(frame).is_some() {
            offset += ProxyMove::LEN_MIN;
        }
        Self::read(after_marker::<ConnectRequest<'_>>(frame), offset)
    }

    /// Returns what a member's handshake offers.
    pub fn of_member(frame: &[u8]) -> Extensions {
        let offset = ProxyWelcome::LEN_MIN + ProxyEnsemble::LEN_MIN + ProxyLimit::LEN_MIN;
        Self::read(after_marker::<ConnectResponse<'_>>(frame), offset).unwrap_or_default()
    }

    /// Decodes the byte at `offset` in the proxy's records. A missing or unknown byte means no extensions.
    fn read(records: Option<Reader<'_>>, offset: usize) -> Option<Extensions> {
        let byte = records.and_then(|records| records.rest().get(offset).copied());
        match byte {
            Some(UNDECIDED) => None,
            Some(READS) => Some(Extensions::Reads),
            Some(ALL) => Some(Extensions::All),
            _ => Some(Extensions::Off),
        }
    }
}

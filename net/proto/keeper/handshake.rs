//! Carries a connection's extensions in the handshakes between a proxy and a member.

use super::Extensions;
use crate::jute::{Reader, Record as _};
use crate::record::{
    ConnectRequest, ConnectResponse, ProxyEnsemble, ProxyHello, ProxyLimit, ProxyMove, ProxyWelcome, after_marker,
};

/// The last byte of both handshakes. A proxy sends the Keeper extensions that its client has, or `None` if the client can still
/// ask for them. A member sends those that it offers. Without this byte, the connection has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProxyExtensions(pub Option<Extensions>);

impl ProxyExtensions {
    /// The meaning of each value of the byte.
    const VALUES: [Option<Extensions>; 4] = [
        None,
        Some(Extensions::Off),
        Some(Extensions::Reads),
        Some(Extensions::All),
    ];

    /// Appends the byte to a handshake that has all other records.
    pub fn append_to(self, mut frame: Vec<u8>) -> Vec<u8> {
        frame.extend(
            (0..)
                .zip(Self::VALUES)
                .find_map(|(byte, value)| (value == self.0).then_some::<u8>(byte)),
        );
        frame
    }

    /// Returns the client's extensions from a proxy's handshake.
    pub fn of_client(frame: &[u8]) -> Option<Extensions> {
        let at = ProxyHello::LEN_MIN + ProxyMove::find(frame).map_or(0, |_| ProxyMove::LEN_MIN);
        Self::read(after_marker::<ConnectRequest<'_>>(frame), at)
    }

    /// Returns what a member's handshake offers.
    pub fn of_member(frame: &[u8]) -> Extensions {
        let at = ProxyWelcome::LEN_MIN + ProxyEnsemble::LEN_MIN + ProxyLimit::LEN_MIN;
        Self::read(after_marker::<ConnectResponse<'_>>(frame), at).unwrap_or_default()
    }

    fn read(records: Option<Reader<'_>>, at: usize) -> Option<Extensions> {
        let value = records.and_then(|records| Self::VALUES.get(usize::from(*records.rest().get(at)?)));
        value.copied().unwrap_or(Some(Extensions::Off))
    }
}

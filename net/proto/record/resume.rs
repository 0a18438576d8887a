//! Ringkeeper's extension of the client protocol, with which a proxy moves a session to another member.
//!
//! The proxy appends a [`ProxyHello`] to its ConnectRequest. ZooKeeper ignores it, and a Ringkeeper member appends a
//! [`ProxyWelcome`] to its ConnectResponse. Only after that exchange does the member accept a [`ResumeRequest`].

use crate::error::DecodeError;
use crate::jute::{Reader, Record, Writer, decode, encode, records};

use super::connect::trailing_bool;
use super::{ConnectRequest, ConnectResponse, SetWatches2};

/// The opcode of a [`ResumeRequest`], far from ZooKeeper's and ClickHouse Keeper's numbers.
pub const RESUME_OP: i32 = 0x524b_0001;

/// "RNGK". Separates an extension from the handshake record before it.
const MAGIC: i32 = 0x524e_474b;

records! {
    /// Declares that a proxy makes this connection. Any client can send this record, because it is not authenticated.
    /// It must therefore never give the connection more rights.
    ProxyHello {
        /// The connection checks the member's health, and carries no client's session.
        is_health_check: bool,
    }

    /// Follows the [`ProxyHello`] of a proxy that moves a session without its client's knowledge.
    ProxyMove {
        /// The highest zxid that the client has received. The member refuses the handshake if the client has resumed
        /// the session after that transaction.
        seen_zxid: i64,
    }

    /// A member's answer to [`ProxyHello`].
    ProxyWelcome {
        /// The last zxid that the member has applied.
        zxid: i64,
        /// The member can replay the results and changes of all transactions after this zxid. `i64::MAX` means that it
        /// keeps none for a replay.
        replays_after: i64,
        /// The port on which the member accepts the PROXY protocol from this sender, or 0 if there is no such port.
        proxy_protocol_port: i32,
    }

    /// Follows the [`ProxyWelcome`], and names the ensemble that the member belongs to.
    ProxyEnsemble {
        /// The ensemble id, unless this is [`ProxyEnsemble::UNKNOWN`] or [`ProxyEnsemble::STANDALONE`].
        id: i64,
    }

    /// Follows the [`ProxyEnsemble`], so that a proxy can warn before the member refuses its connections.
    ProxyLimit {
        /// The member's `maxClientCnxns`. 0 means no limit.
        connections_per_address: i32,
    }
}

/// Restores the watches of a session that has moved, and asks for what it missed.
///
/// Many watches take several requests, each with its own reply. After the last request, the member sends the missed
/// notifications and the replies to the listed writes in zxid order, and then the reply to that request. An error in
/// the reply means that the member could not send all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResumeRequest<'a> {
    /// Watches to restore. Changes after their `relative_zxid` fire them.
    pub watches: SetWatches2<'a>,
    /// The member searches for the results of the writes in `write_xids` only after this zxid. The proxy guarantees
    /// that none of those writes was applied at or before it.
    pub results_after: i64,
    /// The xids of the session's unanswered writes. Those that were not applied get no reply.
    pub write_xids: Vec<i32>,
    /// No further watches follow.
    pub is_last: bool,
    /// Asks the member to append to the reply to a multi the stat of each create whose result has none. Older proxies
    /// do not send this field, and older members ignore it.
    pub wants_stats: bool,
}

impl<'a> Record<'a> for ResumeRequest<'a> {
    const LEN_MIN: usize = SetWatches2::LEN_MIN + i64::LEN_MIN + Vec::<i32>::LEN_MIN + bool::LEN_MIN;

    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Ok(ResumeRequest {
            watches: Record::decode(reader)?,
            results_after: reader.i64()?,
            write_xids: Record::decode(reader)?,
            is_last: reader.bool()?,
            wants_stats: trailing_bool(reader)?.unwrap_or(false),
        })
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        self.watches.encode(writer);
        writer.i64(self.results_after);
        self.write_xids.encode(writer);
        writer.bool(self.is_last);
        writer.bool(self.wants_stats);
    }
}

impl ProxyHello {
    /// Encodes `request`, followed by this extension.
    pub fn append_to(&self, request: ConnectRequest<'_>) -> Vec<u8> {
        let read_only = Some(request.read_only.unwrap_or(false));
        extended(&ConnectRequest { read_only, ..request }, self)
    }

    /// Returns the extension of the ConnectRequest in `frame`, if it has one.
    pub fn find(frame: &[u8]) -> Option<ProxyHello> {
        let mut reader = after_marker::<ConnectRequest<'_>>(frame)?;
        ProxyHello::decode(&mut reader).ok()
    }
}

impl ProxyMove {
    /// Returns the record that follows the hello in `frame`, if there is one.
    pub fn find(frame: &[u8]) -> Option<ProxyMove> {
        let mut reader = after_marker::<ConnectRequest<'_>>(frame)?;
        ProxyHello::decode(&mut reader).ok()?;
        ProxyMove::decode(&mut reader).ok()
    }
}

impl ProxyWelcome {
    /// Encodes `response`, followed by this extension.
    pub fn append_to(&self, response: ConnectResponse<'_>) -> Vec<u8> {
        let read_only = Some(response.read_only.unwrap_or(false));
        extended(&ConnectResponse { read_only, ..response }, self)
    }

    /// Returns the extension of the ConnectResponse in `frame`, if it has one.
    pub fn find(frame: &[u8]) -> Option<ProxyWelcome> {
        let mut reader = after_marker::<ConnectResponse<'_>>(frame)?;
        ProxyWelcome::decode(&mut reader).ok()
    }
}

impl ProxyEnsemble {
    /// The member cannot name its ensemble, for example because its leader runs ZooKeeper.
    pub const UNKNOWN: ProxyEnsemble = ProxyEnsemble { id: 0 };
    /// The server belongs to no ensemble.
    pub const STANDALONE: ProxyEnsemble = ProxyEnsemble { id: -1 };

    /// Appends this record to a frame that ends with a welcome.
    pub fn append_to(&self, mut frame: Vec<u8>) -> Vec<u8> {
        self.encode(&mut Writer::new(&mut frame));
        frame
    }

    /// Returns the record that follows the welcome in `frame`. ZooKeeper and older members send none.
    pub fn find(frame: &[u8]) -> Option<ProxyEnsemble> {
        let mut reader = after_marker::<ConnectResponse<'_>>(frame)?;
        ProxyWelcome::decode(&mut reader).ok()?;
        ProxyEnsemble::decode(&mut reader).ok()
    }
}

impl ProxyLimit {
    /// Returns the record that follows the ensemble in `frame`. ZooKeeper and older members send none.
    pub fn find(frame: &[u8]) -> Option<ProxyLimit> {
        let mut reader = after_marker::<ConnectResponse<'_>>(frame)?;
        ProxyWelcome::decode(&mut reader).ok()?;
        ProxyEnsemble::decode(&mut reader).ok()?;
        ProxyLimit::decode(&mut reader).ok()
    }
}

/// Fuzz target: decodes arbitrary bytes as each of these records, and checks that it survives encoding.
///
/// # Panics
/// If a check fails, which is a bug.
pub fn fuzz_resume(bytes: &[u8]) {
    fuzz_hello(bytes);
    fuzz_welcome(bytes);
    if let Ok(request) = decode::<ResumeRequest<'_>>(bytes) {
        assert_eq!(decode(&encode(&request)), Ok(request));
    }
}

/// Checks the round trip of the records that follow a ConnectRequest.
fn fuzz_hello(bytes: &[u8]) {
    if let (Some(hello), Ok(request)) = (ProxyHello::find(bytes), decode(bytes)) {
        assert_eq!(ProxyHello::find(&hello.append_to(request)), Some(hello));
        let moved = ProxyMove::find(bytes);
        let mut frame = hello.append_to(request);
        if let Some(moved) = &moved {
            frame.extend(encode(moved));
        }
        assert_eq!(ProxyMove::find(&frame), moved);
    }
}

/// Checks the round trip of the records that follow a ConnectResponse.
fn fuzz_welcome(bytes: &[u8]) {
    if let (Some(welcome), Ok(response)) = (ProxyWelcome::find(bytes), decode(bytes)) {
        assert_eq!(ProxyWelcome::find(&welcome.append_to(response)), Some(welcome));
        if let Some(ensemble) = ProxyEnsemble::find(bytes) {
            let mut frame = ensemble.append_to(welcome.append_to(response));
            let limit = ProxyLimit::find(bytes);
            if let Some(limit) = &limit {
                frame.extend(encode(limit));
            }
            assert_eq!(ProxyEnsemble::find(&frame), Some(ensemble));
            assert_eq!(ProxyLimit::find(&frame), limit);
        }
    }
}

/// Encodes a handshake record, the marker and an extension.
///
/// The handshake record must include its optional last byte, `read_only`. Otherwise the receiver would read the
/// marker's first byte as that flag.
fn extended<'a>(handshake: &impl Record<'a>, extension: &impl Record<'a>) -> Vec<u8> {
    let mut frame = encode(handshake);
    let mut writer = Writer::new(&mut frame);
    writer.i32(MAGIC);
    extension.encode(&mut writer);
    frame
}

/// Returns a reader of the extension records in `frame`, if the marker follows its handshake record.
pub(crate) fn after_marker<'a, Handshake: Record<'a>>(frame: &'a [u8]) -> Option<Reader<'a>> {
    let mut reader = Reader::new(frame);
    Handshake::decode(&mut reader).ok()?;
    let marker = reader.i32().ok()?;
    (marker == MAGIC).then_some(reader)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_extension_leaves_the_handshake_readable() {
        let old = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: 7,
            timeout_ms: 4_000,
            session_id: 0,
            password: None,
            read_only: None,
        };
        let hello = ProxyHello { is_health_check: true };
        let frame = hello.append_to(old);

        let expected = ConnectRequest {
            read_only: Some(false),
            ..old
        };
        assert_eq!(decode(&frame), Ok(expected));
        assert_eq!(ProxyHello::find(&frame), Some(hello));
        assert_eq!(ProxyHello::find(&[encode(&old), vec![0; 16]].concat()), None);
    }

    #[test]
    fn each_extension_leaves_the_response_before_it_readable() {
        let welcome = ProxyWelcome {
            zxid: 9,
            replays_after: 3,
            proxy_protocol_port: 2183,
        };
        let frame = welcome.append_to(ConnectResponse::refused(Some(true)));

        assert_eq!(decode(&frame), Ok(ConnectResponse::refused(Some(true))));
        assert_eq!(ProxyWelcome::find(&frame), Some(welcome));
        assert_eq!(ProxyWelcome::find(&frame[..frame.len() - 1]), None);
        assert_eq!(ProxyEnsemble::find(&frame), None);

        let frame = ProxyEnsemble { id: 5 }.append_to(frame);
        assert_eq!(ProxyWelcome::find(&frame), Some(welcome));
        assert_eq!(ProxyEnsemble::find(&frame), Some(ProxyEnsemble { id: 5 }));
    }
}

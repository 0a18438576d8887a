//! Encodes requests as frames, and determines their effect on the watches.

use proto::frame::HEADER_LEN;
use proto::jute::{Record, Writer};
use proto::record::{AuthPacket, CONTROL_OP, ControlRequest, Request, RequestHeader, SaslRequest, xid};

use crate::watches::WatchKind;

/// The mode of an `addWatch` that is not recursive, on the wire.
const PERSISTENT_MODE: i32 = 0;
/// The placeholder in a frame that gets its xid from [`set_xid`] when it is sent.
pub(super) const UNASSIGNED_XID: i32 = 0;

/// Encodes a frame with a length prefix.
fn with_len(encode: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut frame = vec![0; HEADER_LEN];
    encode(&mut Writer::new(&mut frame));
    set_len(&mut frame);
    frame
}

/// Writes the length prefix of a frame.
fn set_len(frame: &mut [u8]) {
    let len = u32::try_from(frame.len() - HEADER_LEN).expect("requests are shorter than 4 GiB");
    frame[..HEADER_LEN].copy_from_slice(&len.to_be_bytes());
}

/// Encodes a record as a frame without a request header.
pub(crate) fn bare<'a>(record: &impl Record<'a>) -> Vec<u8> {
    with_len(|writer| record.encode(writer))
}

/// Encodes a request as a frame with its header.
pub fn framed(xid: i32, request: &Request<'_>) -> Vec<u8> {
    framed_with(xid, request, &[])
}

/// Like [`framed`], with further bytes after the request's record.
pub(super) fn framed_with(xid: i32, request: &Request<'_>, suffix: &[u8]) -> Vec<u8> {
    with_len(|writer| {
        let op = request.op().to_wire();
        RequestHeader { xid, op }.encode(writer);
        request.encode(writer);
        writer.raw(suffix);
    })
}

/// Removes the suffix that [`framed_with`] has added.
pub(super) fn remove_suffix(frame: &mut Vec<u8>, suffix_len: usize) {
    frame.truncate(frame.len() - suffix_len);
    set_len(frame);
}

/// Encodes a control request as a frame with its header.
pub(super) fn control_frame(request: &ControlRequest) -> Vec<u8> {
    with_len(|writer| {
        let header = RequestHeader {
            xid: UNASSIGNED_XID,
            op: CONTROL_OP,
        };
        header.encode(writer);
        request.encode(writer);
    })
}

/// Writes the xid into an encoded frame.
pub(crate) fn set_xid(frame: &mut [u8], xid: i32) {
    frame[HEADER_LEN..][..size_of::<i32>()].copy_from_slice(&xid.to_be_bytes());
}

/// Encodes an auth packet with the client's credentials.
pub(crate) fn auth_frame(scheme: &str, secret: &[u8]) -> Vec<u8> {
    let packet = AuthPacket {
        auth_type: 0,
        scheme: Some(scheme.into()),
        auth: Some(secret),
    };
    framed(xid::AUTH, &Request::Auth(packet))
}

/// Encodes one step of a SASL exchange.
pub(crate) fn sasl_frame(token: &[u8]) -> Vec<u8> {
    framed(0, &Request::Sasl(SaslRequest { token: Some(token) }))
}

/// The effect of a request on the client's watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WatchEffect {
    /// Sets a watch of this kind.
    Sets(WatchKind),
    /// Removes watches of these kinds.
    Ends(&'static [WatchKind]),
}

/// Returns the effect of a request on the watches, and the path that it affects.
pub(crate) fn effect_of(request: &Request<'_>) -> Option<(WatchEffect, Box<str>)> {
    let (effect, path) = match request {
        Request::GetData(request) if request.watch => (WatchEffect::Sets(WatchKind::Data), &request.path),
        Request::Exists(request) if request.watch => (WatchEffect::Sets(WatchKind::Exist), &request.path),
        Request::GetChildren(request) | Request::GetChildren2(request) if request.watch => {
            (WatchEffect::Sets(WatchKind::Child), &request.path)
        }
        Request::AddWatch(request) => {
            let kind = if request.mode == PERSISTENT_MODE {
                WatchKind::Persistent
            } else {
                WatchKind::Recursive
            };
            (WatchEffect::Sets(kind), request.path.as_ref()?)
        }
        Request::RemoveWatches(request) => {
            let kinds = WatchKind::of_type(request.watcher_type);
            (WatchEffect::Ends(kinds), request.path.as_ref()?)
        }
        _ => return None,
    };
    Some((effect, (&**path).into()))
}

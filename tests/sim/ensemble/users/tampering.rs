//! Typical bugs of a client, injected into the bytes of its connection. The client itself is unchanged.

use client::path::parent;
use proto::jute::{Reader, Record as _};
use proto::opcode::OpCode;
use proto::record::{GetDataRequest, NO_WATCH, SET_WATCH};
use support::wire::Writer;

/// The length of a frame's prefix, and of the xid that follows it.
const INT_LEN: usize = size_of::<i32>();

/// A bug in the way a client uses its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionBug {
    /// Sends a write again although it was applied, as if its reply had been lost. The caller gets the second reply.
    RepeatsBlindly,
    /// Watches the parent's data instead of the znode's.
    WatchesTheParent,
}

/// Alters the frames of one connection.
///
/// The server sees each of the client's xids doubled. That leaves the odd ones for requests whose replies are dropped.
pub struct Tamperer {
    bug: SessionBug,
    requests: Frames,
    replies: Frames,
}

impl Tamperer {
    /// Begins before the connection's handshake.
    pub fn new(bug: SessionBug) -> Tamperer {
        Tamperer {
            bug,
            requests: Frames::default(),
            replies: Frames::default(),
        }
    }

    /// Returns what to send instead of `bytes`. `loses_replies` is whether a blind client would repeat their writes.
    pub fn on_send(&mut self, bytes: &[u8], loses_replies: bool) -> Vec<u8> {
        self.requests.rewrite(bytes, |xid, rest| {
            let (unanswered, answered) = match self.bug {
                SessionBug::RepeatsBlindly if loses_replies && is_repeatable(rest) => (rest.to_vec(), rest.to_vec()),
                SessionBug::WatchesTheParent if let Some(reads) = misplace_watch(rest) => reads,
                _ => return vec![(2 * xid, rest.to_vec())],
            };
            vec![(2 * xid - 1, unanswered), (2 * xid, answered)]
        })
    }

    /// Returns what the client receives instead of `bytes`.
    pub fn on_receive(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.replies.rewrite(bytes, |xid, rest| {
            if xid % 2 == 0 {
                vec![(xid / 2, rest.to_vec())]
            } else {
                Vec::new()
            }
        })
    }
}

/// One direction of a connection.
#[derive(Default)]
struct Frames {
    incomplete: Vec<u8>,
    is_past_handshake: bool,
}

impl Frames {
    /// Returns the frames that `bytes` complete. `replace` gets the xid and the rest of each that has an ordinary xid, and
    /// returns its replacements.
    fn rewrite(&mut self, bytes: &[u8], replace: impl Fn(i32, &[u8]) -> Vec<(i32, Vec<u8>)>) -> Vec<u8> {
        self.incomplete.extend_from_slice(bytes);
        let mut out = Vec::new();
        while let Some(frame) = self.take_frame() {
            let (xid, rest) = split_int(&frame[INT_LEN..]);
            if self.is_past_handshake && xid > 0 {
                for (xid, rest) in replace(xid, rest) {
                    out.extend(((INT_LEN + rest.len()) as i32).to_be_bytes());
                    out.extend(xid.to_be_bytes());
                    out.extend(rest);
                }
            } else {
                out.extend(frame);
            }
            self.is_past_handshake = true;
        }
        out
    }

    fn take_frame(&mut self) -> Option<Vec<u8>> {
        let (len, _) = split_int(self.incomplete.get(..INT_LEN)?);
        let frame_len = INT_LEN + len as usize;
        (frame_len <= self.incomplete.len()).then(|| self.incomplete.drain(..frame_len).collect())
    }
}

fn split_int(bytes: &[u8]) -> (i32, &[u8]) {
    let (int, rest) = bytes.split_first_chunk().expect("both sides send valid frames");
    (i32::from_be_bytes(*int), rest)
}

/// Returns whether `request`, which begins with its opcode, changes znodes.
fn is_repeatable(request: &[u8]) -> bool {
    let (op, _) = split_int(request);
    OpCode::from_wire(op).is_some_and(|op| op.is_write() && op != OpCode::CloseSession)
}

/// If `request`, which begins with its opcode, watches a znode's data, returns a read that watches its parent, and the
/// request without its watch.
fn misplace_watch(request: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (op, body) = split_int(request);
    OpCode::from_wire(op).filter(|op| matches!(op, OpCode::GetData | OpCode::Exists))?;
    // Both requests have the same fields.
    let read = GetDataRequest::decode(&mut Reader::new(body)).ok()?;
    let encode = |path: &str, watch: bool| Writer::new().int(op).string(path).byte(watch.into()).done();
    read.watch
        .then(|| (encode(parent(&read.path), SET_WATCH), encode(&read.path, NO_WATCH)))
}

//! Typical bugs of a client, injected into the bytes of its connection. The client itself is unchanged.

use client::path::parent;
use proto::jute::{Reader, Record as _};
use proto::opcode::OpCode;
use proto::record::GetDataRequest;
use support::wire::Writer;

/// One in this many requests is repeated, if it is a write.
const REPEAT_INTERVAL: i32 = 3;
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
/// The server sees each of the client's xids doubled. That leaves the odd ones for writes whose replies are dropped.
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

    /// Returns what to send instead of `bytes`.
    pub fn on_send(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.requests.rewrite(bytes, |xid, rest| {
            let mut frames = Vec::new();
            let mut rest = rest.to_vec();
            match self.bug {
                SessionBug::RepeatsBlindly if xid % REPEAT_INTERVAL == 0 && is_repeatable(&rest) => {
                    frames.push((2 * xid - 1, rest.clone()));
                }
                SessionBug::RepeatsBlindly => {}
                SessionBug::WatchesTheParent => rest = watching_parent(&rest).unwrap_or(rest),
            }
            frames.push((2 * xid, rest));
            frames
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

/// Returns `request`, which begins with its opcode, for the parent of its znode, if it sets a watch on that znode's data.
fn watching_parent(request: &[u8]) -> Option<Vec<u8>> {
    let (op, body) = split_int(request);
    OpCode::from_wire(op).filter(|op| matches!(op, OpCode::GetData | OpCode::Exists))?;
    // Both requests have the same fields.
    let read = GetDataRequest::decode(&mut Reader::new(body)).ok()?;
    let altered = Writer::new().int(op).string(parent(&read.path)).byte(read.watch.into());
    read.watch.then(|| altered.done())
}

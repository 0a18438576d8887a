//! Injected bugs of a proxy, which the checks must report. The proxy is unchanged: the network alters the frames
//! between it and the members, or breaks its health connections.

use proto::jute::{Record, decode, encode};
use proto::opcode::OpCode;
use proto::record::{
    DeleteRequest, ExistsRequest, MultiResponse, ProxyHello, RESUME_OP, ReplyHeader, RequestHeader, ResumeRequest, xid,
};

use crate::ensemble::client::requests::{BRANCH, NESTED};
use crate::model::wire::{REMOVE_RECURSIVE, split};

/// The xid of the read with which a proxy learns the zxid of an auth packet.
pub(super) const PROBE_XID: i32 = -10;

/// A deliberately injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyBug {
    /// A move sends a write again although it was applied.
    RepeatsWrites,
    /// A move does not sync.
    SkipsSync,
    /// A move repeats a read although a later write was applied.
    RepeatsReads,
    /// A move regards a transaction as delivered after its first event.
    LosesEvents,
    /// A move asks for events that the client already has.
    RepeatsEvents,
    /// A move does not repeat the auth packets.
    ForgetsAuth,
    /// A move replays changes from before an auth packet with its identity.
    BackdatesAuth,
    /// A session moves although its member closed the connection deliberately.
    TakesSessionBack,
    /// A move loses the stat of a create2 in a multi.
    LosesStats,
    /// A move does not take the connection's extensions along.
    ForgetsFlags,
    /// A recursive delete of all nested znodes removes only one branch.
    RemovesPartly,
}

impl ProxyBug {
    /// The bugs that need clients with Keeper's extensions.
    pub const KEEPER: [ProxyBug; 2] = [ProxyBug::ForgetsFlags, ProxyBug::RemovesPartly];
    /// The bugs that do not need Keeper's extensions.
    pub const ALL: [ProxyBug; 9] = [
        ProxyBug::RepeatsWrites,
        ProxyBug::SkipsSync,
        ProxyBug::RepeatsReads,
        ProxyBug::LosesEvents,
        ProxyBug::RepeatsEvents,
        ProxyBug::ForgetsAuth,
        ProxyBug::BackdatesAuth,
        ProxyBug::TakesSessionBack,
        ProxyBug::LosesStats,
    ];
}

/// Alters the frames between one session and its members.
#[derive(Default)]
pub struct Tamperer {
    bug: Option<ProxyBug>,
    /// The zxid of the last notification.
    notified: i64,
    /// The requests without a delivered reply, oldest first. Only [`ProxyBug::RepeatsReads`] records them.
    unanswered: Vec<Unanswered>,
    /// The xids of the multis that were sent. Only [`ProxyBug::LosesStats`] records them.
    multi_xids: Vec<i32>,
}

struct Unanswered {
    xid: i32,
    /// Whether the request was sent on the current connection.
    is_sent: bool,
    /// The request's reply, if that reply has overtaken an earlier request.
    withheld: Option<Vec<u8>>,
}

impl Tamperer {
    /// Creates a tamperer that injects `bug`, or that passes everything unchanged.
    pub fn new(bug: Option<ProxyBug>) -> Tamperer {
        Tamperer {
            bug,
            ..Tamperer::default()
        }
    }

    /// Returns what the member receives instead of a handshake.
    pub fn on_handshake(&mut self, frame: Vec<u8>) -> Vec<u8> {
        for request in &mut self.unanswered {
            request.is_sent = false;
        }
        match (self.bug, ProxyHello::find(&frame), decode(&frame)) {
            // Without the record that declares a move, the leader cannot refuse the move.
            (Some(ProxyBug::TakesSessionBack), Some(hello), Ok(request)) => hello.append_to(request),
            // The last byte names the client's extensions, and is 0 while the client can still ask for them.
            (Some(ProxyBug::ForgetsFlags), Some(_), _) if frame.last() != Some(&0) => frame[..frame.len() - 1].to_vec(),
            _ => frame,
        }
    }

    /// Returns what the member receives instead of a request, or `None` if the request is dropped.
    pub fn on_request(&mut self, frame: Vec<u8>, is_moving: bool) -> Option<Vec<u8>> {
        let (Some(bug), Some((header, body))) = (self.bug, split::<RequestHeader>(&frame)) else {
            return Some(frame);
        };
        if header.op == RESUME_OP {
            let resume = decode(body).expect("the proxy sends a valid request");
            return Some(self.alter_resume(bug, resume));
        }

        match bug {
            ProxyBug::SkipsSync if header.op == OpCode::Sync.to_wire() && header.xid < 0 => Some(no_op(header.xid)),
            ProxyBug::RepeatsReads if header.xid > 0 => {
                let has_reply = self.record_sent(header.xid);
                Some(if has_reply { no_op(header.xid) } else { frame })
            }
            ProxyBug::LosesStats if header.op == OpCode::Multi.to_wire() => {
                self.multi_xids.push(header.xid);
                Some(frame)
            }
            ProxyBug::ForgetsAuth if header.xid == xid::AUTH && is_moving => None,
            ProxyBug::RemovesPartly if header.op == REMOVE_RECURSIVE => {
                // The record has the layout of a delete. A `version` of -1 is the limit `u32::MAX`.
                let mut remove: DeleteRequest<'_> = decode(body).expect("the client sends a valid request");
                if remove.path == Some(NESTED.into()) && remove.version == -1 {
                    remove.path = Some(BRANCH.into());
                }
                Some(request(header.xid, header.op, &remove))
            }
            _ => Some(frame),
        }
    }

    /// Returns what the session receives instead of a member's frame, or `None` if the frame is withheld.
    pub fn on_member_frame(&mut self, frame: Vec<u8>) -> Option<Vec<u8>> {
        let Ok(header) = decode::<ReplyHeader>(&frame) else {
            return Some(frame);
        };
        if header.xid == PROBE_XID && self.bug == Some(ProxyBug::BackdatesAuth) {
            return Some(encode(&ReplyHeader { zxid: 0, ..header }));
        }
        if self.multi_xids.contains(&header.xid) {
            return Some(with_zeroed_stats(frame));
        }

        if header.xid == xid::NOTIFICATION {
            self.notified = header.zxid;
        }
        let Some(index) = self.unanswered.iter().position(|request| request.xid == header.xid) else {
            return Some(frame);
        };

        // This reply has overtaken an earlier request, so it is kept until the request is sent again.
        if index > 0 {
            self.unanswered[index].withheld = Some(frame);
            return None;
        }

        // A withheld reply has the xid of the earlier connection.
        let mut reply = self.unanswered.remove(index).withheld.unwrap_or(frame);
        reply[..size_of::<i32>()].copy_from_slice(&header.xid.to_be_bytes());
        Some(reply)
    }

    /// Records that a request is sent. After a move, the proxy first repeats the unanswered requests under new xids.
    /// Returns whether this is such a request, and its earlier reply was withheld.
    fn record_sent(&mut self, xid: i32) -> bool {
        let Some(request) = self.unanswered.iter_mut().find(|request| !request.is_sent) else {
            self.unanswered.push(Unanswered {
                xid,
                is_sent: true,
                withheld: None,
            });
            return false;
        };
        request.xid = xid;
        request.is_sent = true;
        request.withheld.is_some()
    }

    /// Returns the frame of a resume request, as `bug` changes it.
    fn alter_resume(&self, bug: ProxyBug, mut resume: ResumeRequest<'_>) -> Vec<u8> {
        let after = &mut resume.watches.relative_zxid;
        match bug {
            ProxyBug::RepeatsWrites => resume.write_xids.clear(),
            ProxyBug::LosesEvents => *after = self.notified.max(*after),
            ProxyBug::RepeatsEvents => *after -= 1,
            _ => {}
        }
        request(xid::SET_WATCHES, RESUME_OP, &resume)
    }
}

/// Overwrites the stats that follow the record in the reply to a multi. Only a replayed reply has them.
fn with_zeroed_stats(mut frame: Vec<u8>) -> Vec<u8> {
    let record = &frame[ReplyHeader::LEN_MIN..];
    let stats_len = split::<MultiResponse<'_>>(record).map_or(0, |(_, stats)| stats.len());
    let stats_start = frame.len() - stats_len;
    frame[stats_start..].fill(0);
    frame
}

/// Returns a request that has a reply and no effect.
fn no_op(xid: i32) -> Vec<u8> {
    let exists = ExistsRequest {
        path: "/".into(),
        watch: false,
    };
    request(xid, OpCode::Exists.to_wire(), &exists)
}

fn request<'a>(xid: i32, op: i32, record: &impl Record<'a>) -> Vec<u8> {
    [encode(&RequestHeader { xid, op }), encode(record)].concat()
}

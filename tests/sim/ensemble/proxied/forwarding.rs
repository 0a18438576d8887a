//! Checks the order in which a proxy forwards the frames of one client, and the steps of its moves.
//!
//! A client notices a violation only if a member fails at one exact moment, so the rules apply to the frames themselves.
//!
//! Invariant: the proxy has read at most the frames that its sockets have received, and at least those that it has
//! passed on. Each assertion assumes the case that favours the proxy.

use std::collections::BTreeSet;

use proto::jute::decode;
use proto::opcode::OpCode;
use proto::record::{ConnectResponse, ProxyMove, ProxyWelcome, RESUME_OP, ReplyHeader, RequestHeader, xid};

use crate::model::wire::next_frame;

/// What a proxy has done for one connection of a client.
#[derive(Default)]
pub struct Forwarding {
    pipelines_writes: bool,
    /// The bytes to the client after the last complete frame.
    to_client: Vec<u8>,
    /// Whether the proxy has answered the client's handshake.
    is_answered: bool,
    /// The highest zxid that the proxy has certainly seen.
    seen_min: i64,
    /// The highest zxid that any member has sent.
    seen_max: i64,
    /// The xids under which the proxy has sent writes.
    write_xids: BTreeSet<i32>,
    link: MemberLink,
}

/// The session's latest connection to a member.
#[derive(Default)]
struct MemberLink {
    stage: Stage,
    is_move: bool,
    /// The zxid with which the member has granted the session.
    granted_at: i64,
    unanswered: Vec<RequestHeader>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Handshake,
    /// The member has reported the session as expired.
    Refused,
    /// The member has accepted a move, and has not answered its sync.
    Syncing,
    Serving,
}

impl Forwarding {
    /// Creates the state of a new connection.
    pub fn new(pipelines_writes: bool) -> Forwarding {
        Forwarding {
            pipelines_writes,
            ..Forwarding::default()
        }
    }

    /// Returns whether the last member has reported the session as expired, and the client has not been told.
    pub fn withholds_refusal(&self) -> bool {
        self.link.stage == Stage::Refused && !self.is_answered
    }

    /// Handles a handshake that the proxy sends to a member.
    ///
    /// # Panics
    /// If it is a move, and does not report the last zxid of the connection.
    pub fn on_handshake(&mut self, frame: &[u8]) {
        let seen = ProxyMove::find(frame).map(|record| record.seen_zxid);
        if self.is_answered {
            let range = self.seen_min..=self.seen_max;
            assert!(
                seen.is_some_and(|seen| range.contains(&seen)),
                "forwarding: a move reports the zxid {seen:x?} instead of one in {range:x?}"
            );
        }
        self.link = MemberLink {
            is_move: seen.is_some(),
            ..MemberLink::default()
        };
    }

    /// Records that the proxy has closed its connection to the member.
    pub fn on_link_closed(&mut self) {
        if !self.is_answered {
            self.link.granted_at = 0;
        }
    }

    /// Handles a request that the proxy sends to the member.
    ///
    /// # Panics
    /// If the request has to wait, or is a write with the xid of another.
    pub fn on_request(&mut self, header: RequestHeader) {
        self.check_stage(&header);
        self.check_order(&header);
        if is_write(&header) {
            let is_new = self.write_xids.insert(header.xid);
            assert!(is_new, "forwarding: {header:?} has the xid of an earlier write");
        }
        self.link.unanswered.push(header);
    }

    /// Handles a frame that the proxy receives from the member.
    pub fn on_member_frame(&mut self, frame: &[u8]) {
        let link = &mut self.link;
        if link.stage == Stage::Handshake {
            link.on_response(frame);
            self.seen_max = self.seen_max.max(link.granted_at);
            return;
        }

        let reply: ReplyHeader = decode(frame).expect("members send valid frames");
        self.seen_max = self.seen_max.max(reply.zxid);
        if let Some(index) = link.unanswered.iter().position(|request| request.xid == reply.xid) {
            let request = link.unanswered.remove(index);
            if request.op == OpCode::Sync.to_wire() {
                link.stage = Stage::Serving;
            }
        }
    }

    /// Handles bytes that the proxy sends to the client.
    pub fn on_client_bytes(&mut self, bytes: &[u8]) {
        self.to_client.extend_from_slice(bytes);
        while let Some(frame) = next_frame(&mut self.to_client) {
            if self.is_answered {
                let reply: ReplyHeader = decode(&frame).expect("forwarding: a reply has no header");
                self.seen_min = self.seen_min.max(reply.zxid);
            } else {
                self.is_answered = true;
                self.seen_min = self.link.granted_at;
                // The grant may come from a connection without a header, whose frames are not followed.
                if self.link.granted_at == 0 {
                    self.seen_max = i64::MAX;
                }
            }
        }
    }

    /// Checks that a move authenticates, syncs and asks for its replay before it sends the client's requests.
    fn check_stage(&self, header: &RequestHeader) {
        let link = &self.link;
        let is_own_sync = header.op == OpCode::Sync.to_wire() && header.xid < 0;
        let awaits_replay = link.unanswered.iter().any(|request| request.op == RESUME_OP);
        let is_allowed = match link.stage {
            Stage::Handshake | Stage::Refused => false,
            Stage::Syncing => is_own_sync || header.xid == xid::AUTH,
            Stage::Serving => header.op == RESUME_OP || !awaits_replay,
        };
        assert!(
            is_allowed,
            "forwarding: {header:?} is sent in the stage {:?}, after {:?}",
            link.stage, link.unanswered
        );
    }

    /// Checks that a move could repeat the unanswered requests, even if this one has taken effect.
    fn check_order(&self, header: &RequestHeader) {
        let changes_connection = matches!(header.xid, xid::AUTH | xid::SET_WATCHES);
        let waits_for_reads = is_write(header) && !self.pipelines_writes;
        let must_precede = |earlier: &&RequestHeader| {
            let is_from_client = earlier.xid > 0;
            is_from_client && (changes_connection || (waits_for_reads && is_read(earlier)))
        };
        if let Some(earlier) = self.link.unanswered.iter().find(must_precede) {
            panic!("forwarding: {header:?} is sent while {earlier:?} is unanswered");
        }
    }
}

impl MemberLink {
    fn on_response(&mut self, frame: &[u8]) {
        let response: ConnectResponse<'_> = decode(frame).expect("members send valid frames");
        self.granted_at = ProxyWelcome::find(frame).map_or(0, |welcome| welcome.zxid);
        self.stage = match response.session_id {
            0 => Stage::Refused,
            _ if self.is_move => Stage::Syncing,
            _ => Stage::Serving,
        };
    }
}

/// Returns whether a request is one of the common writes. The rules ignore the others.
fn is_write(header: &RequestHeader) -> bool {
    use OpCode::{Create, Create2, CreateContainer, CreateTtl, Delete, Multi, SetAcl, SetData};

    let writes = [
        Create,
        Create2,
        CreateContainer,
        CreateTtl,
        Delete,
        Multi,
        SetAcl,
        SetData,
    ];
    writes.iter().any(|op| op.to_wire() == header.op)
}

/// Returns whether a request is one of the common reads. The rules ignore the others.
fn is_read(header: &RequestHeader) -> bool {
    use OpCode::{AddWatch, Exists, GetAcl, GetChildren, GetChildren2, GetData, MultiRead, RemoveWatches};

    let reads = [
        AddWatch,
        Exists,
        GetAcl,
        GetChildren,
        GetChildren2,
        GetData,
        MultiRead,
        RemoveWatches,
    ];
    reads.iter().any(|op| op.to_wire() == header.op)
}

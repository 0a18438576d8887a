//! What a four-letter word needs to know, as one role tells it another. The texts are made of it in `report`.

use std::net::SocketAddr;

use ids::{Millis, SessionId, Sid, Zxid};
use tree::watch::WatchTotals;

use super::report::ConnFacts;
use crate::metrics::Metrics;
use crate::serve::inspect::top::Seen;

/// A four-letter word that needs facts of every core.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SurveyId {
    /// The core that was asked.
    pub core: u16,
    /// Which of its surveys.
    pub number: u32,
}

/// One role's part of a survey.
#[derive(Debug)]
pub enum Facts {
    /// Of a serving core.
    Serve(ServeFacts),
    /// Of the replica.
    Replica(ReplicaFacts),
}

/// What a serving core knows. Only what the word needs is filled in.
#[derive(Debug, Default)]
pub struct ServeFacts {
    /// Counts and times.
    pub metrics: Option<Metrics>,
    /// Connections.
    pub connections: usize,
    /// Requests with a positive xid in the queues.
    pub in_process: usize,
    /// Bytes that connections hold.
    pub held_bytes: usize,
    /// Connections that are not read for now.
    pub not_read: usize,
    /// Share of handshakes refused by the throttle.
    pub drop_probability: f64,
    /// Watches in all tables.
    pub watch_count: usize,
    /// Those of the data table.
    pub watches: WatchTotals,
    /// `cons`, `stat`.
    pub conns: Vec<ConnFacts>,
    /// `dump`: peer, session and timeout in ms of each connection.
    pub timeouts: Vec<(SocketAddr, SessionId, i32)>,
    /// `wchc`: paths by session.
    pub by_session: Vec<(SessionId, Vec<String>)>,
    /// `wchp`, `wchs`: sessions by path.
    pub by_path: Vec<(String, Vec<SessionId>)>,
    /// The operators' page: the heaviest clients and paths since it was asked last.
    pub seen: Seen,
}

/// What the replica knows.
#[derive(Debug, Default)]
pub struct ReplicaFacts {
    /// Counts and times.
    pub metrics: Option<Metrics>,
    /// Sessions that only this server knows.
    pub local_sessions: usize,
    /// Transactions that are prepared and not committed.
    pub outstanding: usize,
    /// Whether the log takes writes.
    pub has_room: bool,
    /// What a member knows of its ensemble.
    pub ensemble: Option<EnsembleFacts>,
    /// `dump`: everybody's sessions by the time at which they expire; `None` where another member sees to that.
    pub expiries: Option<Expiries>,
    /// `dump`: the same of those that only this server knows; `None` where there can be none.
    pub local_expiries: Option<Expiries>,
}

/// Sessions by the time at which they expire (monotonic).
pub type Expiries = Vec<(Millis, Vec<SessionId>)>;

/// What a member knows of its ensemble.
#[derive(Clone, Debug)]
pub struct EnsembleFacts {
    /// How many vote.
    pub quorum_size: usize,
    /// The last epoch whose history it took over.
    pub epoch: u32,
    /// Whom it follows, or itself.
    pub leader: Option<Sid>,
    /// How often it has given a member up for saying or doing nothing.
    pub suspicions: u64,
    /// Members that it has let go as a leader, because they were too far behind to serve.
    pub left_behind: u64,
    /// Syncs that wait.
    pub pending_syncs: usize,
    /// How long it has led, ms.
    pub leads_for_ms: Option<i64>,
    /// The leader's record of the others.
    pub members: Vec<MemberFacts>,
}

/// What a leader knows of another member.
#[derive(Clone, Copy, Debug)]
pub struct MemberFacts {
    /// Who.
    pub sid: Sid,
    /// Whether it only observes.
    pub is_observer: bool,
    /// Whether it follows and is no member yet.
    pub is_joining: bool,
    /// Whether it is up to date, so that clients may be there.
    pub is_serving: bool,
    /// In a word.
    pub state: MemberState,
    /// The last transaction that it is known to have.
    pub last: Zxid,
    /// Transactions that it is behind.
    pub lag_zxids: u64,
    /// How old the oldest of them is, about, ms.
    pub lag_ms: i64,
    /// When it was last heard, ms ago.
    pub seen_ms: i64,
}

/// How a member does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemberState {
    /// In step.
    Up,
    /// Connected, and behind.
    Lagging,
    /// Not connected.
    Down,
}

impl MemberState {
    /// As `mntr` says it.
    pub const fn name(self) -> &'static str {
        match self {
            MemberState::Up => "up",
            MemberState::Lagging => "lagging",
            MemberState::Down => "down",
        }
    }
}

impl MemberFacts {
    /// Of a member that is not connected.
    pub const fn down(sid: Sid, is_observer: bool) -> MemberFacts {
        let state = MemberState::Down;
        let (is_joining, is_serving) = (false, false);
        let last = Zxid::ZERO;
        MemberFacts { sid, is_observer, is_joining, is_serving, state, last, lag_zxids: 0, lag_ms: 0, seen_ms: -1 }
    }
}

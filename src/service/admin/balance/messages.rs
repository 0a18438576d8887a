//! The JSON of the admin commands `drain`, `undrain`, `drain_status` and `rebalance`.

use std::fmt;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

/// The most connections that a member closes per second.
pub type Rate = NonZeroU32;

/// The body of `drain`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrainRequest {
    /// The most connections to close per second.
    pub rate: Rate,
    /// Drains the server even if no other member accepts its clients.
    #[serde(default)]
    pub force: bool,
}

/// The response to `drain`, `undrain` and `drain_status`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DrainStatus {
    /// The server refuses new sessions, and closes its connections.
    pub is_draining: bool,
    /// The connections that have a session.
    pub connections: usize,
    /// The member leads, or is in an election that it may win.
    pub may_lead: bool,
}

/// The body of `rebalance`, which runs one round.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RebalanceRequest {
    /// The most connections to close in this round, which then lasts at least a second.
    pub rate: Rate,
    /// Closes no connection.
    #[serde(default)]
    pub dry_run: bool,
}

/// The response to `rebalance`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RebalanceRound {
    /// The server id of the member that responds.
    pub id: u64,
    /// All members at the start of the round, ordered by id.
    pub members: Vec<MemberLoad>,
    /// The connections that this member has closed in the round.
    pub closed: usize,
    /// The members that this one leaves out, because the clients that it disconnected did not go there.
    #[serde(default)]
    pub unlisted: Vec<Unlisted>,
}

/// A member that clients do not list, or cannot reach.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Unlisted {
    /// The member's server id.
    pub id: u64,
    /// Whether it is an observer.
    pub is_observer: bool,
}

/// One member, as another member sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemberLoad {
    /// The member's server id.
    pub id: u64,
    /// Whether it can take clients.
    pub state: Availability,
    /// Its client connections, or 0 if it did not report them.
    pub connections: u32,
}

/// Whether a member can take clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Availability {
    /// It accepts clients, and is in step with the leader.
    Accepting,
    /// It accepts clients, but lacks transactions that another member had half a second earlier.
    Lagging,
    /// It is being drained.
    Draining,
    /// It is the leader, and `leaderServes=no`.
    LeadingOnly,
    /// It rejects connections, or has no leader.
    Down,
    /// It does not respond in time. A client that tried it would have to wait.
    Unresponsive,
    /// The query failed, for example in DNS or TLS. The member may well have clients.
    QueryFailed,
    /// Its client address is unknown.
    Unknown,
}

impl fmt::Display for MemberLoad {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.state {
            Availability::Accepting => return write!(formatter, "member {} has {}", self.id, self.connections),
            Availability::Lagging => "lags behind the leader",
            Availability::Draining => "is draining",
            Availability::LeadingOnly => "leads with leaderServes=no",
            Availability::Down => "is not serving",
            Availability::Unresponsive => "does not respond",
            Availability::QueryFailed => "cannot be queried with srvr on its client port",
            Availability::Unknown => "has no client port in the member list (append ;PORT to its server line)",
        };
        write!(formatter, "member {} {state}", self.id)
    }
}

/// Describes members in one line.
pub fn describe<'m>(members: impl IntoIterator<Item = &'m MemberLoad>) -> String {
    let descriptions: Vec<String> = members.into_iter().map(MemberLoad::to_string).collect();
    descriptions.join(", ")
}

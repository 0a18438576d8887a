//! The validated server list of an ensemble, and the settings for communication between members.
//!
//! `members` parses the lines, and `build::membership` validates them and builds the [`Membership`].
//!
//! Invariant: ids are unique and ascending, this server is in the list, there is at least one voter, and no two members
//! share an address.
//!
//! Host names are stored unresolved. They are resolved again for each connection, as in ZooKeeper.

use std::fmt::Write;

use ids::Sid;

use crate::auth::MemberLogin;
use crate::tls::MemberTls;

/// The ensemble configuration with which a member starts.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Membership {
    /// `myid`: this server's id.
    pub my_id: Sid,
    /// All members, sorted by id.
    pub members: Vec<Member>,
    /// The quorum rule.
    pub quorum: Quorum,
    /// The version of the server list: the hexadecimal extension of the dynamicConfigFile's name, or else 0.
    pub version: u64,
    /// `standaloneEnabled`: a list with one voter makes a standalone server. Default true.
    pub standalone_enabled: bool,
    /// `tickTime`: the unit of the limits below, in ms. This is a copy of the ensemble-wide setting.
    pub tick_time_ms: u32,
    /// `initLimit`: how long a learner may make no progress while it joins the leader, in ms. It also limits each
    /// read during the synchronization.
    pub init_limit_ms: u64,
    /// `syncLimit`: how long a member may be silent or lag, in ms.
    pub sync_limit_ms: u64,
    /// `connectToLearnerMasterLimit`: how long a learner tries to connect to its leader. It is set in ticks and stored
    /// in ms. Default initLimit.
    pub connect_limit_ms: u64,
    /// `leaderConnectDelayDuringRetryMs`: the maximum backoff between attempts to connect to the leader, in ms. The
    /// first delays are shorter. Default 100.
    pub connect_retry_ms: u32,
    /// `leader.maxTimeToWaitForEpoch`: how long an elected leader waits for a quorum to connect while a voter is
    /// looking for another leader, in ms. The default is initLimit, which is also the upper limit.
    pub epoch_limit_ms: u64,
    /// How this member listens for other members.
    pub listen: PeerListen,
    /// TLS between members, or `None` if it is disabled.
    pub tls: Option<MemberTls>,
    /// SASL between members, or `None` if it is disabled.
    pub login: Option<MemberLogin>,
    /// Election timeouts.
    pub election: ElectionTimes,
    /// `localSessionsEnabled` and `localSessionsUpgradingEnabled`: whether new sessions are local to one server. All
    /// members must agree.
    pub local_sessions: LocalSessions,
    /// `leaderServes`: whether the leader accepts clients. Default true. If false, a member closes its client
    /// connections when it becomes leader.
    pub leader_serves: bool,
    /// `leader.maxConcurrentSnapSyncs`: how many learners may receive a full snapshot at once. An observer above the
    /// limit must retry, but a voter is always accepted. Default 10; at least 1.
    pub snap_syncs_max: u32,
    /// `leader.maxConcurrentDiffSyncs`: how many learners may receive missing transactions at once, with the same
    /// exception for voters. Default 100.
    pub diff_syncs_max: u32,
    /// `observer.reconnectDelayMs`: the maximum delay before an observer connects to a known leader, in ms. Default 0.
    pub observer_reconnect_ms: u32,
    /// `observerMasterPort`: the port on which a voter accepts ZooKeeper observers. Default `None`.
    pub observer_master_port: Option<u16>,
    /// `testingonly.initialZxid`: the zxid counter at the start of each epoch, for testing rollover. Default 0.
    pub first_counter: u32,
    /// `jute.maxbuffer` plus `jute.maxbuffer.extrasize`: the maximum data length of a packet between members, in bytes.
    pub packet_data_max_bytes: usize,
    /// `ringkeeper.heartbeatMs`: the interval at which a Ringkeeper leader sends heartbeats to Ringkeeper learners, in
    /// ms. Default 30.
    pub heartbeat_ms: u32,
    /// `ringkeeper.suspectAfterMs`: a Ringkeeper member treats another as failed after this much silence, in ms.
    /// Default 500; at least three heartbeats.
    pub suspect_after_ms: u32,
    /// `ringkeeper.bootstrapNeedsAll`: members without data create a new ensemble only once every voter has answered.
    /// Default true.
    pub bootstrap_needs_all: bool,
    /// `ringkeeper.earlyCommit`: whether this member, as the leader, lets followers commit early.
    pub early_commit: EarlyCommit,
}

/// One member of the server list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The server id: the N of `server.N`.
    pub sid: Sid,
    /// Whether the member is an observer.
    pub is_observer: bool,
    /// The host name or IP address, without IPv6 brackets.
    pub host: Box<str>,
    /// The port on which the member accepts learners while it leads.
    pub quorum_port: u16,
    /// The port for elections, which is always open.
    pub election_port: u16,
    /// The address for plaintext clients, if the line has one.
    pub client: Option<ClientAddress>,
    /// The address for TLS clients, if the line has one.
    pub(crate) secure_client: Option<ClientAddress>,
}

/// The host, which is `None` for all interfaces, and the port on which a member accepts clients.
pub(crate) type ClientAddress = (Option<Box<str>>, u16);

/// The rule for which sets of voters form a quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Quorum {
    /// More than half of the voters.
    Majority,
    /// More than half of the groups, each with more than half of its weight (`group.*`, `weight.*`).
    Groups {
        /// Each group's id and members, in ascending order.
        groups: Vec<(u64, Vec<Sid>)>,
        /// Each voter's weight, in ascending order of id. The default is 1. A member with weight 0 does not contribute
        /// to a quorum.
        weights: Vec<(Sid, u64)>,
    },
}

/// Whether new sessions are local. Only the server that created a local session knows it. It needs no transaction and
/// cannot move to another server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum LocalSessions {
    /// All sessions are global, so every member knows them.
    #[default]
    Never,
    /// New sessions are local and cannot own ephemeral znodes.
    Always,
    /// New sessions are local, and become global when they create their first ephemeral znode.
    UntilEphemeral,
}

/// When followers commit early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlyCommit {
    /// `auto`: unless clients are likely to notice. This is the default.
    Auto,
    /// `on`: whenever that is safe.
    On,
    /// `off`: followers wait for the leader's commit.
    Off,
}

/// How a member listens for other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerListen {
    /// `quorumListenOnAllIPs`: listens on all interfaces instead of only on the listed host's address. Default false.
    pub on_all_addresses: bool,
    /// `electionPortBindRetry`: how many times a failed bind is retried. `None` (0) retries forever. Default 3.
    pub bind_retries: Option<u32>,
    /// `tcpKeepAlive`: sets SO_KEEPALIVE on election connections. Default false.
    pub keep_alive: bool,
}

/// Election timeouts, in ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElectionTimes {
    /// `cnxTimeout`: the timeout for connecting to another member. Default 5000.
    pub connect_timeout_ms: u32,
    /// `quorumCnxnTimeoutMs`: how long a peer that connects to the election port has to identify itself. The default
    /// (-1) is syncLimit.
    pub hello_timeout_ms: u64,
    /// `fastleader.minNotificationInterval`: the initial interval after which unanswered votes are sent again. It
    /// doubles each time. Default 200.
    pub notification_min_ms: u32,
    /// `fastleader.maxNotificationInterval`: the longest interval between repetitions of a vote. Default 60,000.
    pub notification_max_ms: u32,
    /// `observer.election.DelayMs`: the maximum delay before an observer that has lost its leader looks for a new one.
    /// Default 200.
    pub observer_delay_ms: u32,
}

impl Membership {
    /// Returns this server's entry.
    pub fn me(&self) -> &Member {
        self.member(self.my_id).expect("this server is in the list")
    }

    /// Returns the entry for `sid`, if there is one.
    pub fn member(&self, sid: Sid) -> Option<&Member> {
        let at = self.members.binary_search_by_key(&sid, |member| member.sid).ok()?;
        Some(&self.members[at])
    }

    /// Returns the voting members.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.is_observer)
    }

    /// Formats the list as members exchange it and as /zookeeper/config stores it: with the version, and without a
    /// trailing newline.
    pub fn text(&self) -> String {
        self.format(Member::line)
    }

    /// Like [`text`](Membership::text), without the addresses for TLS clients.
    pub fn text_without_secure_clients(&self) -> String {
        self.format(Member::line_without_secure_client)
    }

    fn format(&self, line: fn(&Member) -> String) -> String {
        let mut text = String::new();
        for member in &self.members {
            text.push_str(&line(member));
            text.push('\n');
        }
        if let Quorum::Groups { groups, weights } = &self.quorum {
            for (group, sids) in groups {
                let sids: Vec<String> = sids.iter().map(|sid| sid.to_u64().to_string()).collect();
                writeln!(text, "group.{group}={}", sids.join(":")).expect("writing to a String cannot fail");
            }
            for (sid, weight) in weights {
                writeln!(text, "weight.{}={weight}", sid.to_u64()).expect("writing to a String cannot fail");
            }
        }
        write!(text, "version={:x}", self.version).expect("writing to a String cannot fail");
        text
    }
}

impl Member {
    /// Formats the member's `server.N=...` line, with all defaults written out.
    fn line(&self) -> String {
        let mut line = self.line_without_secure_client();
        if let Some((host, port)) = &self.secure_client {
            line.push_str(if self.client.is_some() { ";" } else { ";;" });
            line.push_str(&client_address(host.as_deref(), *port));
        }
        line
    }

    fn line_without_secure_client(&self) -> String {
        let role = if self.is_observer { "observer" } else { "participant" };
        let host = bracketed(&self.host);
        let quorum = self.quorum_port;
        let election = self.election_port;
        let client = match &self.client {
            Some((host, port)) => format!(";{}", client_address(host.as_deref(), *port)),
            None => String::new(),
        };
        format!("server.{}={host}:{quorum}:{election}:{role}{client}", self.sid.to_u64())
    }
}

fn client_address(host: Option<&str>, port: u16) -> String {
    format!("{}:{port}", bracketed(host.unwrap_or("0.0.0.0")))
}

/// Encloses an IPv6 address in brackets.
fn bracketed(host: &str) -> String {
    if host.contains(':') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}

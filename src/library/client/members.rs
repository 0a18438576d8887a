//! Reconfigures an ensemble, or previews the result of a reconfiguration.
//!
//! A [`ReconfigPreview`] combines three things: the next configuration, computed from `/zookeeper/config` and the
//! requested change; the state of each member, from the leader's `mntr`; and [`PreflightErrors`], from requests that
//! the leader is certain to reject. [`change`] sends the real reconfig request and returns the new configuration.
//!
//! Invariant: a preview changes nothing. It reports the error that the change would hit first, in the order in which
//! the leader checks.
//!
//! This module does not wait for a joining member to catch up. It reports the lag, and the caller can try again.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;

use ids::Sid;
use proto::record::{ANY_LIST_VERSION, GetDataResponse, NO_WATCH, ReconfigRequest, Request, SET_WATCH};
use tree::code::Code;
use tree::tree::CONFIG;
#[doc(inline)]
pub use zab::{
    change::{ChangeError, MembershipChange},
    config::{ConfigTextError, EnsembleConfig, MemberAddress, MemberSpec},
    quorum::QuorumVerifier,
};

use crate::connect_string::Address;
use crate::core::Failure;
use crate::error::{ClientError, NO_PATH, describe_from};
use crate::four_letter::send_command;
use crate::handle::Client;
use crate::znodes::decoded;

/// A version that no configuration can have, because versions are zxids.
const NO_VERSION: u64 = 1 << 63;
/// A version that no znode reaches.
const NO_NODE_VERSION: i32 = i32::MIN;
/// A member list whose only voter is never connected, so that every leader rejects it.
const ABSENT_VOTER: &str = "server.9223372036854775806=127.0.0.1:1:2;3";
/// The fewest voters that a leader accepts, unless it has `standaloneEnabled=false`.
const VOTERS_MIN_DEFAULT: usize = 2;
/// The most transactions that a joining member may lag by before it would delay commits that need its vote.
const CAUGHT_UP_LAG_MAX: u64 = 1000;

/// A member's status, as reported by the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedMember {
    /// `up`, `lagging` or `down`.
    pub state: Box<str>,
    /// The number of transactions by which the member lags.
    pub lag_zxids: u64,
}

impl ReportedMember {
    fn is_caught_up(&self) -> bool {
        &*self.state == "up" && self.lag_zxids <= CAUGHT_UP_LAG_MAX
    }
}

/// The leader's report on the ensemble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderReport {
    /// The leader's id.
    pub leader: Sid,
    /// The status of every other member that the leader knows.
    pub others: BTreeMap<Sid, ReportedMember>,
}

impl LeaderReport {
    /// Returns whether the member `sid` is reported in one of `states`.
    fn has_state(&self, sid: Sid, states: &[&str]) -> bool {
        self.others
            .get(&sid)
            .is_some_and(|member| states.contains(&&*member.state))
    }

    /// Describes the status of the member `sid`, as the predicate of a sentence.
    fn describe(&self, sid: Sid) -> String {
        if sid == self.leader {
            return "is the current leader".to_owned();
        }
        let Some(member) = self.others.get(&sid) else {
            return "is not connected: start it first".to_owned();
        };

        let ReportedMember { state, lag_zxids } = member;
        if &**state == "down" {
            "is not connected".to_owned()
        } else if member.is_caught_up() {
            format!("is synced, {lag_zxids} transactions behind")
        } else {
            format!("has not caught up: {state}, {lag_zxids} transactions behind")
        }
    }
}

/// Errors that the leader would return for a change regardless of the new member list.
#[derive(Clone, Copy, Debug, Default)]
pub struct PreflightErrors {
    /// Checked before the member list: reconfiguration is disabled or in progress, or the configuration version does
    /// not match.
    before_list: Option<i32>,
    /// Checked after the member list: the client lacks permission.
    after_list: Option<i32>,
}

/// The predicted result of a reconfiguration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReconfigPrediction {
    /// The leader would accept it.
    Accepted,
    /// The leader would reject it, for the given reason.
    Refused(String),
    /// The result cannot be predicted. The text explains what it depends on.
    Unknown(String),
}

/// A preview of what a reconfiguration would do.
#[derive(Clone, Debug)]
pub struct ReconfigPreview {
    current: EnsembleConfig,
    /// The next configuration, or why the change is invalid.
    next: Result<EnsembleConfig, ChangeError>,
    /// `None` if no leader reported the members' status.
    leader_report: Option<LeaderReport>,
    preflight_errors: PreflightErrors,
}

/// Reads the current configuration.
///
/// # Errors
/// If it cannot be read or parsed.
pub async fn current(client: &Client) -> Result<EnsembleConfig, ClientError> {
    let node = client.without_chroot().get(CONFIG, NO_WATCH).await?;
    parse(node.as_ref().map_or(&[], |node| &node.data))
}

fn parse(data: &[u8]) -> Result<EnsembleConfig, ClientError> {
    let text = String::from_utf8_lossy(data);
    EnsembleConfig::parse(&text).map_err(|error| ClientError::invalid_data(CONFIG, error.to_string()))
}

/// Reconfigures the ensemble. If `version` is given, the change applies only to that version of the configuration.
///
/// # Errors
/// If the leader rejects the change. The error carries its code.
pub async fn change(
    client: &Client,
    change: &MembershipChange<'_>,
    version: Option<u64>,
) -> Result<EnsembleConfig, ClientError> {
    let request = ReconfigRequest {
        joining_servers: change.joining.map(Into::into),
        leaving_servers: change.leaving.map(Into::into),
        new_members: change.members.map(Into::into),
        cur_config_id: version.map_or(ANY_LIST_VERSION, u64::cast_signed),
    };
    let reply = client
        .request(&Request::Reconfig(request))
        .await
        .map_err(|failure| client.error(failure, NO_PATH))?;
    let response: GetDataResponse<'_> = decoded(&reply.record, CONFIG)?;
    parse(response.data.unwrap_or_default())
}

/// Finds the errors that a change would hit, without making it. Sends a reconfig and a write, each with an impossible
/// version. The leader must reject both, and any error other than the version mismatch would also apply to the real
/// change.
///
/// # Errors
/// If the server does not respond.
pub async fn preflight(
    client: &Client,
    requested: &MembershipChange<'_>,
    current: &EnsembleConfig,
    if_version: Option<u64>,
) -> Result<PreflightErrors, ClientError> {
    // A standalone server has no member list, and cannot be reconfigured.
    if current.members().is_empty() {
        return Ok(PreflightErrors {
            before_list: Some(Code::Unimplemented.to_i32()),
            after_list: None,
        });
    }

    let is_outdated = if_version.is_some_and(|version| version != current.version());
    let version_error = is_outdated.then_some(Code::BadVersion.to_i32());
    let reconfig_error = match change(client, requested, Some(NO_VERSION)).await {
        Ok(_) => None,
        Err(error) if error.is_closed() => return Err(error),
        Err(ClientError::Refused { code, .. }) => unexpected_error(code),
        Err(error) => return Err(error),
    };

    let write_error = match client.without_chroot().set(CONFIG, &[], NO_NODE_VERSION).await {
        Ok(_) => None,
        Err(Failure::Code(code)) => unexpected_error(code),
        Err(failure) => return Err(client.error(failure, NO_PATH)),
    };
    Ok(PreflightErrors {
        before_list: reconfig_error.or(version_error),
        after_list: write_error,
    })
}

/// Returns the minimum number of voters that the leader requires of `requested`: 2, or 1 with
/// `standaloneEnabled=false`.
///
/// Servers do not report that setting. If `requested` would leave a single voter, this function finds it out with a
/// reconfig that cannot succeed: one whose only voter is not connected. A leader that allows a single voter rejects it
/// for the missing quorum, and any other leader for the number of voters.
///
/// # Errors
/// If the server does not respond.
pub async fn voters_min(
    client: &Client,
    requested: &MembershipChange<'_>,
    current: &EnsembleConfig,
) -> Result<usize, ClientError> {
    if current.voters().len() == 1 {
        return Ok(1);
    }
    let leaves_one_voter = matches!(
        requested.apply(current, current.version(), VOTERS_MIN_DEFAULT),
        Err(ChangeError::Voters { found: 1, .. })
    );
    if !leaves_one_voter {
        return Ok(VOTERS_MIN_DEFAULT);
    }

    let probe = MembershipChange {
        members: Some(ABSENT_VOTER),
        ..MembershipChange::default()
    };
    match change(client, &probe, Some(current.version())).await {
        Err(ClientError::Refused { code, .. }) if code == Code::NewConfigNoQuorum => Ok(1),
        Err(error) if error.is_closed() => Err(error),
        Ok(_) | Err(ClientError::Refused { .. }) => Ok(VOTERS_MIN_DEFAULT),
        Err(error) => Err(error),
    }
}

/// Returns `code`, unless it is `BadVersion`, which the requests of [`preflight`] provoke on purpose.
fn unexpected_error(code: i32) -> Option<i32> {
    (code != Code::BadVersion).then_some(code)
}

/// Descriptions of the error codes that a reconfig can return.
const ERROR_DESCRIPTIONS: [(Code, &str); 7] = [
    (
        Code::BadArguments,
        "the resulting member list is invalid; use --dry-run or see the leader's log for the reason",
    ),
    (
        Code::NewConfigNoQuorum,
        "the new configuration has no quorum of connected, synced members; start the missing members first",
    ),
    (Code::ReconfigInProgress, "another reconfiguration is in progress"),
    (
        Code::NoAuth,
        "no permission to write /zookeeper/config: the credentials are missing, wrong or insufficient; check --auth",
    ),
    (Code::BadVersion, "the configuration version does not match"),
    (
        Code::ReconfigDisabled,
        "the servers have reconfigEnabled=false; set it to true, and restart them one at a time",
    ),
    (
        Code::Unimplemented,
        "the server is standalone, not part of an ensemble; first restart it as an ensemble of one, with a myid file, its \
         own server.N line, initLimit, syncLimit, standaloneEnabled=false and reconfigEnabled=true",
    ),
];

/// Returns a user-facing description of a reconfig error code.
pub fn explain(code: i32) -> String {
    describe_from(&ERROR_DESCRIPTIONS, code)
}

/// Keeps the client's server list in sync with the ensemble's configuration, for as long as the future is polled.
///
/// If no member's address is in the current list, the ensemble is assumed to be behind a proxy or NAT, and the list is
/// left unchanged.
pub async fn follow(client: &Client, servers: &[Address]) -> Infallible {
    let client = client.without_chroot();
    let mut known = servers.to_vec();
    let mut read_in_session = None;
    let events = client.events();
    loop {
        let changes = client.change_count();
        let has_changed = std::iter::from_fn(|| events.take()).any(|event| &*event.path == CONFIG);
        let session = client.session();
        if session.is_some() && (has_changed || read_in_session != session) {
            // A client that may not read the configuration keeps its current list.
            if let Some(members) = watch_client_addresses(&client, &known).await {
                let is_direct = members.iter().any(|member| known.contains(member));
                if is_direct && members != known {
                    client.replace_servers(members.clone());
                    known = members;
                }
            }
            read_in_session = session;
        }
        client.wait_for_change(changes).await;
    }
}

/// Reads and watches the configuration, and returns the addresses of the members that have a client port. Returns
/// `None` if a member's line does not show where it serves, because the others alone would be too few.
async fn watch_client_addresses(client: &Client, known: &[Address]) -> Option<Vec<Address>> {
    let Ok(Some(node)) = client.get(CONFIG, SET_WATCH).await else {
        return None;
    };
    let config = parse(&node.data).ok()?;
    for (sid, spec) in config.members() {
        if spec.client.is_none() && !config.secure_clients().contains_key(sid) {
            return None;
        }
    }
    let with_client_port = config.members().values().filter(|spec| spec.client.is_some());
    Some(with_client_port.map(|spec| client_address(spec, &known[0])).collect())
}

/// Returns a member's client address. If its `server.N` line has no client port, the port of `known` is assumed.
pub fn client_address(spec: &MemberSpec, known: &Address) -> Address {
    let peer = spec.addresses.first().map_or(&*known.host, |address| &*address.host);
    let (host, port) = match &spec.client {
        None => (peer, known.port),
        // The member listens on all interfaces, so its peer address works.
        Some((host, port)) if matches!(&**host, "0.0.0.0" | "::") => (peer, *port),
        Some((host, port)) => (&**host, *port),
    };
    Address {
        host: host.into(),
        port,
    }
}

/// Finds the leader among `servers` and the members' client addresses, and returns its report.
pub fn query_leader(servers: &[Address], current: &EnsembleConfig) -> Option<LeaderReport> {
    let known = servers.first()?;
    let clients = current.members().values().map(|spec| client_address(spec, known));
    let mut addresses = servers.iter().cloned().chain(clients);
    addresses.find_map(|address| {
        let response = send_command(&address, "mntr").ok().flatten()?;
        parse_leader_report(&response)
    })
}

/// Parses the members' status from a leader's `mntr` output. Returns `None` if the server is not a leader.
fn parse_leader_report(text: &str) -> Option<LeaderReport> {
    let metrics: BTreeMap<&str, &str> = text.lines().filter_map(|line| line.split_once('\t')).collect();
    if metrics.get("zk_server_state") != Some(&"leader") {
        return None;
    }
    let leader = Sid::new(metrics.get("zk_leader_id")?.parse().ok()?);

    let mut others = BTreeMap::new();
    for (key, state) in &metrics {
        let Some(id) = id_in_state_key(key) else { continue };
        let lag = metrics.get(&*format!("zk_member_{id}_lag_zxids"));
        let member = ReportedMember {
            state: (*state).into(),
            lag_zxids: lag.and_then(|lag| lag.parse().ok()).unwrap_or(u64::MAX),
        };
        others.insert(Sid::new(id), member);
    }

    // A Java leader does not report on other members.
    let is_ringkeeper = metrics
        .get("zk_version")
        .is_some_and(|version| version.contains("ringkeeper"));
    if others.is_empty() && !is_ringkeeper {
        return None;
    }
    Some(LeaderReport { leader, others })
}

/// Returns the server id in a key of the form `zk_member_3_state`.
fn id_in_state_key(key: &str) -> Option<u64> {
    key.strip_prefix("zk_member_")?.strip_suffix("_state")?.parse().ok()
}

impl ReconfigPreview {
    /// Previews applying `change` to the `current` configuration.
    pub fn new(
        current: EnsembleConfig,
        change: &MembershipChange<'_>,
        voters_min: usize,
        leader_report: Option<LeaderReport>,
        preflight_errors: PreflightErrors,
    ) -> ReconfigPreview {
        let next = change
            .apply(&current, current.version(), voters_min)
            .map(|next| EnsembleConfig::clone(&next));
        ReconfigPreview {
            current,
            next,
            leader_report,
            preflight_errors,
        }
    }

    /// Predicts the result of the change, as far as it can be known.
    pub fn predict(&self) -> ReconfigPrediction {
        let refused = |code| ReconfigPrediction::Refused(explain(code));
        if let Some(code) = self.preflight_errors.before_list {
            return refused(code);
        }
        let next = match &self.next {
            Ok(next) => next,
            Err(error) => return ReconfigPrediction::Refused(error.to_string()),
        };

        let has_quorum = self.has_quorum(next);
        if has_quorum == Some(false) {
            return refused(Code::NewConfigNoQuorum.to_i32());
        }
        if let Some(code) = self.preflight_errors.after_list {
            return refused(code);
        }

        match has_quorum {
            Some(_) => ReconfigPrediction::Accepted,
            None if self.leader_report.is_some() => {
                ReconfigPrediction::Unknown("The change succeeds if the lagging members catch up in time".to_owned())
            }
            None => ReconfigPrediction::Unknown(
                "No leader reported which members are synced. Pass the leader's address with --server; its \
                     4lw.commands.whitelist must include mntr"
                    .to_owned(),
            ),
        }
    }

    /// Returns whether a quorum of the next configuration is synced, or `None` if that is unknown. Current observers
    /// are not counted.
    fn has_quorum(&self, next: &EnsembleConfig) -> Option<bool> {
        let leader_report = self.leader_report.as_ref()?;
        let observes = |sid| self.current.member(sid).is_some_and(|spec| spec.is_observer);
        let is_quorum = |states: &[&str]| {
            let counts = |sid| sid == leader_report.leader || (!observes(sid) && leader_report.has_state(sid, states));
            next.verifier().is_quorum(counts)
        };

        // If the quorum needs lagging members, it depends on whether they catch up in time.
        if is_quorum(&["up"]) {
            Some(true)
        } else if is_quorum(&["up", "lagging"]) {
            None
        } else {
            Some(false)
        }
    }

    fn write_member(&self, f: &mut fmt::Formatter<'_>, sid: Sid, next: &EnsembleConfig) -> fmt::Result {
        let before = self.current.member(sid);
        let after = next.member(sid);
        let role = |spec: &MemberSpec| if spec.is_observer { "observes" } else { "votes" };
        let change = match (before, after) {
            (None, Some(spec)) => format!("joins and {}", role(spec)),
            (Some(_), None) => "leaves".to_owned(),
            (Some(before), Some(after)) if before.is_observer != after.is_observer => {
                format!("{} from now on", role(after))
            }
            (Some(before), Some(after)) if before != after => "changes its address".to_owned(),
            (_, spec) => format!("stays and {}", spec.map_or("is removed", role)),
        };

        write!(f, "  server.{}  {change}", sid.to_u64())?;
        if let Some(leader_report) = &self.leader_report {
            write!(f, "; {}", leader_report.describe(sid))?;
        }
        writeln!(f)
    }
}

/// Returns how many voters may fail under majority quorums.
fn tolerated_failures(config: &EnsembleConfig) -> usize {
    config.voters().len().saturating_sub(1) / 2
}

impl fmt::Display for ReconfigPreview {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Ok(next) = &self.next {
            self.write_members(f, next)?;
        }
        match self.predict() {
            ReconfigPrediction::Accepted => f.write_str("The leader would accept the change."),
            ReconfigPrediction::Refused(reason) => write!(f, "The leader would reject the change: {reason}."),
            ReconfigPrediction::Unknown(explanation) => write!(f, "{explanation}."),
        }
    }
}

impl ReconfigPreview {
    fn write_members(&self, f: &mut fmt::Formatter<'_>, next: &EnsembleConfig) -> fmt::Result {
        writeln!(
            f,
            "{} voters instead of {}:",
            next.voters().len(),
            self.current.voters().len()
        )?;
        let mut sids: BTreeSet<Sid> = self.current.members().keys().copied().collect();
        sids.extend(next.members().keys());
        for sid in sids {
            self.write_member(f, sid, next)?;
        }

        if !next.is_hierarchical() {
            writeln!(
                f,
                "Tolerated failures: {} (currently {}).",
                tolerated_failures(next),
                tolerated_failures(&self.current)
            )?;
        }

        if let Some(leader_report) = &self.leader_report
            && !next.voters().contains(&leader_report.leader)
        {
            writeln!(f, "The leader would hand over to another member.")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;

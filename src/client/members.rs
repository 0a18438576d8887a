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

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;

use ids::Sid;
use proto::record::{GetDataResponse, ReconfigRequest, Request};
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
use crate::error::ClientError;
use crate::four_letter::send_command;
use crate::handle::Client;
use crate::znodes::decoded;

/// The version that matches any configuration.
const ANY_VERSION: i64 = -1;
/// A version that no configuration can have, because versions are zxids.
const NO_VERSION: u64 = 1 << 63;
/// A version that no znode reaches.
const NO_NODE_VERSION: i32 = i32::MIN;
/// A member list whose only voter is never connected, so that every leader rejects it.
const ABSENT_VOTER: &str = "server.9223372036854775806=127.0.0.1:1:2;3";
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

/// Errors that the leader would return for a change regardless of the new member list.
#[derive(Clone, Copy, Debug, Default)]
pub struct PreflightErrors {
    /// Checked before the member list: reconfiguration is disabled or in progress, or the configuration version does
    /// not match.
    first: Option<i32>,
    /// Checked after the member list: the client lacks permission.
    last: Option<i32>,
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
    now: EnsembleConfig,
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
    let node = client.without_chroot().get(CONFIG, false).await?;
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
        cur_config_id: version.map_or(ANY_VERSION, u64::cast_signed),
    };
    let reply = client
        .request(&Request::Reconfig(request))
        .await
        .map_err(|failure| client.error(failure, ""))?;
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
    now: &EnsembleConfig,
    if_version: Option<u64>,
) -> Result<PreflightErrors, ClientError> {
    if now.members().is_empty() {
        return Ok(PreflightErrors {
            first: Some(Code::Unimplemented.to_i32()),
            last: None,
        });
    }
    let is_outdated = if_version.is_some_and(|version| version != now.version());
    let first = match change(client, requested, Some(NO_VERSION)).await {
        Ok(_) => None,
        Err(ClientError::Refused { code, .. }) => unexpected_error(code),
        Err(error) => return Err(error),
    };
    let last = match client.without_chroot().set(CONFIG, &[], NO_NODE_VERSION).await {
        Ok(_) => None,
        Err(Failure::Code(code)) => unexpected_error(code),
        Err(_) => return Err(ClientError::ConnectionLoss),
    };
    Ok(PreflightErrors {
        first: first.or(is_outdated.then(|| Code::BadVersion.to_i32())),
        last,
    })
}

/// Returns the minimum number of voters that the leader requires of `requested`: 2, or 1 with `standaloneEnabled=false`.
///
/// Servers do not report that setting. If it matters, this proposes a single voter that is not connected. A leader that
/// allows a single voter then objects to the missing quorum instead of the number.
///
/// # Errors
/// If the server does not respond.
pub async fn voters_min(
    client: &Client,
    requested: &MembershipChange<'_>,
    now: &EnsembleConfig,
) -> Result<usize, ClientError> {
    if now.voters().len() == 1 {
        return Ok(1);
    }
    if !matches!(
        requested.apply(now, now.version(), 2),
        Err(ChangeError::Voters { found: 1, .. })
    ) {
        return Ok(2);
    }
    let probe = MembershipChange {
        members: Some(ABSENT_VOTER),
        ..MembershipChange::default()
    };
    match change(client, &probe, Some(now.version())).await {
        Err(ClientError::Refused { code, .. }) if code == Code::NewConfigNoQuorum.to_i32() => Ok(1),
        Ok(_) | Err(ClientError::Refused { .. }) => Ok(2),
        Err(error) => Err(error),
    }
}

/// Ignores `BadVersion`, which the probe provokes on purpose.
fn unexpected_error(code: i32) -> Option<i32> {
    Some(code).filter(|code| *code != Code::BadVersion.to_i32())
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
    let known = ERROR_DESCRIPTIONS.iter().find(|(known, _)| known.to_i32() == code);
    known.map_or_else(
        || format!("the server returned error code {code}"),
        |(_, why)| (*why).to_owned(),
    )
}

/// Keeps the client's server list in sync with the ensemble's configuration, for as long as the future is polled.
///
/// If no member's address is in the current list, the ensemble is assumed to be behind a proxy or NAT, and the list is
/// left unchanged.
pub async fn follow(client: &Client, servers: &[Address]) -> Infallible {
    let client = client.without_chroot();
    let mut known = servers.to_vec();
    let mut seen = None;
    let events = client.events();
    loop {
        let changes = client.change_count();
        let has_changed = std::iter::from_fn(|| events.take()).any(|event| &*event.path == CONFIG);
        let session = client.session();
        if session.is_some() && (has_changed || seen != session) {
            // A client that may not read the configuration keeps its current list.
            let node = client.get(CONFIG, true).await.ok().flatten();
            let members = node
                .and_then(|node| parse(&node.data).ok())
                .map_or(Vec::new(), |config| {
                    let specs = config.members().values().filter(|spec| spec.client.is_some());
                    specs.map(|spec| client_address(spec, &known[0])).collect()
                });
            if members != known && members.iter().any(|member| known.contains(member)) {
                client.replace_servers(members.clone());
                known = members;
            }
            seen = session;
        }
        client.wait_for_change(changes).await;
    }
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
pub fn query_leader(servers: &[Address], now: &EnsembleConfig) -> Option<LeaderReport> {
    let known = servers.first()?;
    let clients = now.members().values().map(|spec| client_address(spec, known));
    let addresses = servers.iter().cloned().chain(clients);
    addresses
        .into_iter()
        .find_map(|address| parse_leader_report(&send_command(&address, "mntr").ok()??))
}

/// Parses the members' status from a leader's `mntr` output. Returns `None` if the server is not a leader.
fn parse_leader_report(text: &str) -> Option<LeaderReport> {
    let mut values = text.lines().filter_map(|line| line.split_once('\t'));
    let metrics: BTreeMap<&str, &str> = values.by_ref().collect();
    let leader = metrics
        .get("zk_leader_id")
        .filter(|_| metrics.get("zk_server_state") == Some(&"leader"))?;
    let mut others = BTreeMap::new();
    for (key, state) in &metrics {
        let id = key
            .strip_prefix("zk_member_")
            .and_then(|rest| rest.strip_suffix("_state"));
        let Some(id) = id.and_then(|id| id.parse().ok()) else {
            continue;
        };
        let lag = metrics
            .get(&*format!("zk_member_{id}_lag_zxids"))
            .and_then(|lag| lag.parse().ok());
        others.insert(
            Sid::new(id),
            ReportedMember {
                state: (*state).into(),
                lag_zxids: lag.unwrap_or(u64::MAX),
            },
        );
    }
    // A Java leader does not report on other members.
    let is_ringkeeper = metrics
        .get("zk_version")
        .is_some_and(|version| version.contains("ringkeeper"));
    (is_ringkeeper || !others.is_empty()).then_some(LeaderReport {
        leader: Sid::new(leader.parse().ok()?),
        others,
    })
}

impl ReconfigPreview {
    /// Previews applying `change` to the current configuration `now`.
    pub fn new(
        now: EnsembleConfig,
        change: &MembershipChange<'_>,
        voters_min: usize,
        leader_report: Option<LeaderReport>,
        preflight_errors: PreflightErrors,
    ) -> ReconfigPreview {
        let next = change
            .apply(&now, now.version(), voters_min)
            .map(|next| EnsembleConfig::clone(&next));
        ReconfigPreview {
            now,
            next,
            leader_report,
            preflight_errors,
        }
    }

    /// Predicts the result of the change, as far as it can be known.
    pub fn predict(&self) -> ReconfigPrediction {
        let refused = |code: &i32| ReconfigPrediction::Refused(explain(*code));
        if let Some(code) = &self.preflight_errors.first {
            return refused(code);
        }
        let next = match &self.next {
            Ok(next) => next,
            Err(error) => return ReconfigPrediction::Refused(error.to_string()),
        };
        let quorum = self.has_quorum(next);
        match &self.preflight_errors.last {
            _ if quorum == Some(false) => refused(&Code::NewConfigNoQuorum.to_i32()),
            Some(code) => refused(code),
            None if quorum == Some(true) => ReconfigPrediction::Accepted,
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
        let observes = |sid| self.now.member(sid).is_some_and(|spec| spec.is_observer);
        let is_quorum = |states: &[&str]| {
            let is_seen = |sid| {
                leader_report
                    .others
                    .get(&sid)
                    .is_some_and(|seen| states.contains(&&*seen.state))
            };
            next.verifier()
                .is_quorum(|sid| sid == leader_report.leader || !observes(sid) && is_seen(sid))
        };
        match (is_quorum(&["up"]), is_quorum(&["up", "lagging"])) {
            (true, _) => Some(true),
            (false, true) => None,
            (false, false) => Some(false),
        }
    }

    fn write_member(&self, f: &mut fmt::Formatter<'_>, sid: Sid, next: &EnsembleConfig) -> fmt::Result {
        let before = self.now.member(sid);
        let after = next.member(sid);
        let role = |spec: &MemberSpec| if spec.is_observer { "observes" } else { "votes" };
        let what = match (before, after) {
            (None, Some(spec)) => format!("joins and {}", role(spec)),
            (Some(_), None) => "leaves".to_owned(),
            (Some(before), Some(after)) if before.is_observer != after.is_observer => {
                format!("{} from now on", role(after))
            }
            (Some(before), Some(after)) if before != after => "changes its address".to_owned(),
            (_, spec) => format!("stays and {}", spec.map_or("is removed", role)),
        };
        let state = self
            .leader_report
            .as_ref()
            .map(|leader_report| match leader_report.others.get(&sid) {
                _ if sid == leader_report.leader => "is the current leader".to_owned(),
                Some(seen) if &*seen.state == "down" => "is not connected".to_owned(),
                Some(seen) if seen.is_caught_up() => format!("is synced, {} transactions behind", seen.lag_zxids),
                Some(seen) => format!(
                    "has not caught up: {}, {} transactions behind",
                    seen.state, seen.lag_zxids
                ),
                None => "is not connected: start it first".to_owned(),
            });
        writeln!(
            f,
            "  server.{}  {what}{}",
            sid.to_u64(),
            state.map_or(String::new(), |state| format!("; {state}"))
        )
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
            ReconfigPrediction::Refused(why) => write!(f, "The leader would reject the change: {why}."),
            ReconfigPrediction::Unknown(what) => write!(f, "{what}."),
        }
    }
}

impl ReconfigPreview {
    fn write_members(&self, f: &mut fmt::Formatter<'_>, next: &EnsembleConfig) -> fmt::Result {
        writeln!(
            f,
            "{} voters instead of {}:",
            next.voters().len(),
            self.now.voters().len()
        )?;
        let mut sids: Vec<Sid> = self
            .now
            .members()
            .keys()
            .chain(next.members().keys())
            .copied()
            .collect();
        sids.sort_unstable();
        sids.dedup();
        for sid in sids {
            self.write_member(f, sid, next)?;
        }
        if !next.is_hierarchical() {
            writeln!(
                f,
                "Tolerated failures: {} (currently {}).",
                tolerated_failures(next),
                tolerated_failures(&self.now)
            )?;
        }
        if self
            .leader_report
            .as_ref()
            .is_some_and(|leader_report| !next.voters().contains(&leader_report.leader))
        {
            writeln!(f, "The leader would hand over to another member.")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: &str =
        "server.1=a:1:2:participant;3\nserver.2=b:1:2:participant;3\nserver.3=c:1:2:participant;3\nversion=5";

    fn leader_report(mntr: &str) -> Option<LeaderReport> {
        parse_leader_report(&format!("zk_server_state\tleader\nzk_leader_id\t3\n{mntr}"))
    }

    fn outlook(change: MembershipChange<'_>, mntr: &str) -> ReconfigPreview {
        ReconfigPreview::new(
            EnsembleConfig::parse(NOW).unwrap(),
            &change,
            2,
            leader_report(mntr),
            PreflightErrors::default(),
        )
    }

    fn is_refused(outlook: &ReconfigPreview) -> bool {
        matches!(outlook.predict(), ReconfigPrediction::Refused(_))
    }

    const TWO_UP: &str =
        "zk_member_1_state\tup\nzk_member_1_lag_zxids\t0\nzk_member_2_state\tup\nzk_member_2_lag_zxids\t1\n";

    #[test]
    fn only_a_leader_reports_on_other_members() {
        assert_eq!(parse_leader_report("zk_server_state\tfollower\nzk_leader_id\t3"), None);
        let told = leader_report(TWO_UP).unwrap();
        assert_eq!((told.leader, told.others.len()), (Sid::new(3), 2));
        assert_eq!(told.others[&Sid::new(2)].lag_zxids, 1);
    }

    #[test]
    fn a_lagging_joiner_is_reported() {
        let joining = Some("server.4=d:1:2;3");
        let text = |mntr| {
            outlook(
                MembershipChange {
                    joining,
                    ..MembershipChange::default()
                },
                mntr,
            )
            .to_string()
        };
        let absent = text(TWO_UP);
        assert!(
            absent.contains("server.4  joins and votes; is not connected: start it first"),
            "{absent}"
        );
        assert!(
            absent.ends_with("The leader would accept the change."),
            "three of four voters are connected: {absent}"
        );
        let far = text(&format!(
            "{TWO_UP}zk_member_4_state\tlagging\nzk_member_4_lag_zxids\t70000"
        ));
        assert!(
            far.contains("has not caught up: lagging, 70000 transactions behind"),
            "{far}"
        );
    }

    #[test]
    fn a_rejected_change_reports_the_reason() {
        let leaving = |leaving, mntr| {
            outlook(
                MembershipChange {
                    leaving: Some(leaving),
                    ..MembershipChange::default()
                },
                mntr,
            )
        };
        let few = leaving("1,2", TWO_UP);
        assert!(
            few.to_string()
                .contains("too few voters: the new configuration has 1, but needs at least 2")
                && is_refused(&few),
            "{few}"
        );
        let down = leaving("1", "zk_member_1_state\tup\nzk_member_2_state\tdown\n");
        assert!(is_refused(&down), "{down}");
        let leader = leaving("3", TWO_UP);
        assert!(
            leader.to_string().contains("hand over") && leader.predict() == ReconfigPrediction::Accepted,
            "{leader}"
        );
    }
    #[test]
    fn the_error_that_the_leader_checks_first_is_reported() {
        let change = MembershipChange {
            leaving: Some("1"),
            ..MembershipChange::default()
        };
        let preflight_errors = PreflightErrors {
            first: Some(Code::ReconfigDisabled.to_i32()),
            last: Some(Code::NoAuth.to_i32()),
        };
        let text = |outlook: ReconfigPreview| outlook.to_string();
        let with = |preflight_errors, change| {
            text(ReconfigPreview {
                preflight_errors,
                ..outlook(change, TWO_UP)
            })
        };
        assert!(with(preflight_errors, change).contains("change: the servers have reconfigEnabled=false;"));
        let preflight_errors = PreflightErrors {
            first: None,
            ..preflight_errors
        };
        assert!(with(preflight_errors, change).contains("change: no permission to write /zookeeper/config"));
        let few = MembershipChange {
            leaving: Some("1,2"),
            ..MembershipChange::default()
        };
        assert!(
            with(preflight_errors, few)
                .contains("change: too few voters: the new configuration has 1, but needs at least 2"),
            "the leader checks the member list first"
        );
    }

    #[test]
    fn lagging_members_and_observers_do_not_guarantee_a_quorum() {
        let behind = "zk_member_1_state\tlagging\nzk_member_2_state\tdown\n";
        let three = outlook(
            MembershipChange {
                joining: Some("server.1=a:1:2;4"),
                ..MembershipChange::default()
            },
            behind,
        );
        assert!(matches!(three.predict(), ReconfigPrediction::Unknown(_)), "{three}");
        let now = EnsembleConfig::parse(&format!("{NOW}\nserver.4=d:1:2:observer;3")).unwrap();
        let requested = MembershipChange {
            joining: Some("server.4=d:1:2;3"),
            leaving: Some("1,2"),
            ..MembershipChange::default()
        };
        let outlook = ReconfigPreview::new(
            now,
            &requested,
            2,
            leader_report("zk_member_4_state\tup\n"),
            PreflightErrors::default(),
        );
        assert!(is_refused(&outlook), "{outlook}");
    }
}

//! The `mntr` lines that depend on a server's role in the ensemble, and those for quotas. The other lines are numbers
//! that every server has.
//!
//! Each line is `zk_<name><tab><value>`. Monitoring agents parse values as numbers, with no decimal point in integers,
//! and abort a scrape on a malformed line. Unknown values are therefore omitted. The only text values are the version,
//! the states and a member's last zxid.

use std::collections::BTreeMap;

use metrics::families::{self, gauge};
use metrics::{Metrics, Sizes, namespaces};
use tls::expiry;
use tree::quota::QuotaText;

use crate::host;
use crate::roles::{EnsembleStatus, LearnerStatus, MemberState, Mode};
use crate::samples::{self, QUOTA_METRICS};

/// ZooKeeper treats this value as text, although it is numeric.
const OBSERVER_MASTER: &str = "zk_observer_master_id";

/// Returns the full `mntr` output in the format of the configured metrics provider. With the Prometheus provider,
/// ZooKeeper prints that provider's samples, and agents expect those names.
pub fn text(gauges: &str, metrics: &Metrics, has_prometheus: bool) -> String {
    let mut out = String::new();
    if !has_prometheus {
        out.push_str(gauges);
        families::write_mntr(metrics, &mut out);
        return out;
    }

    let is_text = |line: &&str| match line.split_once('\t') {
        Some((name, value)) => name == OBSERVER_MASTER || value.parse::<f64>().is_err(),
        None => true,
    };
    let (texts, numbers): (Vec<&str>, Vec<&str>) = gauges.lines().partition(is_text);
    for line in texts {
        out.push_str(line);
        out.push('\n');
    }
    samples::write_mntr(&numbers.join("\n"), metrics, &mut out);
    families::write_stages(metrics, &mut out);
    out
}

/// Writes the server state and peer state. ZooKeeper's states for a member that is not in sync never appear, because
/// such a member does not answer `mntr`.
pub fn states(out: &mut String, mode: Mode, ensemble: Option<&EnsembleStatus>) {
    gauge(out, "server_state", mode.name());
    let peer_state = match mode {
        Mode::Leader => "leading - broadcast",
        Mode::Follower => "following - broadcast",
        Mode::Observer => "observing - broadcast",
        Mode::Standalone | Mode::Idle | Mode::ReadOnly => return,
    };
    gauge(out, "peer_state", peer_state);
    if mode == Mode::Observer
        && let Some(leader) = ensemble.and_then(|ensemble| ensemble.leader)
    {
        gauge(out, "observer_master_id", leader.to_u64());
    }
}

/// Writes the seconds until the first certificate expires, for key stores and for trust stores. Writes nothing without
/// TLS.
pub fn certificates(out: &mut String) {
    let all = expiry::seconds_left();
    for store in [expiry::KEY_STORE, expiry::TRUST_STORE] {
        let in_store = all.iter().filter(|(certificate, _)| certificate.store == store);
        if let Some(seconds) = in_store.map(|(_, seconds)| *seconds).min() {
            gauge(out, &format!("{store}_store_expiry_seconds"), seconds);
        }
    }
}

/// Writes a member's ensemble gauges and, on a leader, the gauges of the other members.
pub fn ensemble(out: &mut String, ensemble: &EnsembleStatus, proposals: Sizes) {
    let leader_id = ensemble.leader.map_or(-1, |leader| leader.to_u64().cast_signed());
    gauge(out, "quorum_size", ensemble.quorum_size);
    gauge(out, "current_epoch", ensemble.epoch);
    gauge(out, "leader_id", leader_id);
    gauge(out, "leader_priority", ensemble.priority);
    gauge(out, "suspicions_count", ensemble.suspicions);
    gauge(out, "pending_syncs", ensemble.pending_syncs);

    let Some(uptime_ms) = ensemble.leads_for_ms else { return };
    gauge(out, "leader_uptime", uptime_ms);
    gauge(out, "last_proposal_size", proposals.last);
    gauge(out, "max_proposal_size", proposals.max);
    gauge(out, "min_proposal_size", proposals.min);
    learner_counts(out, &ensemble.members);
    gauge(out, "members_left_behind", ensemble.left_behind);
    for member in &ensemble.members {
        member_gauges(out, member);
    }
}

fn learner_counts(out: &mut String, members: &[LearnerStatus]) {
    let connected = || members.iter().filter(|member| member.state != MemberState::Down);
    let followers = connected().filter(|member| !member.is_observer);
    gauge(out, "learners", connected().count());
    gauge(out, "followers", followers.count());

    let synced = || members.iter().filter(|member| member.is_serving);
    let followers = synced().filter(|member| !member.is_observer);
    let observers = synced().filter(|member| member.is_observer);
    let non_voting = followers.clone().filter(|member| member.is_joining);
    gauge(out, "synced_followers", followers.count());
    gauge(out, "synced_observers", observers.count());
    gauge(out, "synced_non_voting_followers", non_voting.count());
}

fn member_gauges(out: &mut String, member: &LearnerStatus) {
    let name = |suffix: &str| format!("member_{}_{suffix}", member.sid.to_u64());
    gauge(out, &name("state"), member.state.name());
    gauge(out, &name("last_zxid"), member.last);
    gauge(out, &name("lag_zxids"), member.lag_zxids);
    gauge(out, &name("lag_ms"), member.lag_ms);
    gauge(out, &name("last_seen_ms"), member.seen_ms);
    if let Some(priority) = member.priority {
        gauge(out, &name("leader_priority"), priority);
        gauge(out, &name("reachable"), u8::from(member.is_reachable));
    }
}

/// Inserts the gauge of open descriptors into `gauges`, before the gauge of their limit. An executor must not call
/// this, because older kernels have to list all descriptors to count them.
pub(crate) fn insert_open_descriptors(gauges: &mut String) {
    let position = gauges.find("zk_max_file_descriptor_count").unwrap_or(gauges.len());
    let rest = gauges.split_off(position);
    gauge(gauges, "open_file_descriptor_count", host::open_descriptors());
    gauges.push_str(&rest);
}

/// The limits and usage of quotas, summed by first path component, in the order of [`QUOTA_METRICS`].
#[derive(Debug, Default)]
pub(crate) struct QuotaSums(BTreeMap<String, [Option<i64>; QUOTA_METRICS.len()]>);

impl QuotaSums {
    /// Adds the quota of `path`. A hard limit takes precedence over a soft one.
    pub(crate) fn add(&mut self, path: &str, limits: &[u8], usage: &[u8]) {
        // Such a path belongs to the limits or the usage of another quota.
        if path.contains("/zookeeper_") {
            return;
        }
        let limits = QuotaText::parse(limits).unwrap_or_default();
        let usage = QuotaText::parse(usage).unwrap_or_default();
        let hard_or_soft = |hard: i64, soft: i64| if hard >= 0 { hard } else { soft };
        let values = [
            hard_or_soft(limits.count_hard_limit(), limits.count()),
            hard_or_soft(limits.byte_hard_limit(), limits.bytes()),
            usage.count(),
            usage.bytes(),
        ];

        let namespace = path.split('/').nth(1).unwrap_or_default();
        let sums = self.0.entry(namespaces::quota_key(namespace)).or_default();
        for (sum, value) in sums.iter_mut().zip(values) {
            // A negative value means that the limit or usage is not set, so it is left out of the sum.
            if value >= 0 {
                *sum = Some(sum.unwrap_or(0).saturating_add(value));
            }
        }
    }

    /// Writes the `mntr` lines of every namespace that has a quota.
    pub(crate) fn write(&self, out: &mut String) {
        for (namespace, sums) in &self.0 {
            for (name, sum) in QUOTA_METRICS.iter().zip(sums) {
                // ZooKeeper reports -1 if there is no limit.
                gauge(out, &format!("{namespace}_{name}_per_namespace"), sum.unwrap_or(-1));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ids::{Sid, Zxid};

    use super::*;

    fn status(leads_for_ms: Option<i64>) -> EnsembleStatus {
        let up = |sid: u64| LearnerStatus {
            state: MemberState::Up,
            last: Zxid::from_wire(0x1_0000_0005),
            is_serving: true,
            ..LearnerStatus::down(Sid::new(sid), false)
        };
        let members = vec![
            up(2),
            LearnerStatus::down(Sid::new(3), false),
            LearnerStatus {
                is_observer: true,
                ..up(4)
            },
            LearnerStatus {
                is_joining: true,
                ..up(5)
            },
            // Connected, and still receiving a snapshot.
            LearnerStatus {
                state: MemberState::Lagging,
                is_serving: false,
                ..up(6)
            },
        ];
        EnsembleStatus {
            quorum_size: 4,
            epoch: 1,
            leader: Some(Sid::new(1)),
            priority: 1,
            suspicions: 0,
            left_behind: 0,
            pending_syncs: 0,
            leads_for_ms,
            members,
            leaderless_for_ms: None,
            terms: Vec::new(),
        }
    }

    fn texts(mode: Mode, ensemble: &EnsembleStatus) -> String {
        let mut out = String::new();
        states(&mut out, mode, Some(ensemble));
        out
    }

    /// The expected output is that of ZooKeeper 3.9.5.
    #[test]
    fn states_are_zookeepers() {
        let status = status(None);
        assert_eq!(
            texts(Mode::Leader, &status),
            "zk_server_state\tleader\nzk_peer_state\tleading - broadcast\n"
        );
        assert_eq!(
            texts(Mode::Follower, &status),
            "zk_server_state\tfollower\nzk_peer_state\tfollowing - broadcast\n"
        );
        let observer = "zk_server_state\tobserver\nzk_peer_state\tobserving - broadcast\nzk_observer_master_id\t1\n";
        assert_eq!(texts(Mode::Observer, &status), observer);
        assert_eq!(texts(Mode::ReadOnly, &status), "zk_server_state\tread-only\n");
        assert_eq!(texts(Mode::Standalone, &status), "zk_server_state\tstandalone\n");
    }

    /// Regression: a follower that was merely connected counted towards `synced_followers`, which rolling restarts wait
    /// for.
    #[test]
    fn a_follower_is_synced_when_it_serves() {
        let proposals = Sizes {
            last: 78,
            min: 48,
            max: 97,
        };
        let mut out = String::new();

        ensemble(&mut out, &status(Some(1500)), proposals);

        for expected in [
            "leader_uptime\t1500",
            "last_proposal_size\t78",
            "max_proposal_size\t97",
            "min_proposal_size\t48",
            "learners\t4",
            "followers\t3",
            "synced_followers\t2",
            "synced_observers\t1",
            "synced_non_voting_followers\t1",
            "member_6_state\tlagging",
        ] {
            assert!(
                out.contains(&format!("zk_{expected}\n")),
                "{expected} is missing in\n{out}"
            );
        }
    }

    #[test]
    fn a_non_leader_reports_no_leader_metrics() {
        let follower = EnsembleStatus {
            members: Vec::new(),
            ..status(None)
        };
        let mut out = String::new();

        ensemble(&mut out, &follower, Sizes::default());

        assert!(out.contains("zk_quorum_size\t4\n"), "{out}");
        assert!(!out.contains("proposal"), "{out}");
        assert!(!out.contains("synced"), "{out}");
    }
}

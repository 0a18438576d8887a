//! The `mntr` lines that depend on a server's role in the ensemble, and those for quotas. The other lines are numbers
//! that every server has.
//!
//! Each line is `zk_<name><tab><value>`. Monitoring agents parse values as numbers, with no decimal point in integers,
//! and abort a scrape on a malformed line. Unknown values are therefore omitted. The only text values are the version,
//! the states and a member's last zxid.

use std::collections::BTreeMap;

use metrics::families::{self, line};
use metrics::{Metrics, Sizes, namespaces};
use tls::expiry;
use tree::quota::QuotaText;

use crate::roles::{EnsembleStatus, LearnerStatus, MemberState, Mode};
use crate::{host, samples};

/// ZooKeeper treats this value as text, although it is numeric.
const MASTER: &str = "zk_observer_master_id";

/// Returns the full `mntr` output in the format of the configured metrics provider. With the Prometheus provider,
/// ZooKeeper prints that provider's samples, and agents expect those names.
pub fn text(gauges: &str, metrics: &Metrics, has_prometheus: bool) -> String {
    let mut out = String::new();
    if !has_prometheus {
        out.push_str(gauges);
        families::write_mntr(metrics, &mut out);
        return out;
    }
    let is_word = |line: &&str| {
        line.split_once('\t')
            .is_none_or(|(name, value)| name == MASTER || value.parse::<f64>().is_err())
    };
    let (words, numbers): (Vec<&str>, Vec<&str>) = gauges.lines().partition(is_word);
    for line in words {
        out.extend([line, "\n"]);
    }
    samples::write_mntr(&numbers.join("\n"), metrics, &mut out);
    families::write_stages(metrics, &mut out);
    out
}

/// Writes the server state and peer state. ZooKeeper's states for a member that is not in sync never appear, because
/// such a member does not answer `mntr`.
pub fn states(out: &mut String, mode: Mode, ensemble: Option<&EnsembleStatus>) {
    line(out, "", "server_state", mode.name());
    let peer_state = match mode {
        Mode::Leader => "leading - broadcast",
        Mode::Follower => "following - broadcast",
        Mode::Observer => "observing - broadcast",
        Mode::Standalone | Mode::Idle | Mode::ReadOnly => return,
    };
    line(out, "", "peer_state", peer_state);
    if let Some(leader) = ensemble
        .and_then(|ensemble| ensemble.leader)
        .filter(|_| mode == Mode::Observer)
    {
        line(out, "", "observer_master_id", leader.to_u64());
    }
}

/// Writes the seconds until the first certificate expires, for key stores and for trust stores. Writes nothing without TLS.
pub fn certificates(out: &mut String) {
    let all = expiry::seconds_left();
    for store in [expiry::KEY_STORE, expiry::TRUST_STORE] {
        let in_store = all.iter().filter(|(certificate, _)| certificate.store == store);
        if let Some(seconds) = in_store.map(|(_, seconds)| *seconds).min() {
            line(out, "", &format!("{store}_store_expiry_seconds"), seconds);
        }
    }
}

/// Writes a member's ensemble gauges and, on a leader, the gauges of the other members.
pub fn ensemble(out: &mut String, ensemble: &EnsembleStatus, proposals: Sizes) {
    line(out, "", "quorum_size", ensemble.quorum_size);
    line(out, "", "current_epoch", ensemble.epoch);
    line(
        out,
        "",
        "leader_id",
        ensemble.leader.map_or(-1, |leader| leader.to_u64().cast_signed()),
    );
    line(out, "", "leader_priority", ensemble.priority);
    line(out, "", "suspicions_count", ensemble.suspicions);
    line(out, "", "pending_syncs", ensemble.pending_syncs);
    let Some(uptime_ms) = ensemble.leads_for_ms else { return };
    let members = &ensemble.members;
    let count = |counts: fn(&LearnerStatus) -> bool| members.iter().filter(|member| counts(member)).count();
    line(out, "", "leader_uptime", uptime_ms);
    line(out, "", "last_proposal_size", proposals.last);
    line(out, "", "max_proposal_size", proposals.max);
    line(out, "", "min_proposal_size", proposals.min);
    line(out, "", "learners", count(|member| member.state != MemberState::Down));
    line(
        out,
        "",
        "followers",
        count(|member| member.state != MemberState::Down && !member.is_observer),
    );
    line(
        out,
        "",
        "synced_followers",
        count(|member| member.is_serving && !member.is_observer),
    );
    line(
        out,
        "",
        "synced_observers",
        count(|member| member.is_serving && member.is_observer),
    );
    let is_guest = |member: &LearnerStatus| member.is_serving && !member.is_observer && member.is_joining;
    line(out, "", "synced_non_voting_followers", count(is_guest));
    line(out, "", "members_left_behind", ensemble.left_behind);
    for member in members {
        let name = |what: &str| format!("member_{}_{what}", member.sid.to_u64());
        line(out, "", &name("state"), member.state.name());
        line(out, "", &name("last_zxid"), member.last);
        line(out, "", &name("lag_zxids"), member.lag_zxids);
        line(out, "", &name("lag_ms"), member.lag_ms);
        line(out, "", &name("last_seen_ms"), member.seen_ms);
        if let Some(priority) = member.priority {
            line(out, "", &name("leader_priority"), priority);
            line(out, "", &name("reachable"), u8::from(member.is_reachable));
        }
    }
}

/// Inserts the number of open descriptors before their limit. An executor must not call this.
pub(crate) fn insert_open_descriptors(gauges: &mut String) {
    let rest = gauges.split_off(gauges.find("zk_max_file_descriptor_count").unwrap_or(gauges.len()));
    line(gauges, "", "open_file_descriptor_count", host::open_descriptors());
    gauges.push_str(&rest);
}

/// The limits and usage of quotas, summed by first path component.
#[derive(Debug, Default)]
pub(crate) struct QuotaSums(BTreeMap<String, [Option<i64>; 4]>);

impl QuotaSums {
    /// Adds the quota of `path`. A hard limit takes precedence over a soft one.
    pub fn add(&mut self, path: &str, limits: &[u8], usage: &[u8]) {
        if path.contains("/zookeeper_") {
            return;
        }
        let limits = QuotaText::parse(limits).unwrap_or_default();
        let usage = QuotaText::parse(usage).unwrap_or_default();
        let pick = |hard: i64, soft: i64| if hard > -1 { hard } else { soft };
        let values = [
            pick(limits.count_hard_limit(), limits.count()),
            pick(limits.byte_hard_limit(), limits.bytes()),
            usage.count(),
            usage.bytes(),
        ];
        let namespace = path.split('/').nth(1).unwrap_or_default();
        let sum = self.0.entry(namespaces::quota_key(namespace)).or_default();
        for (sum, value) in sum.iter_mut().zip(values).filter(|(_, value)| *value > -1) {
            *sum = Some(sum.unwrap_or(0).saturating_add(value));
        }
    }

    pub fn write(&self, out: &mut String) {
        let names = [
            "quota_count_limit",
            "quota_bytes_limit",
            "quota_count_usage",
            "quota_bytes_usage",
        ];
        for (namespace, sum) in &self.0 {
            for (name, value) in names.iter().zip(sum) {
                // ZooKeeper reports -1 if there is no limit.
                line(
                    out,
                    &format!("{namespace}_"),
                    &format!("{name}_per_namespace"),
                    value.unwrap_or(-1),
                );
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
        let mut out = String::new();
        ensemble(
            &mut out,
            &status(Some(1500)),
            Sizes {
                last: 78,
                min: 48,
                max: 97,
            },
        );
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
        let mut out = String::new();
        ensemble(
            &mut out,
            &EnsembleStatus {
                members: Vec::new(),
                ..status(None)
            },
            Sizes::default(),
        );
        assert!(
            out.contains("zk_quorum_size\t4\n") && !out.contains("proposal") && !out.contains("synced"),
            "{out}"
        );
    }
}

//! Finds out which member is wrong when the digests of their trees differ, and makes it replace its tree.
//!
//! Every transaction carries the leader's digest. A learner whose own differs reports that, and the leader then polls
//! the other learners. If a quorum has the same tree, every member with another one is treated as damaged. That can be
//! the leader itself.
//!
//! Invariant: a member gives up its tree only if a quorum without it agrees on another. Otherwise all members keep
//! serving, and the leader logs an error. ZooKeeper members and earlier builds are not polled.
//!
//! Digests are built from cached checksums, so a value that changes in memory causes no difference. The next snapshot
//! finds it, before another member or the disk gets a copy.

use std::collections::BTreeMap;

use codec::quorum::PeerPacket;
use ids::{Millis, Sid};
use proto::quorum::payload::Capabilities;
use tree::digest::DigestCheck;
use tree::tree::Tree;
use zab::message::LinkId;
use zab::quorum::QuorumVerifier;

use super::member::Member;
use crate::mailbox::messages::DigestDifference;

/// How long a poll collects reports, and the interval at which a learner repeats its report.
const POLL_MS: i64 = 1000;
/// The minimum interval between errors about polls without a result.
const ERROR_INTERVAL_MS: i64 = 60_000;

/// The comparison in progress.
#[derive(Debug, Default)]
pub(crate) struct DigestPoll {
    /// When the leader's poll ends, or when a learner may report again.
    ends_at: Millis,
    /// On the leader: the reports of the running poll, including its own. Empty if there is none.
    reports: BTreeMap<Sid, DigestCheck>,
    next_error_at: Millis,
}

/// This member's tree differs from a quorum's.
pub(crate) struct Diverged;

impl DigestPoll {
    /// Reports or investigates a difference from the leader's digest, and ends a poll that has no result.
    pub(crate) fn on_tick(&mut self, member: &mut Member, own: DigestCheck) -> Result<(), Diverged> {
        if member.clock() < self.ends_at {
            return Ok(());
        }
        self.end_poll(member);
        if own.difference != 0 {
            self.ends_at = member.clock().plus(POLL_MS);
            let Some(link) = member.leader_link() else {
                // This member is the leader, so it starts the poll itself.
                return self.poll(member, own, None);
            };
            send(member, link, &PeerPacket::DigestReport(own));
        }
        Ok(())
    }

    /// Handles a learner's report. One with a difference starts a poll.
    pub(crate) fn on_report(
        &mut self,
        member: &mut Member,
        own: DigestCheck,
        link: LinkId,
        check: DigestCheck,
    ) -> Result<(), Diverged> {
        let sid = match member.learner(link) {
            Some(learner) if learner.is_serving() => learner.sid,
            _ => return Ok(()),
        };
        let is_polling = !self.reports.is_empty();
        if check.difference == 0 && !is_polling {
            return Ok(());
        }
        self.poll(member, own, Some((sid, check)))
    }

    /// Adds a report to the poll, which starts if none is running, and acts on the result so far.
    fn poll(
        &mut self,
        member: &mut Member,
        own: DigestCheck,
        report: Option<(Sid, DigestCheck)>,
    ) -> Result<(), Diverged> {
        let learners = member.peer().handlers().filter(|(_, learner)| learner.is_serving());
        let learners: Vec<_> = learners.map(|(link, learner)| (learner.sid, link)).collect();
        if self.reports.is_empty() {
            self.ends_at = member.clock().plus(POLL_MS);
            for (_, link) in &learners {
                send(member, *link, &PeerPacket::DigestQuery);
            }
        }

        if let Some((sid, check)) = report {
            self.reports.insert(sid, check);
        }
        self.reports.insert(member.me(), own);

        let outliers = outliers(&self.reports, member.config().verifier()).unwrap_or_default();
        if outliers.contains(&member.me()) {
            return Err(Diverged);
        }

        for (sid, link) in learners.into_iter().filter(|(sid, _)| outliers.contains(sid)) {
            tracing::error!(
                member = sid.to_u64(),
                "a member's tree differs from a quorum's; it will fetch the state again"
            );
            self.reports.remove(&sid);
            member.connections.send(link, &PeerPacket::Diverged);
        }
        Ok(())
    }

    fn end_poll(&mut self, member: &Member) {
        let reports = std::mem::take(&mut self.reports);
        let is_undecided = !reports.is_empty() && outliers(&reports, member.config().verifier()).is_none();
        if is_undecided && member.clock() >= self.next_error_at {
            self.next_error_at = member.clock().plus(ERROR_INTERVAL_MS);
            let differing = reports
                .iter()
                .filter(|(_, check)| check.difference != 0)
                .map(|(sid, _)| sid.to_u64());
            tracing::error!(
                members = ?differing.collect::<Vec<u64>>(),
                "the trees of these members differ from the leader's, and no quorum agrees on one tree, so none is replaced. \
                 Start the members that are down, or compare the data and wipe the members that are wrong, one at a time"
            );
        }
    }
}

/// Sends a query or a report, if the peer compares digests.
pub(crate) fn send(member: &mut Member, link: LinkId, packet: &PeerPacket) {
    if member.connections.supports(link, Capabilities::COMPARES_DIGESTS) {
        member.connections.send(link, packet);
    }
}

/// The differences from the leader's digest that the frontends have reported. A frontend on another executor has its
/// own tree, which can be wrong even if the replica's tree is right.
///
/// Invariant: the stored differences describe the current trees. A report that was under way when the trees were
/// replaced is ignored, so a member never gives up a new tree for the fault of an old one.
#[derive(Debug, Default)]
pub(crate) struct FrontendDigests {
    /// The last difference of each frontend that has reported one, by its index.
    differences: BTreeMap<u16, u64>,
    /// The number of times that the frontends have been told to discard or replace their trees. A report carries the
    /// frontend's own count, so a report about an earlier tree can be recognised.
    tree_replacements: u64,
}

impl FrontendDigests {
    /// Stores a frontend's report, unless it describes an earlier tree.
    pub(crate) fn on_report(&mut self, report: DigestDifference) {
        if report.tree_replacements == self.tree_replacements {
            self.differences.insert(report.frontend, report.difference);
        }
    }

    /// Forgets all reports. Call it once for each message that makes the frontends discard or replace their trees.
    pub(crate) fn on_trees_replaced(&mut self) {
        self.differences.clear();
        self.tree_replacements += 1;
    }

    /// Returns how this member's trees compare with the leader's: the replica's `tree` if it differs, and otherwise
    /// those of the frontends.
    pub(crate) fn own_check(&self, tree: &Tree) -> DigestCheck {
        let mut check = tree.digest_check();
        if check.difference == 0 {
            check.difference = self.differences.values().copied().fold(0, u64::wrapping_add);
        }
        check
    }
}

/// Returns the members whose trees differ from a quorum's, or `None` if no quorum has the same tree.
fn outliers(reports: &BTreeMap<Sid, DigestCheck>, quorum: &QuorumVerifier) -> Option<Vec<Sid>> {
    // `since` is the latest zxid at which any member's difference took its current value. A member that has not applied
    // that transaction yet only seems to agree with the others, so its report is ignored.
    let since = reports.values().map(|check| check.since).max()?;
    let difference = |sid: Sid| {
        let check = reports.get(&sid)?;
        (check.zxid >= since).then_some(check.difference)
    };

    let has_quorum = |value: &u64| quorum.is_quorum(|sid| difference(sid) == Some(*value));
    let agreed = reports.keys().filter_map(|sid| difference(*sid)).find(has_quorum)?;
    let differs = |sid: &Sid| difference(*sid).is_some_and(|value| value != agreed);
    Some(reports.keys().copied().filter(differs).collect())
}

#[cfg(test)]
mod tests {
    use ids::Zxid;
    use tree::tree::TreeOptions;

    use super::*;

    const DIFFERENCE: u64 = 7;
    const FIRST_REPORT: DigestDifference = DigestDifference {
        frontend: 1,
        tree_replacements: 0,
        difference: DIFFERENCE,
    };

    /// Returns the difference of a member whose replica has a correct tree.
    fn own_difference(digests: &FrontendDigests) -> u64 {
        let seed = 1;
        digests.own_check(&Tree::new(seed, TreeOptions::default())).difference
    }

    #[test]
    fn a_frontends_difference_applies_until_it_reports_another() {
        let mut digests = FrontendDigests::default();
        digests.on_report(FIRST_REPORT);
        assert_eq!(own_difference(&digests), DIFFERENCE);

        digests.on_report(DigestDifference {
            difference: 0,
            ..FIRST_REPORT
        });
        assert_eq!(own_difference(&digests), 0);
    }

    #[test]
    fn the_difference_of_a_replaced_tree_is_ignored() {
        let mut digests = FrontendDigests::default();
        digests.on_report(FIRST_REPORT);

        digests.on_trees_replaced();
        assert_eq!(own_difference(&digests), 0, "the report arrived before the replacement");

        digests.on_report(FIRST_REPORT);
        assert_eq!(own_difference(&digests), 0, "the report arrived after the replacement");

        digests.on_report(DigestDifference {
            tree_replacements: 1,
            ..FIRST_REPORT
        });
        assert_eq!(
            own_difference(&digests),
            DIFFERENCE,
            "the report describes the new tree"
        );
    }

    /// Decides for three voters. A report is the server id, the last zxid, and the difference, which began at zxid 5.
    fn decide(reports: &[(u64, u64, u64)]) -> Option<Vec<u64>> {
        let mut checks = BTreeMap::new();
        for &(sid, zxid, difference) in reports {
            let zxid = Zxid::from_u64(zxid);
            let since = Zxid::from_u64(if difference == 0 { 0 } else { 5 });
            checks.insert(
                Sid::new(sid),
                DigestCheck {
                    zxid,
                    difference,
                    since,
                },
            );
        }

        let quorum = QuorumVerifier::majority([1, 2, 3].map(Sid::new).into());
        let outliers = outliers(&checks, &quorum)?;
        Some(outliers.into_iter().map(Sid::to_u64).collect())
    }

    #[test]
    fn members_that_differ_from_a_quorum_are_outliers() {
        assert_eq!(decide(&[(1, 9, 0), (2, 9, 7), (3, 5, 0)]), Some(vec![2]));
        assert_eq!(
            decide(&[(1, 9, 0), (2, 9, 7), (3, 8, 7)]),
            Some(vec![1]),
            "the leader is the one that differs"
        );
        assert_eq!(decide(&[(1, 9, 0), (2, 9, 0), (4, 9, 7)]), Some(vec![4]), "an observer");
        assert_eq!(
            decide(&[(1, 9, 7), (2, 9, 7), (3, 9, 7)]),
            Some(vec![]),
            "only the transaction's digest is wrong"
        );
    }

    #[test]
    fn without_a_quorum_for_one_tree_there_is_no_decision() {
        assert_eq!(decide(&[(1, 9, 0), (2, 9, 7)]), None, "one member has not answered");
        assert_eq!(
            decide(&[(1, 9, 0), (2, 9, 7), (3, 4, 0)]),
            None,
            "one member has not applied the transaction"
        );
        assert_eq!(decide(&[(1, 9, 0), (2, 9, 7), (3, 9, 8)]), None, "all three differ");
        assert_eq!(
            decide(&[(1, 9, 0), (2, 9, 7), (4, 9, 0)]),
            None,
            "an observer does not vote"
        );
    }
}

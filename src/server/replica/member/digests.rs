//! Finds out which member is wrong when the digests of their trees differ, and makes it replace its tree.
//!
//! Every transaction carries the leader's digest. A learner whose own differs reports that, and the leader then polls the
//! other learners. If a quorum has the same tree, every member with another one is treated as damaged. That can be the
//! leader itself.
//!
//! Invariant: a member gives up its tree only if a quorum without it agrees on another. Otherwise all members keep
//! serving, and the leader logs an error. ZooKeeper members and earlier builds are not polled.
//!
//! Digests are built from cached checksums, so a value that changes in memory causes no difference. The next snapshot
//! finds it, before another member or the disk gets a copy.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use codec::quorum::PeerPacket;
use ids::{Millis, Sid};
use proto::quorum::payload::Capabilities;
use runtime::clock::Now;
use tree::digest::DigestCheck;
use zab::message::LinkId;
use zab::outbox::ServingState;
use zab::quorum::QuorumVerifier;

use super::Member;
use crate::mailbox::messages::ToLog;
use crate::replica::Replica;
use crate::replica::snapshots::WriteError;

/// How long a poll collects reports, and the interval at which a learner repeats its report.
const POLL_MS: i64 = 1000;

/// The minimum interval between errors about polls without a result.
const ERROR_INTERVAL_MS: i64 = 60_000;

/// The comparison in progress.
#[derive(Debug, Default)]
pub struct DigestPoll {
    /// When the leader's poll ends, or when a learner may report again.
    ends_at: Millis,
    /// On the leader: the reports of the running poll, including its own. Empty if there is none.
    reports: BTreeMap<Sid, DigestCheck>,
    next_error_at: Millis,
}

/// Returns the members whose trees differ from a quorum's, or `None` if no quorum has the same tree.
fn outliers(reports: &BTreeMap<Sid, DigestCheck>, quorum: &QuorumVerifier) -> Option<Vec<Sid>> {
    // A member that has not applied the transaction with which the difference began only seems to agree.
    let since = reports.values().map(|check| check.since).max()?;
    let difference = |sid: Sid| reports.get(&sid).filter(|check| check.zxid >= since).map(|check| check.difference);
    let mut differences = reports.keys().filter_map(|sid| difference(*sid));
    let agreed = differences.find(|value| quorum.is_quorum(|sid| difference(sid) == Some(*value)))?;
    Some(reports.keys().copied().filter(|sid| difference(*sid).is_some_and(|value| value != agreed)).collect())
}

impl Member {
    /// Returns the learners that are up to date.
    fn serving_learners(&self) -> Vec<(Sid, LinkId)> {
        let serving = self.peer.handlers().filter(|(_, handler)| handler.is_serving);
        serving.map(|(link, handler)| (handler.sid, link)).collect()
    }
}

impl Replica {
    /// Reports or investigates a difference from the leader's digest, and ends a poll that has no result.
    pub(super) fn check_digest(&mut self, now: Now) {
        let (own, is_serving) = (self.own_digest_check(), self.is_serving());
        let Member { digests, clock, standing, .. } = self.member_mut();
        if is_serving && *clock < digests.ends_at {
            return;
        }
        let reports = std::mem::take(&mut digests.reports);
        let standing = *standing;
        if is_serving && !reports.is_empty() {
            self.log_if_undecided(&reports);
        }
        if !is_serving || own.difference == 0 {
            return;
        }
        let member = self.member_mut();
        member.digests.ends_at = member.clock.plus(POLL_MS);
        match standing {
            ServingState::Learning { link, .. } => self.report_digest(link),
            _ => self.poll_digests(None, now),
        }
    }

    /// Returns how this member's trees compare. A frontend on another executor has its own tree, which can be the only
    /// wrong one.
    fn own_digest_check(&self) -> DigestCheck {
        let check = self.tree.borrow().digest_check();
        match self.shared.digest_difference.load(Ordering::Relaxed) {
            difference if check.difference == 0 && difference != 0 => DigestCheck { difference, ..check },
            _ => check,
        }
    }

    /// Sends this learner's report to the leader.
    pub(super) fn report_digest(&mut self, link: LinkId) {
        let check = self.own_digest_check();
        let member = self.member_mut();
        if member.connections.supports(link, Capabilities::COMPARES_DIGESTS) {
            member.connections.send(link, &PeerPacket::DigestReport(check));
        }
    }

    /// Handles a learner's report. One with a difference starts a poll.
    pub(super) fn on_digest_report(&mut self, link: LinkId, check: DigestCheck, now: Now) {
        let leads = self.leads();
        let member = self.member_mut();
        let learner = member.serving_learners().into_iter().find(|(_, other)| *other == link);
        if let Some((sid, _)) =
            learner.filter(|_| leads && (check.difference != 0 || !member.digests.reports.is_empty()))
        {
            self.poll_digests(Some((sid, check)), now);
        }
    }

    /// Adds a report to the poll, which starts if none is running, and acts on the result so far.
    fn poll_digests(&mut self, report: Option<(Sid, DigestCheck)>, now: Now) {
        let own = self.own_digest_check();
        let member = self.member_mut();
        let learners = member.serving_learners();
        if member.digests.reports.is_empty() {
            member.digests.ends_at = member.clock.plus(POLL_MS);
            for (_, link) in &learners {
                if member.connections.supports(*link, Capabilities::COMPARES_DIGESTS) {
                    member.connections.send(*link, &PeerPacket::DigestQuery);
                }
            }
        }
        member.digests.reports.extend(report.into_iter().chain([(member.me, own)]));
        let outliers = outliers(&member.digests.reports, member.config.verifier()).unwrap_or_default();
        if outliers.contains(&member.me) {
            return self.replace_diverged_tree(now);
        }
        for (sid, link) in learners.into_iter().filter(|(sid, _)| outliers.contains(sid)) {
            tracing::error!(
                member = sid.to_u64(),
                "a member's tree differs from a quorum's; it will fetch the state again"
            );
            member.digests.reports.remove(&sid);
            member.connections.send(link, &PeerPacket::Diverged);
        }
    }

    fn log_if_undecided(&mut self, reports: &BTreeMap<Sid, DigestCheck>) {
        let member = self.member_mut();
        if member.clock >= member.digests.next_error_at && outliers(reports, member.config.verifier()).is_none() {
            member.digests.next_error_at = member.clock.plus(ERROR_INTERVAL_MS);
            let differing = reports.iter().filter(|(_, check)| check.difference != 0).map(|(sid, _)| sid.to_u64());
            tracing::error!(
                members = ?differing.collect::<Vec<u64>>(),
                "the trees of these members differ from the leader's, and no quorum agrees on one tree, so none is replaced. \
                 Start the members that are down, or compare the data and wipe the members that are wrong, one at a time"
            );
        }
    }

    /// Stops serving at the next tick, and reloads the tree from disk, because a snapshot has found it corrupt.
    pub fn reload_corrupt_tree(&mut self) {
        tracing::error!(
            "{}: this member stops serving, and reloads its state from disk. Test this host's memory",
            WriteError::CorruptTree
        );
        self.member_mut().peer.request_reload();
        self.end_read_only();
        self.alarm.notify();
    }

    /// Stops serving, and fetches the state from a leader that the other members elect or keep.
    pub fn replace_diverged_tree(&mut self, now: Now) {
        tracing::error!(
            "this member's tree differs from a quorum's: it stops serving, and fetches the state from a leader"
        );
        self.shared.set_damaged(true);
        self.log.post(ToLog::Damaged);
        self.drive_peer(now, |peer, clock, out| peer.on_damage(clock, out));
    }
}

#[cfg(test)]
mod tests {
    use ids::Zxid;

    use super::*;

    /// Decides for three voters. A report is the server id, the last zxid, and the difference, which began at zxid 5.
    fn decide(reports: &[(u64, u64, u64)]) -> Option<Vec<u64>> {
        let report = |&(sid, zxid, difference): &(u64, u64, u64)| {
            let since = Zxid::from_u64(if difference == 0 { 0 } else { 5 });
            (Sid::new(sid), DigestCheck { zxid: Zxid::from_u64(zxid), difference, since })
        };
        let quorum = QuorumVerifier::majority([1, 2, 3].map(Sid::new).into());
        Some(outliers(&reports.iter().map(report).collect(), &quorum)?.into_iter().map(Sid::to_u64).collect())
    }

    #[test]
    fn members_that_differ_from_a_quorum_are_outliers() {
        assert_eq!(decide(&[(1, 9, 0), (2, 9, 7), (3, 5, 0)]), Some(vec![2]));
        assert_eq!(decide(&[(1, 9, 0), (2, 9, 7), (3, 8, 7)]), Some(vec![1]), "the leader is the one that differs");
        assert_eq!(decide(&[(1, 9, 0), (2, 9, 0), (4, 9, 7)]), Some(vec![4]), "an observer");
        assert_eq!(decide(&[(1, 9, 7), (2, 9, 7), (3, 9, 7)]), Some(vec![]), "only the transaction's digest is wrong");
    }

    #[test]
    fn without_a_quorum_for_one_tree_there_is_no_decision() {
        assert_eq!(decide(&[(1, 9, 0), (2, 9, 7)]), None, "one member has not answered");
        assert_eq!(decide(&[(1, 9, 0), (2, 9, 7), (3, 4, 0)]), None, "one member has not applied the transaction");
        assert_eq!(decide(&[(1, 9, 0), (2, 9, 7), (3, 9, 8)]), None, "all three differ");
        assert_eq!(decide(&[(1, 9, 0), (2, 9, 7), (4, 9, 0)]), None, "an observer does not vote");
    }
}

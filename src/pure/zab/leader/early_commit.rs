//! The leader's part of early commit, with which a follower's writes and syncs take one round trip instead of two.
//!
//! Among three voters, the leader and any follower are a quorum. Such a follower need not wait until its ACK has
//! reached the leader and the COMMIT has come back:
//!
//! - **Writes.** When proposals are on the leader's disk but not committed, the leader sends DURABLE. The follower
//!   commits them as soon as they are on its own disk too.
//! - **Syncs.** The follower's request confirms the leader, so no round is needed (`rounds`). The leader answers with
//!   SYNCAFTER, and the follower waits for the earlier proposals itself.
//!
//! Invariant: a follower commits only what its ACK on the same link would make this leader commit. That is safe for the
//! same reason as a COMMIT: a quorum has stored the proposal in this epoch, so every later leader has it. It does not
//! matter whether the ACK arrives. Only the leader decides which followers qualify, because the member lists of two
//! members can differ. During a reconfiguration, none does.
//!
//! A follower can therefore be ahead of what its leader has committed. If it loses its link with the ACK in flight, it must not
//! be truncated to that zxid when it returns, as other learners are. [`DurableReports::on_return`] prevents that.
//!
//! An observer, or a follower without the capability, learns of such a commit a round trip later. The
//! [`EarlyCommitPolicy`] can therefore withhold DURABLE. That is safe at any moment: earlier reports stay true, and a
//! COMMIT is omitted only after a report. The policy does not affect syncs, which need only that the two members are a
//! quorum, and make no read staler.

use alloc::collections::BTreeMap;

use ids::{Sid, Zxid};

use super::handler::LearnerHandler;
use super::learners::Learners;
use super::term::{Offer, Term};
use crate::outbox::Outbox;
use crate::settings::EarlyCommitPolicy;

/// How far each follower may have committed early.
#[derive(Debug, Default)]
pub(super) struct DurableReports {
    /// The zxid of the last DURABLE that each follower was sent in this term, on any of its links. Only voters have an
    /// entry.
    sent: BTreeMap<Sid, Zxid>,
}

impl DurableReports {
    /// Sends the followers that may commit early the answers to their syncs, and the end of this leader's durable log.
    pub(super) fn send(&mut self, learners: &mut Learners, offer: &Offer, out: &mut Outbox) {
        let history = offer.history;
        let may_report = history.durable() > offer.commit_point && policy_allows_reports(offer.term, learners);
        for handler in learners.iter_mut() {
            let report = if may_report {
                handler.feed.next_report(history)
            } else {
                None
            };
            let has_news = handler.feed.owes_sync_answer() || report.is_some();
            if !has_news || !may_commit_early(offer.term, handler) {
                continue;
            }

            // The answers go first, so that the follower commits no later proposal before it knows of them.
            handler.feed.answer_syncs_early(out);
            if let Some(zxid) = report {
                handler.feed.report_durable(zxid, out);
                self.sent.insert(handler.sid, zxid);
            }
        }
    }

    /// Returns the last uncommitted proposal that a learner, which has just sent ACKEPOCH, may have committed early on
    /// another link. The leader must commit it before it synchronises that learner.
    ///
    /// The ACKEPOCH thereby stands in for the ACK that was lost. That is valid only up to the last DURABLE that the
    /// learner was sent. A learner without such a report may have logged proposals before it has adopted this epoch, and
    /// an election would then rank it below a member that lacks them.
    pub(super) fn on_return(&mut self, handler: &LearnerHandler, offer: &Offer) -> Option<Zxid> {
        // A follower that has served in this term repeats its promise, without an epoch. Otherwise its disk was wiped.
        let has_forgotten_term = handler.current_epoch.is_some();
        if has_forgotten_term {
            self.sent.remove(&handler.sid);
        }
        let reported = *self.sent.get(&handler.sid)?;

        // A request for a snapshot has the zxid 0, and commits nothing. The follower keeps its log until it adopts the
        // snapshot together with all proposals. The report is kept too, because that transfer may fail.
        let on_both_disks = reported.min(handler.last);
        let uncommitted = offer.history.after(offer.commit_point).map(|(zxid, _)| *zxid);
        uncommitted.take_while(|zxid| *zxid <= on_both_disks).last()
    }
}

/// Returns whether an ACK from the learner of `handler` completes a quorum with the leader, and the learner can use
/// that. It can then safely commit early, whatever the policy is.
///
/// A serving learner has adopted the epoch with its whole history. It is therefore neither damaged nor without data.
pub(super) fn may_commit_early(term: &Term, handler: &LearnerHandler) -> bool {
    let is_able = is_capable(handler) && handler.is_serving();
    let is_reconfiguring = term.electorate.proposed().is_some();
    is_able && !is_reconfiguring && term.electorate.is_quorum(|sid| sid == term.me || sid == handler.sid)
}

/// Returns whether the policy allows DURABLE now. A learner has a handler from its hello on, so the reports end before
/// it serves clients.
fn policy_allows_reports(term: &Term, learners: &Learners) -> bool {
    match term.limits.early_commit {
        EarlyCommitPolicy::Always => true,
        EarlyCommitPolicy::IfAllCapable => learners.iter().all(is_capable),
        EarlyCommitPolicy::Never => false,
    }
}

/// Returns whether the learner of `handler` is a follower that understands DURABLE.
fn is_capable(handler: &LearnerHandler) -> bool {
    handler.commits_early && !handler.is_observer
}

//! The digests of a frontend's tree: the recent ones for the `hash` command, and its difference from the leader's.

use std::collections::VecDeque;

use ids::Zxid;
use metrics::{Counter, Metrics};
use status::roles::Mode;
use tree::effects::Effects;

use super::context::Context;
use crate::mailbox::messages::{DigestDifference, ToReplica};

/// The zxid interval between stored digests, and how many are stored, as in ZooKeeper.
const DIGEST_EVERY: u64 = 128;
const DIGESTS_MAX: usize = 1024;

/// One frontend's digests.
#[derive(Default)]
pub(crate) struct Digests {
    recent: VecDeque<(Zxid, u64)>,
    /// The difference between the current tree's digest and the leader's, as last reported to the replica. 0 means that
    /// no difference is reported.
    difference: u64,
    /// The number of times that the tree has been replaced. Each report includes it, so that the replica can ignore a
    /// report about an earlier tree.
    tree_replacements: u64,
}

impl Digests {
    /// Returns the digest after each transaction whose zxid is a multiple of 128, oldest first.
    pub(crate) fn recent(&self) -> &VecDeque<(Zxid, u64)> {
        &self.recent
    }

    /// Reports a digest that does not match the transaction `zxid`, and stores every 128th digest.
    #[inline]
    pub(crate) fn on_applied(&mut self, zxid: Zxid, effects: &Effects, context: &Context, metrics: &mut Metrics) {
        // A mismatch is ignored while the member has no clients, because it may be catching up. It may then apply
        // transactions that a Java leader's snapshot already partly contains, and their digests do not match.
        if let Some(mismatch) = effects.digest_mismatch()
            && has_clients(context)
        {
            metrics.count(Counter::DigestMismatches, 1);
            // Only the first mismatch is logged, because all later transactions inherit the difference.
            if self.difference == 0 {
                tracing::error!(
                    %zxid, ?mismatch,
                    "the tree's digest does not match the transaction's: memory or the log is corrupt"
                );
            }
            self.publish(context);
        } else if self.difference != 0 {
            // The difference may have disappeared.
            self.publish(context);
        }

        if zxid.to_u64().is_multiple_of(DIGEST_EVERY) {
            if self.recent.len() == DIGESTS_MAX {
                self.recent.pop_front();
            }
            self.recent.push_back((zxid, context.tree.borrow().digest()));
        }
    }

    /// Forgets the digests of the old tree, and publishes the difference of the new one.
    pub(crate) fn on_tree_replaced(&mut self, context: &Context) {
        self.recent.clear();
        self.tree_replacements += 1;
        // The replica has forgotten the old tree's difference.
        self.difference = 0;
        self.publish(context);
    }

    /// Reports to the replica by how much this frontend's digest differs from the leader's, if that has changed.
    ///
    /// A member that has closed its client connections reports no difference, because it may be catching up.
    pub(crate) fn publish(&mut self, context: &Context) {
        let difference = if has_clients(context) {
            context.tree.borrow().digest_check().difference
        } else {
            0
        };
        if difference == self.difference {
            return;
        }

        self.difference = difference;
        let report = DigestDifference {
            frontend: context.index,
            tree_replacements: self.tree_replacements,
            difference,
        };
        context.to_replica.post(ToReplica::DigestDifference(report));
    }
}

fn has_clients(context: &Context) -> bool {
    context.mode != Mode::Idle || context.is_suspended
}

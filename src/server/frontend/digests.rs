//! The digests of a frontend's tree: the recent ones for the `hash` command, and its difference from the leader's.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use ids::Zxid;
use metrics::{Counter, Metrics};
use status::roles::Mode;
use tree::effects::Effects;

use super::context::Context;

/// The zxid interval between stored digests, and how many are stored, as in ZooKeeper.
const DIGEST_EVERY: u64 = 128;
const DIGESTS_MAX: usize = 1024;

/// One frontend's digests.
#[derive(Default)]
pub struct Digests {
    recent: VecDeque<(Zxid, u64)>,
    /// This frontend's part of `Shared::digest_difference`.
    difference: u64,
}

impl Digests {
    /// Returns the digest after each transaction whose zxid is a multiple of 128, oldest first.
    pub fn recent(&self) -> &VecDeque<(Zxid, u64)> {
        &self.recent
    }

    /// Reports a digest that does not match the transaction `zxid`, and stores every 128th digest.
    #[inline]
    pub fn on_applied(&mut self, zxid: Zxid, effects: &Effects, context: &Context, metrics: &mut Metrics) {
        // While a member catches up, it may apply transactions that a Java leader's snapshot already partly contains.
        if let Some(mismatch) = effects.digest_mismatch()
            && has_clients(context)
        {
            metrics.count(Counter::DigestMismatches, 1);
            if self.difference == 0 {
                tracing::error!(
                    %zxid, ?mismatch,
                    "the tree's digest does not match the transaction's: memory or the log is corrupt"
                );
            }
            self.publish(context);
        } else if self.difference != 0 {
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
    pub fn on_tree_replaced(&mut self, context: &Context) {
        self.recent.clear();
        self.publish(context);
    }

    /// Lets the replica know by how much this frontend's digest differs from the leader's.
    ///
    /// A member that has closed its client connections reports no difference. It may be replacing its trees, and could
    /// serve again before this frontend has the new one.
    pub fn publish(&mut self, context: &Context) {
        let difference = if has_clients(context) {
            context.tree.borrow().digest_check().difference
        } else {
            0
        };
        let change = difference.wrapping_sub(self.difference);
        self.difference = difference;
        context.shared.digest_difference.fetch_add(change, Ordering::Relaxed);
    }
}

fn has_clients(context: &Context) -> bool {
    context.mode != Mode::Idle || context.is_suspended
}

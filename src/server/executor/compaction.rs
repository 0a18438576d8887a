//! Compacts all copies of the tree in short steps, and returns the freed memory to the operating system.
//!
//! A frontend starts a compaction from its periodic check, so an idle server has no timer for it.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use process::memory;
use runtime::blocking::ThreadPool;
use runtime::work;
use shared::Shared;
use shared::compaction::RoundChannel;
use tree::compaction::Round;
use tree::tree::Tree;

use super::turn::Roles;

/// The units of work in one step of a round.
const STEP_UNITS: u64 = 64;

/// Runs the rounds that arrive on `rounds` on this executor's tree.
pub(super) async fn serve_rounds(roles: Rc<Roles>, tree: Rc<RefCell<Tree>>, rounds: RoundChannel) {
    let is_being_sent = |value: &[u8]| roles.has_frontend() && roles.frontend().is_sending(value);
    loop {
        let mut request = rounds.next().await;
        while tree.borrow_mut().compaction_step(&mut request.body, is_being_sent) {
            work::charge(STEP_UNITS);
            runtime::yield_now().await;
        }
        // The executor that has started the compaction may have stopped.
        drop(request.reply.send(request.body));
    }
}

/// Starts a compaction if `tree` needs one, and none is running.
pub(super) fn start_if_due(tree: &Tree, shared: &Arc<Shared>) {
    if !tree.is_compaction_due() {
        return;
    }
    let Some(trees) = shared.compaction.try_begin() else {
        return;
    };

    let holes_mib = tree.hole_bytes() >> 20;
    let shared = Arc::clone(shared);
    let compaction = async move {
        let started = runtime::now();
        if compact(&trees).await.is_some() {
            tracing::info!(holes_mib, took = ?runtime::since(started), "compacted the tree's memory");
        }
        shared.compaction.end();
    };
    runtime::spawn(compaction).detach();
}

/// Runs each round on all trees. Returns `None` if the server stops meanwhile.
async fn compact(trees: &[RoundChannel]) -> Option<()> {
    let pool = ThreadPool::serial("memory");
    // Each round releases its memory, so that the next one's copies do not add to it.
    for mut round in Round::all() {
        for tree in trees {
            round = tree.request(round).await?;
        }
        let release = move || {
            // The round has the last references to the large values that several trees have shared.
            drop(round);
            memory::release();
        };
        // If no thread can be started, the allocator keeps the memory for reuse.
        drop(pool.run(release).await);
    }
    Some(())
}

//! Compacts all copies of the tree and all watches in short steps, and returns the freed memory to the operating system.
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
use tree::compaction::{Footprint, Round};
use tree::tree::Tree;

use super::turn::Roles;

/// The units of work in one step of a round.
const STEP_UNITS: u64 = 64;

/// Runs the rounds that arrive on `rounds` on this executor's tree and watches.
pub(super) async fn serve_rounds(roles: Rc<Roles>, tree: Rc<RefCell<Tree>>, rounds: RoundChannel) {
    let is_being_sent = |value: &[u8]| roles.has_frontend() && roles.frontend().is_sending(value);
    loop {
        let mut request = rounds.next().await;
        let round = &mut request.body;
        run_steps(|| tree.borrow_mut().compaction_step(round, is_being_sent)).await;
        if roles.has_frontend() {
            run_steps(|| roles.frontend().compaction_step(round)).await;
        }
        // The executor that has started the compaction may have stopped.
        drop(request.reply.send(request.body));
    }
}

/// Calls `step` until it returns false, and lets the other tasks run in between.
async fn run_steps(mut step: impl FnMut() -> bool) {
    while step() {
        work::charge(STEP_UNITS);
        runtime::yield_now().await;
    }
}

/// Starts a compaction if one is due, and none is running. `footprint` is that of one frontend's tree and watches.
pub(super) fn start_if_due(footprint: Footprint, shared: &Arc<Shared>) {
    let footprint = footprint.of_copies(shared.compaction.tree_count() as u64);
    if !footprint.is_compaction_due() {
        return;
    }
    let Some(trees) = shared.compaction.try_begin() else {
        return;
    };

    let holes_mib = footprint.hole_bytes >> 20;
    let shared = Arc::clone(shared);
    let compaction = async move {
        let started = runtime::now();
        if compact(&trees).await.is_some() {
            tracing::info!(holes_mib, took = ?runtime::since(started), "compacted the memory of znodes and watches");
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

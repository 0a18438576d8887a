//! Property tests that compare the tree with a naive model on random histories.
//!
//! They check that prep and apply agree with a map of paths at any pipelining depth, that the digest and counts match a
//! recomputation, and that snapshots and listings reflect the tree at their start despite concurrent writes.

pub(crate) mod ops;
pub(crate) mod reference;

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use proptest::collection::vec;
use proptest::prelude::*;

use crate::acl::{AclList, perms};
use crate::apply::OpResult;
use crate::fixture::{Server, create, create_as, create_data, delete};
use crate::loader::{LoadError, TreeLoader};
use crate::request::{ANY_VERSION, CreateKind, NO_TTL, mode};
use crate::snapshot::SnapshotItem;
use crate::stat::StatPersisted;
use crate::txn::Txn;
use ops::{Step, prepare, steps};
use reference::{Model, ModelTree, model_of};

/// The ACL key that needs no entry in a snapshot.
const OPEN_KEY: i64 = -1;

/// The hash seed of a loaded tree. It differs from the fixture's, because a snapshot must not depend on the seed.
const LOADER_SEED: u64 = 11;

/// Prepares and applies a step.
fn run(server: &mut Server, step: &Step) -> OpResult<'static> {
    let txn = prepare(server, step);
    server.apply(txn)
}

/// Returns the result codes of a request: one, or one per operation of a multi.
fn codes_of(result: &OpResult<'_>) -> Vec<i32> {
    match result {
        OpResult::Multi(results) => results.iter().map(OpResult::header_code).collect(),
        result => Vec::from([result.header_code()]),
    }
}

/// A snapshot in progress whose items are fed to a loader.
struct SnapshotCopy {
    loader: TreeLoader,
    expected: ModelTree,
    sessions: usize,
    zxid: ids::Zxid,
}

impl SnapshotCopy {
    fn begin(server: &mut Server) -> SnapshotCopy {
        let expected = model_of(&server.tree);
        let head = server.tree.begin_snapshot();
        assert_eq!(head.nodes, expected.len());
        assert_eq!(head.digest, server.tree.digest());

        let loader = TreeLoader::new(LOADER_SEED, server.tree.options(), head.nodes);
        SnapshotCopy {
            loader,
            expected,
            sessions: head.sessions,
            zxid: head.zxid,
        }
    }

    /// Advances the snapshot. Returns true when it is done.
    fn step(&mut self, server: &mut Server, budget: usize) -> bool {
        let loader = &mut self.loader;
        let progress = server.tree.snapshot_step(budget, |item| match item {
            SnapshotItem::Session { id, timeout_ms } => loader.session(id, timeout_ms),
            SnapshotItem::Acl { key, list } => loader.acl(key, list),
            SnapshotItem::Node {
                path,
                data,
                acl_key,
                stat,
            } => {
                let data = data.as_ref().map(|data| data.as_slice());
                loader.node(path, data, acl_key, stat).unwrap();
            }
        });

        assert!(!progress.is_corrupt);
        progress.done
    }

    /// Asserts that the loaded tree equals the one at the start of the snapshot.
    fn assert_matches_start(self) {
        let tree = self.loader.finish(self.zxid);
        tree.check();
        assert_eq!(model_of(&tree), self.expected);
        assert_eq!(tree.sessions().len(), self.sessions);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_tree_matches_the_model(steps in steps(60)) {
        let mut server = Server::new();
        let mut nodes = model_of(&server.tree);
        for step in &steps {
            let result = run(&mut server, step);
            let mut model = Model {
                nodes: &mut nodes,
                session: step.session,
                zxid: server.zxid.to_wire(),
                time: server.time,
            };
            let codes = model.step(&step.op);

            prop_assert_eq!(codes_of(&result), codes, "{:?}", step);
            prop_assert_eq!(&model_of(&server.tree), &nodes, "{:?}", step);
            server.tree.check();
        }
    }

    #[test]
    fn pipelining_changes_nothing(steps in steps(60), depths in vec(1usize..9, 60)) {
        let mut serial = Server::new();
        let mut pipelined = Server::new();
        let mut depths = depths.into_iter();
        let mut rest = &steps[..];

        while !rest.is_empty() {
            let depth = depths.next().unwrap_or(1);
            let (batch, later) = rest.split_at(depth.min(rest.len()));
            rest = later;

            let txns: Vec<Txn> = batch.iter().map(|step| prepare(&mut pipelined, step)).collect();
            for (step, txn) in batch.iter().zip(txns) {
                let serial_txn = prepare(&mut serial, step);
                prop_assert_eq!(&serial_txn, &txn);
                prop_assert_eq!(serial.apply(serial_txn), pipelined.apply(txn));
            }
            prop_assert!(pipelined.prep.overlay().is_empty());
        }

        prop_assert_eq!(model_of(&serial.tree), model_of(&pipelined.tree));
        pipelined.tree.check();
    }

    #[test]
    fn overlapping_windows_change_nothing(steps in steps(60), window in 1usize..12) {
        let mut serial = Server::new();
        let mut pipelined = Server::new();
        let mut in_flight = VecDeque::new();

        for step in &steps {
            in_flight.push_back(prepare(&mut pipelined, step));
            let serial_txn = prepare(&mut serial, step);
            prop_assert_eq!(&serial_txn, in_flight.back().unwrap());
            serial.apply(serial_txn);
            if in_flight.len() > window {
                let txn = in_flight.pop_front().unwrap();
                pipelined.apply(txn);
            }
        }

        for txn in in_flight {
            pipelined.apply(txn);
        }
        prop_assert!(pipelined.prep.overlay().is_empty());
        prop_assert_eq!(model_of(&serial.tree), model_of(&pipelined.tree));
    }

    #[test]
    fn a_snapshot_is_the_tree_at_its_start(
        before in steps(60),
        during in steps(60),
        budgets in vec(0usize..4, 60),
    ) {
        let mut server = Server::new();
        for step in &before {
            run(&mut server, step);
        }

        let mut copy = SnapshotCopy::begin(&mut server);
        let mut is_done = false;
        for (step, budget) in during.iter().zip(budgets) {
            run(&mut server, step);
            if !is_done {
                is_done = copy.step(&mut server, budget);
            }
        }

        while !is_done {
            is_done = copy.step(&mut server, 3);
        }
        copy.assert_matches_start();
        prop_assert!(!server.tree.is_snapshotting());
        server.tree.check();
    }

    #[test]
    fn a_listing_is_the_children_at_its_start(
        before in vec(0u8..40, 0..40),
        during in vec((any::<bool>(), 0u8..40, 0usize..3), 0..80),
    ) {
        let mut server = Server::new();
        server.run(&create("/p"));
        let name = |number: u8| format!("/p/{number}");
        for number in before {
            server.run(&create(&name(number)));
        }

        let mut expected: Vec<String> = server.tree.get("/p").unwrap().children().map(String::from).collect();
        let (listing, count) = server.tree.listing_begin("/p").unwrap();
        prop_assert_eq!(count, expected.len());

        let mut listed = Vec::new();
        let mut is_listing = true;
        // Each element creates or deletes one child, and then advances the listing.
        for (is_create, number, budget) in during {
            let path = name(number);
            let request = if is_create { create(&path) } else { delete(&path, ANY_VERSION) };
            server.run(&request);
            if is_listing {
                is_listing = server.tree.listing_step(listing, budget, |name| listed.push(String::from(name)));
            }
        }

        while is_listing {
            is_listing = server.tree.listing_step(listing, 2, |name| listed.push(String::from(name)));
        }

        listed.sort();
        expected.sort();
        prop_assert_eq!(listed, expected);
        server.tree.check();
    }
}

#[test]
fn loading_rejects_inconsistent_items() {
    // The announced number of nodes is untrusted, and may be far too large.
    let announced_nodes = usize::MAX >> 40;
    let new_loader = || TreeLoader::new(LOADER_SEED, crate::tree::TreeOptions::default(), announced_nodes);
    let stat = StatPersisted::default();
    assert_eq!(
        new_loader().node("/a/b", None, OPEN_KEY, stat),
        Err(LoadError::NoParent("/a/b".into()))
    );
    let unknown_key = 7;
    assert_eq!(
        new_loader().node("/a", None, unknown_key, stat),
        Err(LoadError::NoAcl(unknown_key))
    );

    for bad in ["a", "/a/", "x/"] {
        assert_eq!(
            new_loader().node(bad, None, OPEN_KEY, stat),
            Err(LoadError::BadPath(bad.into()))
        );
    }

    let mut twice = new_loader();
    twice.node("/a", None, OPEN_KEY, stat).unwrap();
    assert_eq!(
        twice.node("/a", None, OPEN_KEY, stat),
        Err(LoadError::Twice(Box::from("/a")))
    );
}

#[test]
fn the_last_list_with_a_key_applies_and_the_root_can_be_replaced() {
    let mut loader = TreeLoader::new(LOADER_SEED, crate::tree::TreeOptions::default(), 0);
    let key = 5;
    loader.acl(key, &AclList::anyone(perms::READ | perms::WRITE));
    loader.acl(key, &AclList::anyone(perms::CREATE));
    let root_stat = StatPersisted {
        cversion: 9,
        ..StatPersisted::default()
    };
    loader.node("", Some(b"root"), key, root_stat).unwrap();
    let tree = loader.finish(ids::Zxid::from_u64(77));

    assert_eq!(tree.get("/").unwrap().acl()[0].perms, perms::CREATE);
    assert_eq!(tree.last_zxid().to_u64(), 77);
    assert_eq!(tree.get("/").unwrap().stat_persisted().cversion, 9);
    tree.check();
}

#[test]
fn a_sweep_finds_expired_nodes() {
    let mut server = Server::new();
    for path in ["/used", "/busy", "/new"] {
        server.ok(&create_as(CreateKind::Container, path, mode::PERSISTENT, NO_TTL));
    }
    server.ok(&create("/used/x"));
    server.ok(&delete("/used/x", ANY_VERSION));
    server.ok(&create("/busy/x"));
    let ttl_ms = 1000;
    server.ok(&create_as(CreateKind::Ttl, "/t", mode::TTL, ttl_ms));
    server.ok(&create_as(CreateKind::Ttl, "/t/parent", mode::TTL, ttl_ms));

    // With this value of `never_used_ms`, a container that never had a child is kept.
    let keep_unused = 0;
    let sweep = |now_ms: i64, never_used_ms: i64| {
        let mut due = Vec::new();
        let mut sweep = crate::reaper::ReaperSweep::new(now_ms, never_used_ms);
        while sweep.step(&server.tree, 1, &mut due) {}
        due.sort();
        due
    };

    assert_eq!(sweep(server.time, keep_unused), ["/used"]);
    assert_eq!(
        sweep(server.time + ttl_ms, keep_unused),
        ["/used"],
        "a node expires only after its TTL has passed"
    );
    let after_ttl = server.time + ttl_ms + 1;
    assert_eq!(sweep(after_ttl, keep_unused), ["/t/parent", "/used"]);
    let never_used_ms = 500;
    assert_eq!(sweep(after_ttl, never_used_ms), ["/new", "/t/parent", "/used"]);
}

#[test]
fn quotas_are_found_and_counted_after_a_new_loader() {
    let mut server = Server::new();
    server.ok(&create_data("/a", Some(b"12345")));
    for path in [
        "/zookeeper/quota/a",
        "/zookeeper/quota/a/zookeeper_limits",
        "/zookeeper/quota/a/zookeeper_stats",
    ] {
        server.ok(&create_data(path, Some(b"count=-1,bytes=-1")));
    }

    let mut copy = SnapshotCopy::begin(&mut server);
    while !copy.step(&mut server, 100) {}

    server.tree = copy.loader.finish(copy.zxid);
    server.prep = crate::prep::Prep::new();
    server.ok(&create_data("/a/b", Some(b"1")));
    assert_eq!(server.text("/zookeeper/quota/a/zookeeper_stats"), "count=2,bytes=6");
}

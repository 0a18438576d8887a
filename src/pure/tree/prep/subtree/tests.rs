//! Tests of recursive deletes.

use alloc::collections::VecDeque;
use alloc::string::String;

use proptest::prelude::*;

use super::*;
use crate::fixture::{READ_ONLY, Server, check, create, delete, multi, set, set_acl};

/// A limit on nodes that no subtree in these tests reaches.
const AMPLE_LIMIT: u32 = 9;

fn remove(path: &str, limit: u32) -> Request<'_> {
    Request::RemoveRecursive {
        path: Some(path),
        limit,
    }
}

fn with_nodes(paths: &[&str]) -> Server {
    let mut server = Server::new();
    server.create_all(paths);
    server
}

/// The operation of a multi that has failed.
#[derive(PartialEq, Debug)]
struct Failure {
    index: usize,
    code: i32,
}

/// Runs a multi, and returns its first operation that failed.
fn first_failure(server: &mut Server, requests: &[Request<'_>]) -> Option<Failure> {
    let txn = server.prepare(&Request::Multi(requests.into()));
    server.apply(txn.clone());
    let TxnOp::Multi(ops) = txn.op else { panic!("{txn:?}") };
    ops.iter().enumerate().find_map(|(index, op)| match op {
        TxnOp::Error(code) => Some(Failure { index, code: *code }),
        _ => None,
    })
}

#[test]
fn all_subtrees_of_a_multi_share_the_limit_on_bytes() {
    let paths = ["/a", "/a/x", "/b", "/b/x"];
    let mut server = with_nodes(&paths);
    let both = [remove("/a", 2), remove("/b", 2)];
    let deletes_len: usize = paths.iter().map(|path| DELETE_BYTES + path.len()).sum();

    server.settings.request_len_max = deletes_len - 1;
    assert_eq!(
        first_failure(&mut server, &both),
        Some(Failure {
            index: 1,
            code: Code::NotEmpty.to_i32()
        })
    );

    server.settings.request_len_max = deletes_len;
    assert_eq!(first_failure(&mut server, &both), None);
}

#[test]
fn the_parent_and_every_node_must_allow_it() {
    for locked in ["/a", "/a/b", "/a/b/c"] {
        let mut server = with_nodes(&["/a", "/a/b", "/a/b/c", "/a/b/d"]);
        server.ok(&set_acl(locked, &[READ_ONLY], ANY_VERSION));
        assert_eq!(
            first_failure(&mut server, &[remove("/a/b", AMPLE_LIMIT)]),
            Some(Failure {
                index: 0,
                code: Code::NoAuth.to_i32()
            })
        );
        assert!(server.exists("/a/b/d"));
    }
}

#[test]
fn built_in_nodes_and_those_that_would_crash_zookeeper_stay() {
    let mut server = with_nodes(&["/zookeeper/f", "/zookeeper/f/zookeeper_limits"]);
    server.settings.protects_java_members = true;
    for path in ["", "/", "/zookeeper", "/zookeeper/", "/zookeeper/quota", "/zookeeper/f"] {
        assert_eq!(
            first_failure(&mut server, &[remove(path, AMPLE_LIMIT)]),
            Some(Failure {
                index: 0,
                code: Code::BadArguments.to_i32()
            }),
            "{path}"
        );
    }
}

/// Regression: each recursive delete scanned the overlay, so one multi could occupy the leader until sessions expired.
#[test]
fn many_subtrees_take_linear_work() {
    const SUBTREES: usize = 2000;
    // Each subtree has two creates, two deletes, and the check that stands for its recursive delete.
    const OPS: usize = 5 * SUBTREES;

    let paths: Vec<_> = (0..SUBTREES)
        .map(|number| (format!("/{number}"), format!("/{number}/child")))
        .collect();
    let mut requests = Vec::new();
    for (root, child) in &paths {
        requests.extend([create(root), create(child), remove(root, 2)]);
    }

    let mut server = Server::new();
    server.zxid = server.zxid.next().unwrap();

    let txn = server.prepare_slice(&Request::Multi(requests), OPS).unwrap();

    assert!(matches!(txn.op, TxnOp::Multi(ops) if ops.len() == OPS));
}

proptest! {
    /// The name `a-` sorts between `a` and its children.
    #[test]
    fn the_result_is_the_same_whenever_earlier_writes_are_applied(
        writes in proptest::collection::vec((0..5, "(/a-?){1,4}"), 0..120),
        applied_before in 0..120_usize,
        applied_per_slice in 0..30_usize,
        limit in 0..20_u32,
        fails_later in any::<bool>(),
    ) {
        let mut server = Server::new();
        let mut serial = Server::new();
        let mut pending = VecDeque::new();
        for (kind, path) in &writes as &[(i32, String)] {
            // Most writes are creates, so that the subtree grows.
            let request = match kind {
                0 => delete(path, ANY_VERSION),
                1 => set(path, "x", ANY_VERSION),
                _ => create(path),
            };
            pending.push_back(server.prepare(&request));
            serial.run(&request);
        }

        let mut apply = |server: &mut Server, count: usize| {
            for txn in pending.drain(..count.min(pending.len())) {
                server.apply(txn);
            }
        };
        apply(&mut server, applied_before);

        // The root has version 0.
        let root_version = if fails_later { 1 } else { 0 };
        let request = multi([remove("/a", limit), check("/", root_version)]);
        server.zxid = server.zxid.next().unwrap();
        let mut slices = 1;
        let txn = loop {
            match server.prepare_slice(&request, 1) {
                Some(txn) => break txn,
                None => apply(&mut server, applied_per_slice),
            }
            slices += 1;
        };

        let next = server.prepare(&set("/", "", ANY_VERSION));
        apply(&mut server, usize::MAX);
        server.apply(txn);
        server.apply(next);
        server.tree.check();

        let size = serial.tree.get("/a").map_or(0, |root| 1 + root.descendant_count());
        let deleted = if fails_later || size > limit as usize { 0 } else { size };
        assert_eq!(server.tree.node_count(), serial.tree.node_count() - deleted);
        assert_eq!(server.exists("/a"), deleted < size);
        assert!(slices > deleted, "a slice of one step deletes at most one node");
    }
}

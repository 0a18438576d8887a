//! Compares read views with copies of the tree.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use proptest::prelude::*;

use super::*;
use crate::fixture::{OPEN, READ_ONLY, Server, create, create_with, delete, set, set_acl};
use crate::request::{ANY_VERSION, Request, mode};
use crate::tree::Tree;

fn content(node: ViewedNode<'_>) -> (Stat, Option<Vec<u8>>, &AclList) {
    (node.stat, node.data.map(|data| data.as_slice().into()), node.acl)
}

fn children(tree: &Tree, path: &str) -> BTreeSet<Box<str>> {
    match tree.get(path) {
        Some(node) => node.children().map(Box::from).collect(),
        None => BTreeSet::new(),
    }
}

fn assert_same(tree: &Tree, view: ReadView, copy: &Tree, path: &str) {
    assert_eq!(
        tree.get_in(view, path).map(content),
        copy.get_in(ReadView::CURRENT, path).map(content)
    );

    let then = children(copy, path);
    let now = children(tree, path);
    assert_eq!(tree.deleted_children(view, path).collect::<BTreeSet<_>>(), &then - &now);

    if then != now
        && let Some(node) = tree.get_in(view, path)
    {
        assert!(node.unchanged.is_none(), "the children of {path} have changed");
    }
}

/// Regression: the oldest view kept every later state, whatever its prefix was.
#[test]
fn a_narrowed_view_keeps_nothing_of_other_subtrees() {
    let mut server = Server::new();
    let narrowed = server.tree.open_view();
    let other = server.tree.open_view();
    server.tree.narrow_view(narrowed, b"/a");
    server.ok(&create("/b"));
    assert!(server.tree.views_exceed(0));

    server.tree.close_view(other);
    assert!(!server.tree.views_exceed(0));
}

/// Returns a write of one of several kinds to `path`. `choice` selects its data or ACL.
fn write<'a>(kind: i32, path: &'a str, choice: usize, text: &'a str) -> Request<'a> {
    match kind {
        2 | 3 => delete(path, ANY_VERSION),
        4 => set(path, &text[..choice * 1000], ANY_VERSION),
        5 if choice.is_multiple_of(2) => set_acl(path, &[OPEN], ANY_VERSION),
        5 => set_acl(path, &[OPEN, READ_ONLY], ANY_VERSION),
        6 => create_with(path, mode::EPHEMERAL),
        7 => Request::CloseSession,
        _ => create(path),
    }
}

proptest! {
    #[test]
    fn overlapping_views_keep_their_states(
        events in proptest::collection::vec((0..10, "(/a-?){1,2}", 0..9_usize), 0..100),
    ) {
        let text = "x".repeat(9000);
        let mut server = Server::new();
        let mut views = Vec::new();

        for (kind, path, choice) in &events as &[(i32, String, usize)] {
            match kind {
                0 => {
                    let view = server.tree.open_view();
                    views.push((view, server.tree.clone()));
                }
                1 if !views.is_empty() => {
                    let (view, _) = views.remove(choice % views.len());
                    server.tree.close_view(view);
                }
                _ => _ = server.run(&write(*kind, path, *choice, &text)),
            }

            for (view, copy) in &views {
                for path in ["", "/", "/a", "/a/a", path] {
                    assert_same(&server.tree, *view, copy, path);
                }
            }
        }

        server.tree.open_view();
        for (view, _) in views {
            server.tree.close_view(view);
        }
        assert!(!server.tree.views_exceed(0));
    }
}

//! Compares read views with copies of the tree.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use proptest::prelude::*;

use super::*;
use crate::fixture::{OPEN, READ_ONLY, Server, create, create_with, delete, set, set_acl};
use crate::request::Request;

fn content(node: ViewedNode<'_>) -> (Stat, Option<Vec<u8>>, &AclList) {
    (node.stat, node.data.map(|data| data.as_slice().into()), node.acl)
}

fn children(tree: &Tree, path: &str) -> BTreeSet<Box<str>> {
    tree.get(path)
        .iter()
        .flat_map(NodeRef::children)
        .map(Box::from)
        .collect()
}

fn assert_same(tree: &Tree, view: ReadView, copy: &Tree, path: &str) {
    assert_eq!(
        tree.get_in(view, path).map(content),
        copy.get_in(ReadView::CURRENT, path).map(content)
    );
    let then = children(copy, path);
    let now = children(tree, path);
    assert_eq!(tree.deleted_children(view, path).collect::<BTreeSet<_>>(), &then - &now);
    assert!(then == now || tree.get_in(view, path).is_none_or(|node| node.unchanged.is_none()));
}

/// Regression: the oldest view kept every later state, whatever its prefix was.
#[test]
fn a_narrowed_view_keeps_nothing_of_other_subtrees() {
    let mut server = Server::new();
    let [narrowed, other] = [(); 2].map(|()| server.tree.open_view());
    server.tree.narrow_view(narrowed, b"/a");
    server.ok(&create("/b"));
    assert!(server.tree.views_exceed(0));
    server.tree.close_view(other);
    assert!(!server.tree.views_exceed(0));
}

proptest! {
    #[test]
    fn overlapping_views_keep_their_states(events in proptest::collection::vec((0..10, "(/a-?){1,2}", 0..9_usize), 0..100)) {
        let mut server = Server::new();
        let mut views = Vec::new();
        for (kind, path, choice) in &events as &[(i32, String, usize)] {
            match kind {
                0 => views.push((server.tree.open_view(), server.tree.clone())),
                1 if !views.is_empty() => server.tree.close_view(views.remove(choice % views.len()).0),
                2 | 3 => _ = server.run(&delete(path, -1)),
                4 => _ = server.run(&set(path, &"x".repeat(choice * 1000), -1)),
                5 => _ = server.run(&set_acl(path, &[OPEN, READ_ONLY][..=choice % 2], -1)),
                6 => _ = server.run(&create_with(path, 1)),
                7 => _ = server.run(&Request::CloseSession),
                _ => _ = server.run(&create(path)),
            }
            for (view, copy) in &views {
                for path in ["", "/", "/a", "/a/a", path].iter() { assert_same(&server.tree, *view, copy, path); }
            }
        }
        server.tree.open_view();
        for (view, _) in views { server.tree.close_view(view); }
        assert!(!server.tree.views_exceed(0));
    }
}

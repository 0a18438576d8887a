//! Compares read views with copies of the tree.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use proptest::prelude::*;

use super::*;
use crate::fixture::{OPEN, READ_ONLY, Server, create, create_with, delete, set, set_acl};
use crate::request::{ANY_VERSION, Request, mode};
use crate::tree::Tree;

/// What a client can read of a node.
#[derive(PartialEq, Debug)]
struct Content<'t> {
    stat: Stat,
    data: Option<Vec<u8>>,
    acl: &'t AclList,
}

fn content(node: ViewedNode<'_>) -> Content<'_> {
    Content {
        stat: node.stat,
        data: node.data.map(|data| data.as_slice().into()),
        acl: node.acl,
    }
}

/// Returns whether any saved state remains after a sweep.
fn keeps_saved_states(tree: &mut Tree) -> bool {
    let limit_bytes = 0;
    tree.views_exceed(limit_bytes)
}

fn children(tree: &Tree, path: &str) -> BTreeSet<Box<str>> {
    match tree.get(path) {
        Some(node) => node.children().map(Box::from).collect(),
        None => BTreeSet::new(),
    }
}

/// Asserts that `view` shows the node at `path` and its children as `copy` has them.
fn assert_same(tree: &Tree, view: ReadView, copy: &Tree, path: &str) {
    assert_eq!(
        tree.get_in(view, path).map(content),
        copy.get_in(ReadView::CURRENT, path).map(content)
    );

    let in_view = children(copy, path);
    let current = children(tree, path);
    assert_eq!(
        tree.deleted_children(view, path).collect::<BTreeSet<_>>(),
        &in_view - &current
    );

    if in_view != current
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
    assert!(keeps_saved_states(&mut server.tree));

    server.tree.close_view(other);
    assert!(!keeps_saved_states(&mut server.tree));
}

/// What happens next in a random history.
#[derive(Clone, Copy, Debug)]
enum Event {
    OpenView,
    CloseView,
    Write(Write),
}

#[derive(Clone, Copy, Debug)]
enum Write {
    Create,
    CreateEphemeral,
    Delete,
    SetData,
    SetAcl,
    CloseSession,
}

fn events() -> impl Strategy<Value = Event> {
    prop_oneof![
        1 => Just(Event::OpenView),
        1 => Just(Event::CloseView),
        2 => Just(Event::Write(Write::Create)),
        1 => Just(Event::Write(Write::CreateEphemeral)),
        2 => Just(Event::Write(Write::Delete)),
        1 => Just(Event::Write(Write::SetData)),
        1 => Just(Event::Write(Write::SetAcl)),
        1 => Just(Event::Write(Write::CloseSession)),
    ]
}

/// Returns the request for a write to `path`. `choice` selects its ACL, or how much of `text` is its data.
fn request<'a>(write: Write, path: &'a str, choice: usize, text: &'a str) -> Request<'a> {
    match write {
        Write::Create => create(path),
        Write::CreateEphemeral => create_with(path, mode::EPHEMERAL),
        Write::Delete => delete(path, ANY_VERSION),
        Write::SetData => set(path, &text[..choice * 1000], ANY_VERSION),
        Write::SetAcl if choice.is_multiple_of(2) => set_acl(path, &[OPEN], ANY_VERSION),
        Write::SetAcl => set_acl(path, &[OPEN, READ_ONLY], ANY_VERSION),
        Write::CloseSession => Request::CloseSession,
    }
}

proptest! {
    #[test]
    fn overlapping_views_keep_their_states(
        history in proptest::collection::vec((events(), "(/a-?){1,2}", 0..9_usize), 0..100),
    ) {
        let text = "x".repeat(9000);
        let mut server = Server::new();
        let mut views = Vec::new();

        for (event, path, choice) in &history as &[(Event, String, usize)] {
            match *event {
                Event::OpenView => {
                    let view = server.tree.open_view();
                    views.push((view, server.tree.clone()));
                }
                Event::CloseView if views.is_empty() => {}
                Event::CloseView => {
                    let (view, _) = views.remove(choice % views.len());
                    server.tree.close_view(view);
                }
                Event::Write(write) => {
                    server.run(&request(write, path, *choice, &text));
                }
            }

            for (view, copy) in &views {
                for path in ["", "/", "/a", "/a/a", path] {
                    assert_same(&server.tree, *view, copy, path);
                }
            }
        }

        // A view that is newer than all changes needs no saved state.
        server.tree.open_view();
        for (view, _) in views {
            server.tree.close_view(view);
        }
        assert!(!keeps_saved_states(&mut server.tree));
    }
}

//! Compares read views with copies of the tree.

use alloc::boxed::Box;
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

/// Returns whether any saved state remains after the garbage is collected.
fn keeps_saved_states(tree: &mut Tree) -> bool {
    while tree.has_view_garbage() {
        tree.collect_view_garbage();
    }
    tree.view_bytes() > 0
}

/// The length of a list of scopes that is stored as a filter.
const MANY_SCOPES: usize = 100;

/// Returns the scopes of all paths in a random history.
fn everything() -> Vec<Scope> {
    ["/", "/a", "/a-"].map(Scope::children).into()
}

fn children(tree: &Tree, path: &str) -> BTreeSet<Box<str>> {
    match tree.get(path) {
        Some(node) => node.children().map(Box::from).collect(),
        None => BTreeSet::new(),
    }
}

/// Asserts that `view` shows the node at `path` as `copy` has it.
fn assert_same_node(tree: &Tree, view: ReadView, copy: &Tree, path: &str) {
    assert_eq!(
        tree.get_in(view, path).map(content),
        copy.get_in(ReadView::CURRENT, path).map(content)
    );
    if children(copy, path) != children(tree, path)
        && let Some(node) = tree.get_in(view, path)
    {
        assert!(node.unchanged.is_none(), "the children of {path} have changed");
    }
}

/// Asserts that `view` shows the names below `path` as `copy` has them.
fn assert_same_names(tree: &Tree, view: ReadView, copy: &Tree, path: &str) {
    let mut names = children(tree, path);
    let mut diff = ChildDiff::new(path, view, ReadView::CURRENT);
    while let Some(change) = tree.diff_step(&mut diff) {
        match change {
            ChildChange::Created(name) => assert!(names.remove(name)),
            ChildChange::Deleted(name) => assert!(names.insert(name.into())),
            ChildChange::None => {}
        }
    }
    assert_eq!(names, children(copy, path));
}

/// What a view in a random history reads.
#[derive(Clone, Copy, Debug)]
enum Reads {
    Everything,
    Node,
    Names,
    Children,
}

/// An open view of `/a` or of everything, and a copy of the tree from the same time.
struct Viewer {
    view: ReadView,
    reads: Reads,
    copy: Tree,
}

impl Viewer {
    /// Opens a view. `choice` selects what it reads, and whether it has a filter.
    fn open(tree: &mut Tree, choice: usize) -> Viewer {
        let (reads, scopes) = match choice / 2 {
            0 => (Reads::Node, [Scope::node("/a")].into()),
            1 => (Reads::Names, [Scope::names("/a")].into()),
            2 => (Reads::Children, [Scope::children("/a")].into()),
            _ => (Reads::Everything, everything()),
        };
        let repeats = if choice.is_multiple_of(2) { 1 } else { MANY_SCOPES };
        let view = tree.open_view(&scopes.repeat(repeats));
        let copy = tree.clone();
        Viewer { view, reads, copy }
    }

    fn assert_unchanged(&self, tree: &Tree, written: &str) {
        let all = ["", "/", "/a", "/a/a", written];
        let (nodes, parents): (&[&str], &[&str]) = match self.reads {
            Reads::Everything => (&all, &all),
            Reads::Node => (&["/a"], &[]),
            Reads::Names => (&[], &["/a"]),
            Reads::Children => (&["/a/a", "/a/a-"], &["/a"]),
        };
        for path in nodes {
            assert_same_node(tree, self.view, &self.copy, path);
        }
        for path in parents {
            assert_same_names(tree, self.view, &self.copy, path);
        }
    }
}

#[test]
fn a_view_of_names_keeps_no_data() {
    let text = "x".repeat(9000);
    let mut server = Server::new();
    server.ok(&create("/a"));
    server.tree.open_view(&[Scope::names("/")]);

    server.ok(&set("/a", &text, ANY_VERSION));
    assert!(!keeps_saved_states(&mut server.tree));
    server.ok(&delete("/a", ANY_VERSION));
    assert!((1..text.len()).contains(&server.tree.view_bytes()));
}

#[test]
fn any_number_of_views_keep_only_what_they_read() {
    let mut server = Server::new();
    for _ in 0..1000 {
        server.tree.open_view(&[Scope::node("/other"); MANY_SCOPES]);
    }
    server.ok(&create("/a"));
    assert!(!keeps_saved_states(&mut server.tree));
}

#[test]
fn a_large_value_counts_once_and_only_after_the_tree_has_dropped_it() {
    let text = "x".repeat(100_000);
    let mut server = Server::new();
    server.ok(&create("/a"));
    server.ok(&set("/a", &text, ANY_VERSION));
    for number in 0..10 {
        server.tree.open_view(&[Scope::node("/a")]);
        server.ok(&create(&format!("/a/{number}")));
    }
    assert_eq!(server.tree.view_bytes() / text.len(), 0);

    server.ok(&set("/a", "", ANY_VERSION));
    assert_eq!(server.tree.view_bytes() / text.len(), 1);
}

/// Regression: the oldest view kept every later state, whatever its scope was.
#[test]
fn a_view_keeps_nothing_of_other_subtrees() {
    let mut server = Server::new();
    server.tree.open_view(&[Scope::node("/a")]);
    let other = server.tree.open_view(&everything());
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
    Collect,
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
        2 => Just(Event::OpenView),
        2 => Just(Event::Collect),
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
                Event::OpenView => views.push(Viewer::open(&mut server.tree, *choice)),
                Event::CloseView if views.is_empty() => {}
                Event::CloseView => {
                    let viewer = views.remove(choice % views.len());
                    server.tree.close_view(viewer.view);
                }
                Event::Collect => server.tree.collect_view_garbage(),
                Event::Write(write) => {
                    server.run(&request(write, path, *choice, &text));
                }
            }

            for viewer in &views {
                viewer.assert_unchanged(&server.tree, path);
            }
        }

        // A view that is newer than all changes needs no saved state.
        server.tree.open_view(&everything());
        for viewer in views {
            server.tree.close_view(viewer.view);
        }
        assert!(!keeps_saved_states(&mut server.tree));
    }
}

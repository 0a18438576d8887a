//! Tests when a compaction is due, what it frees, and that it changes nothing else.

use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

use proptest::prelude::*;

use super::{Footprint, Round};
use crate::Data;
use crate::acl::perms;
use crate::fixture::{Server, acl_entry, create_acl, create_data, delete};
use crate::model::ops::{prepare, steps};
use crate::model::reference::model_of;
use crate::request::ANY_VERSION;
use crate::tree::Tree;
use crate::txn::LARGE_DATA_BYTES;

fn path(number: usize) -> String {
    format!("/n{number:06}")
}

fn create_all(server: &mut Server, numbers: impl Iterator<Item = usize>, data_len: usize) {
    let data = vec![7; data_len];
    for number in numbers {
        server.ok(&create_data(&path(number), Some(&data)));
    }
}

fn delete_all(server: &mut Server, numbers: impl Iterator<Item = usize>) {
    for number in numbers {
        server.ok(&delete(&path(number), ANY_VERSION));
    }
}

/// Returns the addresses of the first byte of a large value, and of the byte after it.
fn addresses(tree: &Tree, number: usize) -> (usize, usize) {
    let Some(Data::Shared(value)) = tree.get(&path(number)).unwrap().data() else {
        panic!("the value is large");
    };
    let range = value.as_ptr_range();
    (range.start.addr(), range.end.addr())
}

#[test]
fn only_holes_that_stay_unused_make_a_compaction_due() {
    let mut server = Server::new();
    create_all(&mut server, 0..10_000, 2_000);
    for number in 0..10_000 {
        delete_all(&mut server, number..=number);
        create_all(&mut server, number..=number, 2_000);
    }
    assert_eq!(
        server.tree.footprint().hole_bytes,
        0,
        "each new znode has filled a hole"
    );

    // Values of another size need other pages, although the tree has grown.
    delete_all(&mut server, (0..10_000).filter(|number| number % 4 != 0));
    create_all(&mut server, 10_000..17_500, 3_000);
    assert_eq!(server.tree.footprint().hole_bytes, 7_500 * 2_048);
    assert!(server.tree.footprint().is_compaction_due());

    server.tree.compact();
    assert_eq!(server.tree.footprint().hole_bytes, 0);
    assert!(!server.tree.footprint().is_compaction_due());
}

/// Regression: large values were counted once for each copy, so more copies could keep more holes.
#[test]
fn many_copies_tolerate_no_more_holes_than_two() {
    let footprint = Footprint {
        used_bytes: 600 << 20,
        hole_bytes: 60 << 20,
    };
    assert!(!footprint.of_copies(2).is_compaction_due());
    assert!(footprint.of_copies(3).is_compaction_due());
}

#[test]
fn holes_that_appear_during_a_compaction_are_left_for_the_next() {
    let mut server = Server::new();
    create_all(&mut server, 0..3, 2_000);
    delete_all(&mut server, 0..1);
    let one_hole_bytes = server.tree.footprint().hole_bytes;

    for (number, mut round) in Round::all().enumerate() {
        if number == 1 {
            delete_all(&mut server, 1..3);
            assert_eq!(server.tree.footprint().hole_bytes, 3 * one_hole_bytes);
        }
        while server.tree.compaction_step(&mut round, |_| false) {}
    }
    assert_eq!(server.tree.footprint().hole_bytes, 2 * one_hole_bytes);
}

#[test]
fn the_slab_and_the_index_shrink_to_the_survivors() {
    let mut server = Server::new();
    create_all(&mut server, 0..100_000, 1);
    delete_all(&mut server, (0..100_000).filter(|number| number % 100 != 0));
    let before = model_of(&server.tree);

    server.tree.compact();
    server.tree.check();
    assert_eq!(model_of(&server.tree), before);
    let nodes = server.tree.store().nodes();
    assert_eq!(nodes.slab().capacity(), server.tree.node_count());
    assert!(nodes.index().capacity() < 10_000, "{}", nodes.index().capacity());

    create_all(&mut server, 100_000..120_000, 1);
    server.tree.check();
}

#[test]
fn the_acls_of_the_survivors_are_still_found() {
    let mut server = Server::new();
    let create_with_own_acl = |server: &mut Server, path: &str, number: usize| {
        let user = format!("user-{number}:hash");
        server.ok(&create_acl(path, &[acl_entry(perms::ALL, "digest", &user)]));
    };
    for number in 0..50_000 {
        create_with_own_acl(&mut server, &path(number), number);
    }
    delete_all(&mut server, (0..50_000).filter(|number| number % 100 != 0));
    let before = model_of(&server.tree);

    server.tree.compact();
    server.tree.check();
    assert_eq!(model_of(&server.tree), before);
    assert_eq!(server.tree.footprint().hole_bytes, 0);

    let acl_bytes = server.tree.store().acls().bytes();
    create_with_own_acl(&mut server, "/shares-a-list", 100);
    assert_eq!(server.tree.store().acls().bytes(), acl_bytes);
}

#[test]
fn clones_keep_sharing_their_large_values() {
    let mut server = Server::new();
    create_all(&mut server, 0..100, LARGE_DATA_BYTES);
    let original = server.tree.clone();
    let mut clone = server.tree.clone();

    for mut round in Round::all() {
        for tree in [&mut server.tree, &mut clone] {
            while tree.compaction_step(&mut round, |_| false) {}
        }
    }
    for number in 0..100 {
        assert_ne!(addresses(&server.tree, number), addresses(&original, number));
        assert_eq!(addresses(&server.tree, number), addresses(&clone, number));
    }
}

/// Regression: such values were moved too. They then counted as memory of the replies, and slow readers were closed.
#[test]
fn a_value_that_a_reply_is_sending_stays_where_it_is() {
    let mut server = Server::new();
    create_all(&mut server, 0..2, LARGE_DATA_BYTES);
    let original = server.tree.clone();
    let (sent_start, sent_end) = addresses(&original, 0);
    assert!(server.tree.lent_values().lend(sent_end));

    let is_being_sent = |value: &[u8]| value.as_ptr().addr() == sent_start;
    for mut round in Round::all() {
        while server.tree.compaction_step(&mut round, is_being_sent) {}
    }
    assert_eq!(addresses(&server.tree, 0), addresses(&original, 0));

    let (_, old_end) = addresses(&original, 1);
    let (_, new_end) = addresses(&server.tree, 1);
    let lent = server.tree.lent_values();
    assert_eq!(lent.pop_dropped(), None);
    assert!(!lent.lend(old_end));
    assert!(lent.lend(new_end));
}

#[test]
fn a_hole_that_is_filled_during_a_compaction_no_longer_counts() {
    let mut server = Server::new();
    create_all(&mut server, 0..2, 2_000);
    delete_all(&mut server, 0..2);

    for (number, mut round) in Round::all().enumerate() {
        if number == 1 {
            create_all(&mut server, 0..2, 2_000);
            assert_eq!(server.tree.footprint().hole_bytes, 0);
            delete_all(&mut server, 0..1);
        }
        while server.tree.compaction_step(&mut round, |_| false) {}
    }
    assert_eq!(
        server.tree.footprint().hole_bytes,
        128 + 2_048,
        "one slot and one block"
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn compaction_between_transactions_changes_nothing(steps in steps(60)) {
        let mut plain = Server::new();
        let mut compacted = Server::new();
        let mut rounds: Vec<Round> = Vec::new();

        for step in &steps {
            let txn = prepare(&mut plain, step);
            prop_assert_eq!(&prepare(&mut compacted, step), &txn);

            // A round runs between preparing and applying.
            if rounds.is_empty() {
                rounds.extend(Round::all());
            }
            let mut round = rounds.remove(0);
            while compacted.tree.compaction_step(&mut round, |_| false) {}

            prop_assert_eq!(compacted.apply(txn.clone()), plain.apply(txn));
            prop_assert_eq!(model_of(&compacted.tree), model_of(&plain.tree));
            compacted.tree.check();
        }
    }
}

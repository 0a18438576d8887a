//! Tests of the digest differences that the frontends report to the replica.

use super::*;
use crate::mailbox::messages::DigestDifference;

const DIFFERENCE: u64 = 7;

/// A report about the tree with which the member started.
const FIRST_REPORT: DigestDifference = DigestDifference {
    frontend: 0,
    tree_replacements: 0,
    difference: DIFFERENCE,
};

impl Harness {
    fn report_digest(&mut self, report: DigestDifference) {
        self.replica.handle(ToReplica::DigestDifference(report), self.now());
    }

    /// Returns the difference that this member would report to its leader.
    fn own_difference(&mut self) -> u64 {
        let ZabHandler { zab, db, .. } = self.zab_handler();
        zab.frontend_digests.own_check(&db.tree().borrow()).difference
    }
}

#[test]
fn a_frontends_report_is_not_held_during_a_handover() {
    let mut harness = follower();
    harness.zab_handler().run_action(Action::Pause);

    harness.report_digest(FIRST_REPORT);
    assert_eq!(harness.own_difference(), DIFFERENCE);
}

#[test]
fn one_frontend_does_not_clear_the_difference_of_another() {
    let mut harness = follower();
    harness.report_digest(FIRST_REPORT);

    harness.report_digest(DigestDifference {
        frontend: 1,
        difference: 0,
        ..FIRST_REPORT
    });
    assert_eq!(harness.own_difference(), DIFFERENCE);
}

#[test]
fn only_reports_about_the_current_tree_apply_after_a_reload() {
    let mut harness = Harness::with(THREE_MEMBERS, |_| {});
    harness.report_digest(FIRST_REPORT);

    harness.zab_handler().discard_tree();
    assert_eq!(harness.own_difference(), 0, "the tree is discarded");

    let seed = 1;
    harness
        .zab_handler()
        .replace_tree(Tree::new(seed, TreeOptions::default()));
    // A frontend identifies its tree by the number of these messages.
    assert_eq!(harness.sent_to_frontend(), ["Discard", "Replaced"]);
    let report_after = |tree_replacements| DigestDifference {
        tree_replacements,
        ..FIRST_REPORT
    };

    harness.report_digest(report_after(0));
    assert_eq!(harness.own_difference(), 0, "a late report about the first tree");
    harness.report_digest(report_after(1));
    assert_eq!(harness.own_difference(), 0, "a late report about the empty tree");
    harness.report_digest(report_after(2));
    assert_eq!(harness.own_difference(), DIFFERENCE, "a report about the new tree");
}

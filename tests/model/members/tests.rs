//! The searches of the model of the members.

use super::{Bug, CURRENT_SYNC, Data, Members, ONE_HISTORY};
use crate::search::{assert_safe, assert_violates};

/// Three voters that lose their data.
const LOSSES: Members = Members {
    first_list: 0b111,
    proposals: &[0],
    epoch_max: 2,
    log_len_max: 2,
    loses_data: true,
    recovers: false,
    bug: None,
};
/// One voter grows to three, and shrinks again.
const GROWTH: Members = Members {
    first_list: 0b001,
    proposals: &[0, 0b001, 0b111],
    loses_data: false,
    ..LOSSES
};
/// The only voter is replaced, so that successive lists share no member.
const REPLACEMENT: Members = Members {
    proposals: &[0b001, 0b010, 0b100],
    loses_data: true,
    ..GROWTH
};
/// Three voters that lose their data, of which one may be recovered.
const RECOVERY: Members = Members {
    log_len_max: 1,
    recovers: true,
    ..LOSSES
};

#[test]
fn a_recovery_keeps_one_history_for_each_ensemble_id() {
    assert_safe(RECOVERY, 153_602);
}

#[test]
fn lost_data_loses_no_committed_write() {
    assert_safe(Members { epoch_max: 3, ..LOSSES }, 296_313);
}

#[test]
fn growing_and_shrinking_keep_one_history() {
    assert_safe(
        Members {
            log_len_max: 3,
            ..GROWTH
        },
        810_335,
    );
}

#[test]
fn replacing_all_voters_keeps_one_history() {
    assert_safe(REPLACEMENT, 306_929);
}

#[test]
fn a_change_without_a_joint_quorum_is_found() {
    assert_violates(
        Members {
            bug: Some(Bug::NoJointQuorum),
            ..GROWTH
        },
        ONE_HISTORY,
    );
}

#[test]
fn trusting_a_stale_configuration_is_found() {
    assert_violates(
        Members {
            bug: Some(Bug::TrustsConfiguration),
            ..GROWTH
        },
        ONE_HISTORY,
    );
}

#[test]
fn a_list_that_is_not_stored_is_found() {
    assert_violates(
        Members {
            bug: Some(Bug::ListNotStored),
            ..GROWTH
        },
        ONE_HISTORY,
    );
}

#[test]
fn counting_the_promise_of_a_damaged_member_is_found() {
    assert_violates(
        Members {
            bug: Some(Bug::PromiseCounts(Data::Damaged)),
            ..LOSSES
        },
        ONE_HISTORY,
    );
}

#[test]
fn counting_the_promise_of_a_wiped_member_is_found() {
    assert_violates(
        Members {
            bug: Some(Bug::PromiseCounts(Data::Wiped)),
            ..LOSSES
        },
        ONE_HISTORY,
    );
}

#[test]
fn an_unconfirmed_sync_is_found() {
    assert_violates(
        Members {
            bug: Some(Bug::UnconfirmedSync),
            ..LOSSES
        },
        CURRENT_SYNC,
    );
}

#[test]
fn a_recovery_that_keeps_the_id_is_found() {
    assert_violates(
        Members {
            bug: Some(Bug::RecoveryKeepsId),
            ..RECOVERY
        },
        ONE_HISTORY,
    );
}

#[test]
fn a_seed_that_outlasts_the_first_term_is_found() {
    assert_violates(
        Members {
            bug: Some(Bug::SeedNeverEnds),
            ..RECOVERY
        },
        ONE_HISTORY,
    );
}

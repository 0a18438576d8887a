//! The searches of the model of the members.

use super::lists::ORDINARY_WRITE;
use super::{Bug, CURRENT_SYNC, Data, Members, ONE_HISTORY};
use crate::search::{assert_safe, assert_violates};

/// Three voters that lose their data.
const LOSSES: Members = Members {
    first_list: 0b111,
    proposals: &[ORDINARY_WRITE],
    epoch_max: 2,
    log_len_max: 2,
    loses_data: true,
    recovers: false,
    bug: None,
};
/// One voter grows to three, and shrinks again.
const GROWTH: Members = Members {
    first_list: 0b001,
    proposals: &[ORDINARY_WRITE, 0b001, 0b111],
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
    let model = Members {
        log_len_max: 3,
        ..GROWTH
    };
    assert_safe(model, 810_335);
}

#[test]
fn replacing_all_voters_keeps_one_history() {
    assert_safe(REPLACEMENT, 306_929);
}

#[test]
fn a_change_without_a_joint_quorum_is_found() {
    let model = Members {
        bug: Some(Bug::NoJointQuorum),
        ..GROWTH
    };
    assert_violates(model, ONE_HISTORY);
}

#[test]
fn trusting_a_stale_configuration_is_found() {
    let model = Members {
        bug: Some(Bug::TrustsConfiguration),
        ..GROWTH
    };
    assert_violates(model, ONE_HISTORY);
}

#[test]
fn a_list_that_is_not_stored_is_found() {
    let model = Members {
        bug: Some(Bug::ListNotStored),
        ..GROWTH
    };
    assert_violates(model, ONE_HISTORY);
}

#[test]
fn counting_the_promise_of_a_damaged_member_is_found() {
    let model = Members {
        bug: Some(Bug::PromiseCounts(Data::Damaged)),
        ..LOSSES
    };
    assert_violates(model, ONE_HISTORY);
}

#[test]
fn counting_the_promise_of_a_wiped_member_is_found() {
    let model = Members {
        bug: Some(Bug::PromiseCounts(Data::Wiped)),
        ..LOSSES
    };
    assert_violates(model, ONE_HISTORY);
}

#[test]
fn an_unconfirmed_sync_is_found() {
    let model = Members {
        bug: Some(Bug::UnconfirmedSync),
        ..LOSSES
    };
    assert_violates(model, CURRENT_SYNC);
}

#[test]
fn a_recovery_that_keeps_the_id_is_found() {
    let model = Members {
        bug: Some(Bug::RecoveryKeepsId),
        ..RECOVERY
    };
    assert_violates(model, ONE_HISTORY);
}

#[test]
fn a_seed_that_outlasts_the_first_term_is_found() {
    let model = Members {
        bug: Some(Bug::SeedNeverEnds),
        ..RECOVERY
    };
    assert_violates(model, ONE_HISTORY);
}

//! The searches of the model of the members.

use super::lists::ORDINARY_WRITE;
use super::{Bug, CURRENT_SYNC, Limit, Members, ONE_HISTORY, ONE_NEW_ENSEMBLE, Restores};
use crate::search::{assert_safe, assert_violates};

/// Three voters that lose their data.
const LOSSES: Members = Members {
    first_list: 0b111,
    proposals: &[ORDINARY_WRITE],
    epoch_max: 2,
    log_len_max: 2,
    loses_data: true,
    recovers: false,
    restores: Restores::Never,
    copied: 0,
    moves_files: false,
    exceeded: None,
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
/// Three voters that are restored one by one, from a backup of epoch 1.
const RESTORE: Members = Members {
    epoch_max: 3,
    loses_data: false,
    restores: Restores::Once,
    ..LOSSES
};
/// Three restored voters, of which one is restored a second time.
const SECOND_RESTORE: Members = Members {
    restores: Restores::Again,
    ..RESTORE
};
/// Three voters, one of which may get an older copy of its files.
const OLDER_COPY: Members = Members {
    log_len_max: 1,
    loses_data: false,
    copied: 0b001,
    ..LOSSES
};
/// The same, while any of them may lose its data.
const OLDER_COPY_AND_LOSSES: Members = Members {
    loses_data: true,
    ..OLDER_COPY
};
/// Three voters, two of which may get an older copy of their files.
const OLDER_COPIES: Members = Members {
    copied: 0b011,
    ..OLDER_COPY
};

#[test]
fn a_restore_starts_one_ensemble() {
    assert_safe(RESTORE, 312_319);
}

#[test]
fn a_second_restore_keeps_one_history_for_each_ensemble_id() {
    assert_safe(SECOND_RESTORE, 71_634);
}

#[test]
fn an_older_copy_loses_no_committed_write() {
    assert_safe(OLDER_COPY_AND_LOSSES, 153_447);
}

#[test]
fn two_older_copies_lose_no_write_that_a_member_keeps() {
    assert_safe(OLDER_COPIES, 555_397);
}

#[test]
fn members_that_move_to_new_disks_lose_no_committed_write() {
    let model = Members {
        copied: 0,
        moves_files: true,
        ..OLDER_COPY
    };
    assert_safe(model, 27_483);
}

#[test]
fn a_recovery_keeps_one_history_for_each_ensemble_id() {
    assert_safe(RECOVERY, 390_057);
}

#[test]
fn lost_data_loses_no_committed_write() {
    assert_safe(Members { epoch_max: 3, ..LOSSES }, 269_750);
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
    assert_safe(REPLACEMENT, 198_443);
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
        bug: Some(Bug::DamagedCounts),
        ..LOSSES
    };
    assert_violates(model, ONE_HISTORY);
}

#[test]
fn counting_the_promise_of_a_wiped_member_is_found() {
    let model = Members {
        bug: Some(Bug::WipedCounts),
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

#[test]
fn a_restored_member_that_forgets_its_promise_is_found() {
    let model = Members {
        bug: Some(Bug::SeedForgetsPromise),
        ..RESTORE
    };
    assert_violates(model, ONE_NEW_ENSEMBLE);
}

#[test]
fn a_restore_that_keeps_the_id_is_found() {
    let model = Members {
        bug: Some(Bug::RestoreKeepsId),
        ..RESTORE
    };
    assert_violates(model, CURRENT_SYNC);
}

#[test]
fn one_id_for_two_restores_is_found() {
    let model = Members {
        bug: Some(Bug::RestoresShareId),
        ..SECOND_RESTORE
    };
    assert_violates(model, CURRENT_SYNC);
}

#[test]
fn counting_a_restored_member_under_a_decided_id_is_found() {
    let model = Members {
        bug: Some(Bug::SeedAlwaysCounts),
        ..SECOND_RESTORE
    };
    assert_violates(model, CURRENT_SYNC);
}

#[test]
fn counting_a_copy_without_all_voters_is_found() {
    let model = Members {
        bug: Some(Bug::CopyCounts),
        ..OLDER_COPY
    };
    assert_violates(model, CURRENT_SYNC);
}

#[test]
fn counting_a_copy_beside_an_empty_voter_is_found() {
    let model = Members {
        bug: Some(Bug::EmptyDoesNotOppose),
        ..OLDER_COPY_AND_LOSSES
    };
    assert_violates(model, CURRENT_SYNC);
}

#[test]
fn a_copy_that_counts_after_a_promise_is_found() {
    let model = Members {
        bug: Some(Bug::PromiseEndsCopy),
        ..OLDER_COPY
    };
    assert_violates(model, CURRENT_SYNC);
}

#[test]
fn a_copy_that_joins_a_deposed_leader_is_found() {
    let model = Members {
        bug: Some(Bug::JoinsWithoutQuorum),
        ..OLDER_COPY
    };
    assert_violates(model, CURRENT_SYNC);
}

#[test]
fn copies_elect_a_leader_without_a_write_that_no_member_keeps() {
    let model = Members {
        exceeded: Some(Limit::OneMemberKeepsEachWrite),
        ..OLDER_COPIES
    };
    assert_violates(model, CURRENT_SYNC);
}

#[test]
fn a_second_restore_under_a_tentative_id_loses_a_write() {
    let model = Members {
        exceeded: Some(Limit::IdIsDecidedBeforeSecondRestore),
        ..SECOND_RESTORE
    };
    assert_violates(model, CURRENT_SYNC);
}

#[test]
fn two_restores_with_the_same_epochs_mix_their_histories() {
    let model = Members {
        exceeded: Some(Limit::ClockAdvances),
        ..SECOND_RESTORE
    };
    assert_violates(model, ONE_HISTORY);
}

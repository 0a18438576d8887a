//! The searches of the model of becoming a follower.

use super::{ACK_IS_DURABLE, Bug, Follower, LOG_IS_PREFIX, PROMISE_IS_KEPT, VOTE_HAS_HISTORY};
use crate::search::{assert_safe, assert_violates};

#[test]
fn a_crash_after_any_write_is_safe() {
    assert_safe(Follower { bug: None }, 164_513);
}

#[test]
fn saving_the_epoch_before_the_log_is_found() {
    let model = Follower {
        bug: Some(Bug::EpochBeforeLog),
    };
    assert_violates(model, VOTE_HAS_HISTORY);
}

#[test]
fn adopting_a_snapshot_before_newleader_is_found() {
    let model = Follower {
        bug: Some(Bug::SnapshotBeforeNewLeader),
    };
    assert_violates(model, VOTE_HAS_HISTORY);
}

#[test]
fn saving_the_epoch_before_the_snapshot_is_found() {
    let model = Follower {
        bug: Some(Bug::EpochBeforeSnapshot),
    };
    assert_violates(model, VOTE_HAS_HISTORY);
}

#[test]
fn acknowledging_an_unsaved_epoch_is_found() {
    let model = Follower {
        bug: Some(Bug::AckBeforeEpoch),
    };
    assert_violates(model, ACK_IS_DURABLE);
}

#[test]
fn sending_an_unsaved_promise_is_found() {
    let model = Follower {
        bug: Some(Bug::AckEpochBeforePromise),
    };
    assert_violates(model, PROMISE_IS_KEPT);
}

#[test]
fn following_an_older_epoch_is_found() {
    let model = Follower {
        bug: Some(Bug::FollowsOlderEpoch),
    };
    assert_violates(model, PROMISE_IS_KEPT);
}

#[test]
fn a_skipped_truncation_is_found() {
    let model = Follower {
        bug: Some(Bug::NoTruncation),
    };
    assert_violates(model, LOG_IS_PREFIX);
}

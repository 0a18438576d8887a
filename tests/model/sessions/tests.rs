//! The searches of the model of a session.

use super::{AT_MOST_ONCE, Bug, IN_ORDER, NOT_AFTER_RESUME, OWN_REPLY, Sessions};
use crate::search::{assert_safe, assert_violates};

/// The client reconnects once, while its proxy moves the session once. All leaders run Ringkeeper.
const RACE: Sessions = Sessions {
    writes: &[2, 1],
    moves_max: 1,
    elections_max: 1,
    breaks_max: 0,
    has_zookeeper: false,
    bug: None,
};
/// The same, while a link breaks instead of the leader.
const RACE_WITH_BREAK: Sessions = Sessions {
    elections_max: 0,
    breaks_max: 1,
    ..RACE
};
/// The client reconnects once, while two links break and the leader is replaced.
const BREAKS: Sessions = Sessions {
    moves_max: 0,
    breaks_max: 2,
    ..RACE
};
/// The client reconnects twice, without a proxy.
const RECONNECTS: Sessions = Sessions {
    writes: &[1, 1, 1],
    moves_max: 0,
    ..RACE
};
/// The client reconnects twice, and either of two leaders may run ZooKeeper.
const ZOOKEEPER_RECONNECTS: Sessions = Sessions {
    has_zookeeper: true,
    ..RECONNECTS
};
/// The client gives up on two handshakes.
const HANDSHAKES: Sessions = Sessions {
    writes: &[0, 0, 1, 1],
    ..ZOOKEEPER_RECONNECTS
};
/// The client reconnects once, and any of three leaders may run ZooKeeper.
const MIXED_RECONNECT: Sessions = Sessions {
    writes: &[2, 1],
    elections_max: 2,
    has_zookeeper: true,
    ..RECONNECTS
};
/// The proxy moves the session twice, and either of two leaders may run ZooKeeper.
const MIXED_MOVES: Sessions = Sessions {
    writes: &[2],
    moves_max: 2,
    elections_max: 1,
    ..MIXED_RECONNECT
};

#[test]
fn a_move_that_races_with_a_reconnect_is_safe() {
    assert_safe(RACE, 399_835);
}

#[test]
fn that_race_is_safe_if_a_link_breaks() {
    assert_safe(RACE_WITH_BREAK, 719_062);
}

#[test]
fn broken_links_around_an_election_are_safe() {
    assert_safe(BREAKS, 63_499);
}

#[test]
fn repeating_a_write_without_a_barrier_is_found() {
    let model = Sessions {
        bug: Some(Bug::NoBarrier),
        ..BREAKS
    };
    assert_violates(model, AT_MOST_ONCE);
}

#[test]
fn skipping_an_epoch_is_safe_among_ringkeeper_leaders() {
    let model = Sessions {
        writes: &[2, 1],
        elections_max: 3,
        ..RECONNECTS
    };
    assert_safe(model, 18_595);
}

#[test]
fn two_reconnects_are_safe() {
    assert_safe(RECONNECTS, 37_485);
}

#[test]
fn two_reconnects_are_safe_under_any_leaders() {
    assert_safe(ZOOKEEPER_RECONNECTS, 65_104);
}

#[test]
fn three_reconnects_are_safe_under_any_leaders() {
    assert_safe(HANDSHAKES, 288_341);
}

#[test]
fn one_reconnect_is_safe_under_any_leaders() {
    assert_safe(MIXED_RECONNECT, 22_202);
}

#[test]
fn two_moves_are_safe_under_any_leaders() {
    assert_safe(MIXED_MOVES, 784_584);
}

/// Confirms the limitation that docs/reference/proxy.md describes. A ZooKeeper leader refuses no move, so a proxy can
/// take a session back after its client has resumed it elsewhere.
#[test]
fn a_zookeeper_leader_lets_a_proxy_take_a_session_back() {
    let model = Sessions {
        has_zookeeper: true,
        elections_max: 0,
        ..RACE
    };
    assert_violates(model, NOT_AFTER_RESUME);
}

#[test]
fn a_move_that_overtakes_a_discarded_write_is_found() {
    let model = Sessions {
        bug: Some(Bug::ForgetsDiscards),
        ..MIXED_MOVES
    };
    assert_violates(model, IN_ORDER);
}

#[test]
fn a_reconnect_that_overtakes_a_write_is_found() {
    let model = Sessions {
        bug: Some(Bug::ResumeOvertakes),
        ..ZOOKEEPER_RECONNECTS
    };
    assert_violates(model, IN_ORDER);
}

#[test]
fn a_move_that_is_accepted_too_late_is_found() {
    let model = Sessions {
        bug: Some(Bug::AcceptsLateMove),
        ..RACE
    };
    assert_violates(model, NOT_AFTER_RESUME);
}

#[test]
fn a_write_from_a_former_owner_is_found() {
    let model = Sessions {
        bug: Some(Bug::NoOwnerCheck),
        ..RACE
    };
    assert_violates(model, NOT_AFTER_RESUME);
}

#[test]
fn a_missing_fence_is_found() {
    let model = Sessions {
        bug: Some(Bug::NoFence),
        ..RECONNECTS
    };
    assert_violates(model, NOT_AFTER_RESUME);
}

#[test]
fn a_reply_before_its_fence_is_found() {
    let model = Sessions {
        bug: Some(Bug::ReplyBeforeFence),
        ..RECONNECTS
    };
    assert_violates(model, NOT_AFTER_RESUME);
}

#[test]
fn a_move_after_a_reconnect_is_found() {
    let model = Sessions {
        bug: Some(Bug::MoveNotRefused),
        ..RACE
    };
    assert_violates(model, NOT_AFTER_RESUME);
}

#[test]
fn a_move_without_a_sync_is_found() {
    let model = Sessions {
        bug: Some(Bug::MoveWithoutSync),
        ..RACE
    };
    assert_violates(model, AT_MOST_ONCE);
}

#[test]
fn a_move_that_overtakes_a_write_is_found() {
    let model = Sessions {
        bug: Some(Bug::MoveOvertakes),
        writes: &[1],
        ..MIXED_MOVES
    };
    assert_violates(model, AT_MOST_ONCE);
}

#[test]
fn reading_a_replaced_connection_is_found() {
    let model = Sessions {
        bug: Some(Bug::OldConnectionStaysOpen),
        ..RECONNECTS
    };
    assert_violates(model, IN_ORDER);
}

#[test]
fn repeating_an_answered_write_is_found() {
    let model = Sessions {
        bug: Some(Bug::RepeatsAnsweredWrites),
        ..RACE
    };
    assert_violates(model, AT_MOST_ONCE);
}

#[test]
fn a_connection_that_outlives_a_zookeeper_leader_is_found() {
    let model = Sessions {
        bug: Some(Bug::OutlivesZooKeeperLeader),
        ..MIXED_RECONNECT
    };
    assert_violates(model, NOT_AFTER_RESUME);
}

#[test]
fn a_connection_that_skips_an_epoch_is_found() {
    let model = Sessions {
        bug: Some(Bug::SkipsEpoch),
        ..MIXED_RECONNECT
    };
    assert_violates(model, NOT_AFTER_RESUME);
}

#[test]
fn a_connection_that_opens_before_the_last_revalidation_is_found() {
    let model = Sessions {
        bug: Some(Bug::AttachesEarly),
        elections_max: 0,
        ..HANDSHAKES
    };
    assert_violates(model, NOT_AFTER_RESUME);
}

#[test]
fn a_connection_that_opens_before_earlier_writes_commit_is_found() {
    let model = Sessions {
        bug: Some(Bug::OpensWithoutSync),
        ..MIXED_RECONNECT
    };
    assert_violates(model, OWN_REPLY);
}

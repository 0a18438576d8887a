//! Tests of an elected leader that is waiting for a quorum.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;

use ids::Zxid;

use super::*;
use crate::config::EnsembleConfig;
use crate::electorate::Electorate;
use crate::history::History;
use crate::leader::{Leader, ProgressSource};
use crate::message::Packet;
use crate::outbox::Epochs;
use crate::settings::ZabLimits;

const EPOCH_TIMEOUT_MS: i64 = 500;
/// The default of `init_ms`.
const INIT_MS: i64 = 20_000;
const OBSERVER: u8 = 6;

/// Returns the leader of five voters and one observer, elected at time 0, with its history.
fn elected(epochs: Epochs) -> (Leader, History) {
    let voters: String = (1..=5).map(|sid| format!("server.{sid}=h{sid}:1:2\n")).collect();
    let members = voters + "server.6=h6:1:2:observer\nversion=0";
    let config = Arc::new(EnsembleConfig::parse(&members).unwrap());
    let history = History::new(Zxid::ZERO);
    let limits = ZabLimits {
        epoch_timeout_ms: EPOCH_TIMEOUT_MS,
        ..ZabLimits::default()
    };
    let electorate = Electorate::new(config, None);
    let now = Millis::new(0);
    let leader = Leader::new(
        Sid::new(5),
        limits,
        electorate,
        epochs,
        &history,
        now,
        &mut Outbox::new(),
    );
    (leader, history)
}

/// Returns a leader that has sent its epoch to the voters 1 and 2, at time 0.
fn awaiting_promises(epochs: Epochs) -> (Leader, History) {
    let (mut leader, mut history) = elected(epochs);
    for voter in [1, 2] {
        connect(&mut leader, &mut history, voter, Epoch::default());
    }
    leader.on_saved(&mut history, Millis::new(0), &mut Outbox::new());
    (leader, history)
}

/// Delivers the hello of a voter or the observer on a new link.
fn connect(leader: &mut Leader, history: &mut History, voter: u8, accepted_epoch: Epoch) {
    let hello = Hello {
        sid: Sid::new(voter.into()),
        is_observer: voter == OBSERVER,
        accepted_epoch,
        config_version: 0,
        is_ringkeeper: true,
        commits_early: false,
        origin: None,
    };
    leader.on_closed(LinkId(voter.into()), Millis::new(0));
    deliver(leader, history, voter, Packet::Hello(hello));
}

/// Delivers the first promise of a voter whose log ends at `last`.
fn promise(leader: &mut Leader, history: &mut History, voter: u8, last: Zxid) {
    let current_epoch = Some(Epoch::default());
    deliver(leader, history, voter, Packet::AckEpoch { last, current_epoch });
}

fn deliver(leader: &mut Leader, history: &mut History, voter: u8, packet: Packet) {
    leader.on_packet(
        history,
        LinkId(voter.into()),
        packet,
        Millis::new(0),
        &mut Outbox::new(),
    );
}

/// Returns whether the leader is still waiting at `at_ms`.
fn waits(leader: &mut Leader, history: &History, at_ms: i64) -> bool {
    leader.on_tick(history, Millis::new(at_ms), &mut Outbox::new());
    leader.resigned().is_none()
}

#[test]
fn a_leader_whose_voter_looks_for_another_gives_up_soon() {
    let (mut leader, history) = elected(Epochs::default());
    leader.on_looking(Sid::new(1));
    assert!(waits(&mut leader, &history, EPOCH_TIMEOUT_MS - 1));
    assert!(!waits(&mut leader, &history, EPOCH_TIMEOUT_MS));
}

#[test]
fn without_a_looking_voter_the_leader_waits_for_init_limit() {
    let (mut leader, mut history) = elected(Epochs::default());
    let observer = Sid::new(OBSERVER.into());
    let stranger = Sid::new(77);
    leader.on_looking(observer);
    leader.on_looking(stranger);
    assert!(waits(&mut leader, &history, EPOCH_TIMEOUT_MS), "only voters matter");

    leader.on_looking(Sid::new(1));
    connect(&mut leader, &mut history, 1, Epoch::default());
    assert!(waits(&mut leader, &history, INIT_MS - 1), "the voter has connected");
    assert!(!waits(&mut leader, &history, INIT_MS));
}

/// Regression: the leader waited for `initLimit`.
#[test]
fn a_leader_resigns_at_once_if_a_majority_is_ahead() {
    let (mut leader, mut history) = awaiting_promises(Epochs::default());
    connect(&mut leader, &mut history, 3, Epoch::default());
    for voter in [1, 2, 3] {
        assert!(waits(&mut leader, &history, 0));
        promise(&mut leader, &mut history, voter, Zxid::new(Epoch::default(), 1));
    }
    assert!(!waits(&mut leader, &history, 0));
}

/// Regression: the leader waited for `initLimit`.
#[test]
fn a_leader_resigns_soon_if_no_voter_replaces_a_lost_promise() {
    let (mut leader, mut history) = awaiting_promises(Epochs::default());
    let epoch = leader.epoch();
    promise(&mut leader, &mut history, 1, Zxid::ZERO);
    connect(&mut leader, &mut history, 2, epoch);

    let wait_ms = 4 * ZabLimits::default().suspect_ms;
    assert!(waits(&mut leader, &history, wait_ms - 1));
    assert!(!waits(&mut leader, &history, wait_ms));
}

#[test]
fn the_first_leader_after_a_restore_waits_for_the_members_that_have_not_started() {
    let restored = Epochs::restored(Zxid::ZERO, 0, Epoch::default());
    let (mut leader, mut history) = awaiting_promises(restored);
    let epoch = leader.epoch();
    connect(&mut leader, &mut history, 2, epoch);
    assert!(waits(&mut leader, &history, INIT_MS - 1));
}

#[test]
fn a_leader_waits_for_the_disk_of_a_voter_that_can_replace_a_lost_promise() {
    let (mut leader, mut history) = awaiting_promises(Epochs::default());
    let epoch = leader.epoch();
    promise(&mut leader, &mut history, 1, Zxid::ZERO);
    connect(&mut leader, &mut history, 2, epoch);
    connect(&mut leader, &mut history, 3, Epoch::default());
    assert!(waits(&mut leader, &history, INIT_MS - 1));
}

/// Returns the second in which a new leader gives up, if the transfer to `advancing` stalls after 50 s. The learners in
/// `forked` are sent a snapshot.
fn resigns_at_s(forked: &[u8], advancing: u8) -> Option<i64> {
    let (mut leader, mut history) = awaiting_promises(Epochs::default());
    connect(&mut leader, &mut history, OBSERVER, Epoch::default());
    for learner in forked {
        leader.on_forked(LinkId((*learner).into()));
    }
    for learner in [1, 2, OBSERVER] {
        promise(&mut leader, &mut history, learner, Zxid::ZERO);
    }
    leader.on_saved(&mut history, Millis::new(0), &mut Outbox::new());

    (0..100).find(|second| {
        let at_ms = second * 1000;
        if *second <= 50 {
            leader.on_progress(LinkId(advancing.into()), ProgressSource::Link, Millis::new(at_ms));
        }
        !waits(&mut leader, &history, at_ms)
    })
}

#[test]
fn a_new_leader_resigns_init_limit_after_the_last_progress_that_helps_a_voter() {
    assert_eq!(resigns_at_s(&[OBSERVER], 1), Some(70));
    assert_eq!(resigns_at_s(&[1, OBSERVER], OBSERVER), Some(70));
    assert_eq!(resigns_at_s(&[OBSERVER], OBSERVER), Some(20));
}

//! Tests of an elected leader that is waiting for a quorum.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;

use ids::{Epoch, Zxid};

use super::*;
use crate::config::EnsembleConfig;
use crate::electorate::Electorate;
use crate::history::History;
use crate::message::{Hello, LinkId, Packet};
use crate::outbox::{Epochs, Outbox};
use crate::settings::ZabLimits;

const EPOCH_TIMEOUT_MS: i64 = 500;
/// The default of `init_ms`.
const INIT_MS: i64 = 20_000;

/// Returns the leader of five voters and one observer, elected at time 0, with its history.
fn elected() -> (Leader, History) {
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
        Epochs::default(),
        &history,
        now,
        &mut Outbox::new(),
    );
    (leader, history)
}

/// Returns whether the leader is still waiting at `at_ms`.
fn waits(leader: &mut Leader, history: &History, at_ms: i64) -> bool {
    leader.on_tick(history, Millis::new(at_ms), &mut Outbox::new());
    leader.resigned().is_none()
}

#[test]
fn a_leader_whose_voter_looks_for_another_gives_up_soon() {
    let (mut leader, history) = elected();
    leader.on_looking(Sid::new(1));
    assert!(waits(&mut leader, &history, EPOCH_TIMEOUT_MS - 1));
    assert!(!waits(&mut leader, &history, EPOCH_TIMEOUT_MS));
}

#[test]
fn without_a_looking_voter_the_leader_waits_for_init_limit() {
    let (mut leader, mut history) = elected();
    let observer = Sid::new(6);
    let stranger = Sid::new(77);
    leader.on_looking(observer);
    leader.on_looking(stranger);
    assert!(waits(&mut leader, &history, EPOCH_TIMEOUT_MS), "only voters matter");

    leader.on_looking(Sid::new(1));
    let hello = Hello {
        sid: Sid::new(1),
        is_observer: false,
        accepted_epoch: Epoch::default(),
        config_version: 0,
        is_ringkeeper: true,
        commits_early: false,
        origin: None,
    };
    leader.on_packet(
        &mut history,
        LinkId(1),
        Packet::Hello(hello),
        Millis::new(600),
        &mut Outbox::new(),
    );
    assert!(waits(&mut leader, &history, INIT_MS - 1), "the voter has connected");
    assert!(!waits(&mut leader, &history, INIT_MS));
}

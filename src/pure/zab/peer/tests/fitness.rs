//! Tests of what a leader does while it is unfit to lead.

use super::*;
use crate::leader::{Priority, StepAside};

const FIT: Priority = Priority::DEFAULT;
const DRAINING: Priority = Priority::DRAINING;
const NO_SPACE: Priority = Priority::NO_SPACE;

/// Returns three members whose followers have answered a ping. Member 3 leads.
fn settled() -> World {
    let mut world = started(3);
    world.propose(1);
    world.run(100);
    world
}

/// Makes member 3 report `own`, and returns what it then plans to do.
fn plan(world: &mut World, own: Priority) -> Option<StepAside> {
    let mut plan = None;
    world.act(3, |peer, now, _| {
        peer.on_own_priority(own, now);
        plan = peer.plan_step_aside(0, now);
    });
    plan
}

#[test]
fn an_unfit_leader_hands_over_only_to_a_fitter_voter_whose_quorum_has_space() {
    for (own, followers, successor) in [
        (FIT, [FIT, FIT], None),
        (DRAINING, [FIT, FIT], Some(2)),
        (DRAINING, [FIT, DRAINING], Some(1)),
        (DRAINING, [FIT, NO_SPACE], Some(1)),
        (DRAINING, [DRAINING, DRAINING], None),
        (NO_SPACE, [FIT, DRAINING], Some(1)),
        (NO_SPACE, [DRAINING, DRAINING], Some(2)),
        (NO_SPACE, [FIT, NO_SPACE], None),
    ] {
        let mut world = settled();
        for (sid, priority) in (1..).zip(followers) {
            world.report_priority(sid, priority.to_i32());
        }
        let expected = successor.map(Sid::new).map(StepAside::HandOver);
        assert_eq!(plan(&mut world, own), expected, "{own:?}, {followers:?}");
    }
}

#[test]
fn a_leader_without_space_does_not_count_on_a_silent_voter() {
    let mut world = settled();
    world.down.insert(2);
    world.run(1000);
    assert_eq!(plan(&mut world, NO_SPACE), None);
    assert_eq!(plan(&mut world, DRAINING), Some(StepAside::HandOver(Sid::new(1))));
}

#[test]
fn an_unfit_leader_resigns_and_yields_if_the_next_quorum_needs_zookeeper() {
    let mut world = started(3);
    world.kill(2);
    world.posing_as_zookeeper.insert(2);
    world.restart(2);
    world.run(3000);
    assert_eq!(plan(&mut world, NO_SPACE), Some(StepAside::Resign));

    world.act(3, |peer, now, out| peer.step_aside(StepAside::Resign, now, out));
    world.run(900);
    assert_eq!(world.leader(), 2, "member 3 has the highest id, but must not win");
}

/// Reports for `ms` that the log of member 3 is blocked.
fn block_log(world: &mut World, ms: i64) {
    for _ in 0..ms / 100 {
        world.act(3, Peer::on_log_blocked);
        world.run(100);
    }
}

/// Regression: only an unfinished sync ended the term, so a leader that got no next segment held all writes forever.
#[test]
fn a_leader_whose_log_stays_blocked_with_everything_synced_resigns_and_yields() {
    let sync_ms = ZabLimits::default().sync_ms;
    let mut world = settled();
    block_log(&mut world, sync_ms - 500);
    world.act(3, |peer, _, _| peer.on_log_unblocked());
    block_log(&mut world, sync_ms - 500);
    assert_eq!(world.leader(), 3);

    block_log(&mut world, 1500);
    assert_eq!(world.leader(), 2, "member 3 has the highest id, but must not win");
}

#[test]
fn a_leader_whose_log_is_blocked_stays_if_the_others_cannot_replace_it() {
    let mut world = settled();
    world.report_priority(1, NO_SPACE.to_i32());
    block_log(&mut world, 2 * ZabLimits::default().sync_ms);
    assert_eq!(world.leader(), 3);
}

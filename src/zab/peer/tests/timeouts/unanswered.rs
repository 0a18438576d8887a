//! Tests of how long a learner waits for a leader whose quorum port does not answer.

use super::*;

/// Makes member 1 join the leader 3, and returns how long it dials. Member 2 reports that it is looking at `looks_at`.
fn dial_ms(world: &mut World, is_ringkeeper: bool, looks_at: &[i64]) -> i64 {
    let vote = |state| Notification {
        state,
        is_ringkeeper,
        ..world.said[&(3, 1)].clone()
    };
    let peer = &mut world.nodes.get_mut(&1).unwrap().peer;
    let began = Millis::new(world.now);
    let out = &mut Outbox::new();
    peer.on_tick(began, out);
    peer.on_notification(Sid::new(3), &vote(PeerState::Leading), began, out);
    peer.on_notification(Sid::new(2), &vote(PeerState::Following), began, out);
    let took = (0..30_000).step_by(100).find(|ms| {
        if looks_at.contains(ms) {
            peer.on_notification(Sid::new(2), &vote(PeerState::Looking), began.plus(*ms), out);
        }
        peer.on_tick(began.plus(*ms), out);
        out.drain(..)
            .any(|action| matches!(action, Action::Tell(ZabEvent::LeftLeader { .. })))
    });
    world.now += took.unwrap();
    took.unwrap()
}

fn restarted() -> World {
    let mut world = started(3);
    world.kill(1);
    world.restart(1);
    world
}

#[test]
fn each_attempt_gets_more_time_unless_another_voter_keeps_looking() {
    let mut world = restarted();
    assert_eq!(
        [(); 4].map(|()| dial_ms(&mut world, true, &[])),
        [2_000, 4_000, 8_000, 10_000]
    );
    assert_eq!(
        dial_ms(&mut world, true, &[3_000, 3_200, 6_000]),
        10_000,
        "the voter has only restarted twice"
    );
    assert_eq!(dial_ms(&mut world, true, &[3_000, 3_200, 3_600]), 3_600);
}

#[test]
fn a_zookeeper_leader_gets_the_whole_connect_limit() {
    assert_eq!(dial_ms(&mut restarted(), false, &[3_000, 3_200, 3_600]), 20_000);
}

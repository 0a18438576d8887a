//! Tests of how long a learner waits for a leader whose quorum port does not answer.

use super::*;

/// What the other members run.
#[derive(Clone, Copy, PartialEq)]
enum Others {
    Ringkeeper,
    ZooKeeper,
}

/// Makes member 1 join the leader 3, and returns how long it dials. Member 2 reports that it is looking at `looks_at`.
fn time_until_giving_up_ms(world: &mut World, others: Others, looks_at: &[i64]) -> i64 {
    let template = world.last_notifications[&(3, 1)].clone();
    let vote = |state| Notification {
        state,
        is_ringkeeper: others == Others::Ringkeeper,
        ..template.clone()
    };
    let began = Millis::new(world.now);
    let peer = &mut world.node(1).peer;
    let mut out = Outbox::new();
    peer.on_tick(began, &mut out);
    peer.on_notification(Sid::new(3), &vote(PeerState::Leading), began, &mut out);
    peer.on_notification(Sid::new(2), &vote(PeerState::Following), began, &mut out);

    let leaves = |action: &Action| matches!(action, Action::LogEvent(ZabEvent::LeftLeader { .. }));
    for elapsed_ms in (0..30_000).step_by(100) {
        let now = began.plus(elapsed_ms);
        if looks_at.contains(&elapsed_ms) {
            peer.on_notification(Sid::new(2), &vote(PeerState::Looking), now, &mut out);
        }
        peer.on_tick(now, &mut out);
        if out.iter().any(leaves) {
            world.now += elapsed_ms;
            return elapsed_ms;
        }
        out.clear();
    }
    panic!("the learner is still dialling");
}

/// Returns three members, of which member 1 has just restarted.
fn restarted() -> World {
    let mut world = started(3);
    world.kill(1);
    world.restart(1);
    world
}

#[test]
fn each_attempt_gets_more_time_unless_another_voter_keeps_looking() {
    let mut world = restarted();
    for expected_ms in [2_000, 4_000, 8_000, 10_000] {
        assert_eq!(
            time_until_giving_up_ms(&mut world, Others::Ringkeeper, &[]),
            expected_ms
        );
    }

    // The long pause before the last vote shows that member 2 had found a leader in between.
    assert_eq!(
        time_until_giving_up_ms(&mut world, Others::Ringkeeper, &[3_000, 3_200, 6_000]),
        10_000,
        "the voter has only restarted twice"
    );
    assert_eq!(
        time_until_giving_up_ms(&mut world, Others::Ringkeeper, &[3_000, 3_200, 3_600]),
        3_600,
        "the voter has kept looking for more than a suspect timeout"
    );
}

#[test]
fn a_zookeeper_leader_gets_the_whole_connect_limit() {
    assert_eq!(
        time_until_giving_up_ms(&mut restarted(), Others::ZooKeeper, &[3_000, 3_200, 3_600]),
        20_000
    );
}

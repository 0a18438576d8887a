//! Tests of an elected leader whose voters go elsewhere, and of learners whose elected leader does.

use super::*;

/// Less than any timeout of a leader or a learner.
const AT_ONCE_MS: i64 = 50;

/// Returns members that have committed a transaction in epoch 1, and whose leader has just been killed. The disk of
/// `slow` is stalled, so a term that needs it does not become active.
fn failing_over(count: u64, slow: u64) -> World {
    let mut world = started(count);
    world.propose(1);
    world.settle();
    world.stall_disk(slow);
    world.kill(count);
    world
}

/// Restarts a member. Notifications that it missed are not sent again.
fn restart_quietly(world: &mut World, sid: u64) {
    world.kill(sid);
    world.last_notifications.clear();
    world.restart(sid);
    for dead in world.down.clone() {
        world.report_unreachable(sid, dead);
    }
}

/// Returns members 1 and 2 after they have elected 2, whose quorum port member 1 has not reached yet.
fn elected_without_hellos() -> World {
    let mut world = started(3);
    world.quorum_port_blocked.insert(2);
    world.kill(3);
    assert_eq!(world.nodes[&2].peer.election().state(), PeerState::Leading);
    world
}

/// Regression: the voter could not join a leader without followers, and the leader waited for it until initLimit.
#[test]
fn a_leader_resigns_if_its_only_voter_restarts() {
    for mut world in [elected_without_hellos(), failing_over(3, 1)] {
        restart_quietly(&mut world, 1);
        world.quorum_port_blocked.clear();
        world.run(AT_ONCE_MS);
        assert_eq!(world.leader(), 2);
    }
}

#[test]
fn a_leader_resigns_if_its_only_voter_dies_and_another_one_starts() {
    let mut world = failing_over(3, 1);
    world.kill(1);
    world.restart(3);
    world.run(500);
    assert_eq!(world.leader(), 3);
}

#[test]
fn a_leader_resigns_if_its_only_voter_is_silent_and_another_one_keeps_looking() {
    let mut world = elected_without_hellos();
    world.down.insert(1);
    world.last_notifications.clear();
    world.restart(3);
    world.run(5000);
    assert_eq!(world.leader(), 3);
}

/// Regression: member 2 counted the vote of member 1, which then elected member 3. Member 2 waited until initLimit.
#[test]
fn a_leader_joins_the_better_leader_that_its_voter_changed_to() {
    let mut world = World::without_members();
    let epochs = epochs_without_id(1);
    for sid in 1..=3 {
        world.add(sid, config(3), epochs, Vec::new());
    }
    world.down.insert(3);
    world.report_unreachable(2, 3);
    world.run(10);

    let state = |sid: u64| world.nodes[&sid].peer.election().state();
    assert_eq!(state(1), PeerState::Looking);
    assert_eq!(state(2), PeerState::Leading);

    world.down.clear();
    world.run(AT_ONCE_MS);
    assert_eq!(world.leader(), 3);
    assert!(world.is_learning(2));
}

/// A leader that entered the next election at once would win it again.
#[test]
fn a_leader_that_its_voters_cannot_reach_lets_them_elect_another() {
    for count in [3, 4, 5] {
        let mut world = World::new(count);
        world.quorum_port_blocked.insert(count);
        world.run(1000);
        assert_eq!(world.leader(), count - 1);
        assert!(world.is_learning(count), "{count} members");
    }
}

#[test]
fn a_leader_keeps_its_term_if_a_voter_that_it_does_not_need_restarts() {
    let mut world = failing_over(5, 4);
    restart_quietly(&mut world, 1);
    world.run(500);

    world.resume_disk(4);
    world.settle();
    assert_eq!(world.leader(), 4);
    assert_eq!(world.nodes[&4].peer.epochs().current, Epoch::new(2));
    assert_eq!(world.resignations(4), 0);
}

#[test]
fn a_failover_takes_one_election_and_one_epoch_and_no_timer() {
    for count in [3, 5] {
        let mut world = started(count);
        for node in world.nodes.values_mut() {
            node.events.clear();
        }
        world.kill(count);

        assert_eq!(world.leader(), count - 1);
        assert_eq!(world.nodes[&1].peer.epochs().current, Epoch::new(2));

        for sid in 1..count {
            let elections = world.count_events(sid, |event| matches!(event, ZabEvent::Looking { .. }));
            assert_eq!(elections, 1);
        }
    }
}

#[test]
fn a_learner_leaves_an_elected_leader_that_looks_again() {
    let mut world = elected_without_hellos();
    world.act(2, |peer, now, out| peer.resign(now, out));
    world.settle();
    let left = |event: &ZabEvent| matches!(event, ZabEvent::LeftLeader { leader, .. } if *leader == Sid::new(2));
    assert_eq!(world.count_events(1, left), 1);
}

/// Regression: until the first packet, the learners applied initLimit, as they must for a ZooKeeper leader.
#[test]
fn learners_leave_a_leader_that_freezes_when_it_is_elected() {
    let mut world = World::new(3);
    world.quorum_port_blocked.insert(3);
    world.run(10);

    world.quorum_port_blocked.clear();
    // The kernel of a frozen process still accepts connections.
    for sid in [1, 2] {
        world.act(sid, |peer, now, out| peer.on_tick(now.plus(10), out));
    }
    world.down.insert(3);
    world.run(3000);

    assert_eq!(world.leader(), 2);
}

/// Regression: a notification that the voter had sent before its hello arrived after it, and the leader resigned.
#[test]
fn a_connected_voter_counts_despite_a_stale_notification() {
    let mut world = failing_over(3, 1);
    let stale = Notification {
        state: PeerState::Looking,
        round: 0,
        ..world.last_notifications[&(1, 2)].clone()
    };
    world.notifications.push_back(InFlightNotification {
        from: 1,
        to: 2,
        notification: stale,
    });
    world.settle();

    assert_eq!(world.resignations(2), 0);

    world.resume_disk(1);
    world.settle();
    assert_eq!(world.leader(), 2);
}

/// Regression: the leader abstained although the voter that would complete the others' quorum had died.
#[test]
fn a_leader_that_yields_completes_the_quorum_of_another() {
    let mut world = elected_without_hellos();
    world.last_notifications.clear();
    world.restart(3);
    world.run(10);
    world.kill(3);
    world.run(3000);
    assert_eq!(world.leader(), 1);
}

/// Regression: while a leader that had resigned waited for its disk, it still reported that it led. Each follower in
/// turn counted that report and the other follower's as a quorum, and joined again, so no election was ever held.
#[test]
fn a_leader_that_resigns_with_a_stalled_disk_is_replaced() {
    let mut world = started(3);
    world.stall_disk(3);
    world.propose(1);
    world.settle();

    let mut actions = Outbox::new();
    let now = Millis::new(world.now);
    world.node(3).peer.resign(now, &mut actions);
    // The followers lose their connections one after the other.
    for action in actions {
        world.perform(3, action);
        world.run(AT_ONCE_MS);
    }
    world.run(5_000);

    assert_eq!(world.leader(), 2);
}

#[test]
fn a_successor_may_take_four_seconds_to_store_its_epoch() {
    let after_stall_of_successor = |stall_ms: i64| {
        let mut world = started(3);
        world.stall_disk(2);
        world.act(3, |peer, now, out| peer.hand_over_to(Sid::new(2), now, out));
        world.run(stall_ms);

        world.resume_disk(2);
        world.run(AT_ONCE_MS);
        world
    };

    let in_time = after_stall_of_successor(3000);
    assert_eq!(in_time.leader(), 2);
    assert_eq!(in_time.resignations(2), 0);

    let too_late = after_stall_of_successor(5000);
    assert_eq!(too_late.leader(), 3);
    assert_eq!(too_late.resignations(2), 1);
}

/// Regression: both won in turn with the vote of member 1, and deposed each other thousands of times a second. Neither
/// yielded, because member 1 reported no data.
#[test]
fn two_candidates_that_cannot_hear_each_other_stop_deposing_each_other() {
    const NOTIFICATIONS_MAX: usize = 1000;

    let mut world = started(3);
    world.kill(1);
    world.propose(1);
    world.settle();
    world.kill(2);
    world.kill(3);

    // Member 1 has adopted the first epoch, but has not learned that a quorum has.
    let epochs = Epochs {
        origin: DataOrigin::Tentative(EnsembleId::new(3)),
        ..epochs_without_id(1)
    };
    world.add(1, config(3), epochs, Vec::new());
    world.separated = BTreeSet::from([2, 3]);
    world.last_notifications.clear();
    for sid in 1..=3 {
        world.restart(sid);
        world.act(sid, Peer::on_tick);
    }
    world.report_unreachable(2, 3);
    world.report_unreachable(3, 2);

    // No time passes, so `settle` would never return from such a storm.
    for _ in 0..NOTIFICATIONS_MAX {
        if let Some(InFlightNotification { from, to, notification }) = world.notifications.pop_front() {
            world.deliver_notification(from, to, &notification);
        }
    }
    assert!(world.notifications.is_empty(), "{} resignations", world.resignations(2));

    world.run(1000);
    assert_eq!(world.leader(), 3);
}

//! Tests that a handover is immediate and loses nothing, and that an election follows if it fails.

use super::lone_learner::LoneLearner;
use super::*;

const LEAVES: bool = true;
const STAYS: bool = false;

fn hand_over(world: &mut World, leaves: bool) {
    let leader = world.leader();
    world.act(leader, |peer, now, out| peer.hand_over(leaves, now, out));
}

/// Starts the handover of a leader that is about to stop.
fn stop_leader(world: &mut World) {
    hand_over(world, LEAVES);
}

/// Returns how often any member has stopped serving its clients.
fn total_serving_stops(world: &World) -> u32 {
    world.nodes.values().map(|node| node.serving_stops).sum()
}

#[test]
fn another_leads_at_once_and_no_client_is_lost() {
    for leaves in [LEAVES, STAYS] {
        let mut world = started(3);
        world.propose(1);
        hand_over(&mut world, leaves);
        // No time passes, so the handover cannot depend on a timer.
        world.settle();

        let leader = world.leader();
        assert_ne!(leader, 3);
        assert_eq!(total_serving_stops(&world), 0);

        for sid in [1, 2, 3].into_iter().filter(|sid| *sid != leader) {
            let serving = world.nodes[&sid].serving;
            assert!(
                matches!(serving, ServingState::Learning { leader: to, .. } if to == Sid::new(leader)),
                "{serving:?}"
            );
        }
        let zxid = world.propose(1);
        world.settle();

        world.assert_all_have(zxid);
        assert_eq!(zxid.epoch(), Epoch::new(2));
    }
}

#[test]
fn a_leader_waits_for_the_preferred_successor() {
    let mut world = started(3);
    world.stall_disk(1);
    world.propose(1);
    world.act(3, |peer, now, out| peer.hand_over_to(Sid::new(1), now, out));
    world.settle();

    world.resume_disk(1);
    world.settle();
    assert_eq!(world.leader(), 1);
    assert_eq!(total_serving_stops(&world), 0);
}

#[test]
fn a_leader_stays_if_no_candidate_can_lead() {
    let mut world = started(3);
    world.kill(1);
    world.settle();
    world.act(3, |peer, now, out| peer.hand_over_to(Sid::new(1), now, out));
    world.settle();
    assert_eq!(world.leader(), 3);
    assert_eq!(world.propose(1).epoch(), Epoch::new(1));
}

/// Regression: the restarted member was resent an old notification that named it as leader. It then waited initLimit
/// for followers.
#[test]
fn a_former_leader_follows_after_a_restart() {
    let mut world = started(3);
    world.propose(1);
    stop_leader(&mut world);
    world.settle();

    let leader = world.leader();
    world.kill(3);
    world.restart(3);
    world.run(1000);
    assert_eq!(world.leader(), leader);
    assert!(world.is_learning(3), "{:?}", world.nodes[&3].events);
}

#[test]
fn a_leader_hands_over_only_what_a_quorum_has() {
    let mut world = started(3);
    for sid in [1, 2] {
        world.stall_disk(sid);
    }
    let zxid = world.propose(1);
    stop_leader(&mut world);
    world.settle();

    assert_eq!(world.leader(), 3);

    // Member 1 has everything on disk and member 2 does not, so member 1 is chosen despite its lower sid.
    world.resume_disk(1);
    world.settle();
    assert_eq!(world.nodes[&2].serving, ServingState::HandingOver);
    assert_eq!(world.leader(), 1);

    world.resume_disk(2);
    world.settle();
    world.assert_all_have(zxid);
    assert_eq!(total_serving_stops(&world), 0);
}

#[test]
fn without_a_quorum_to_follow_the_successor_all_elect() {
    let mut world = started(3);
    let zxid = world.propose(1);
    world.settle();

    world.kill(1);
    stop_leader(&mut world);
    world.settle();
    assert_eq!(
        world.nodes[&2].serving_stops, 1,
        "without the leader, one member is not a quorum"
    );

    world.run(1000);
    world.assert_all_have(zxid);
}

#[test]
fn a_successor_that_missed_the_handover_times_out() {
    let mut world = started(5);
    world.misses_handover = Some(4);
    let zxid = world.propose(1);
    world.settle();

    hand_over(&mut world, STAYS);
    world.settle();
    assert_eq!(world.leaders(), []);

    world.run(4000);
    assert_eq!(world.leaders().len(), 1);

    world.assert_all_have(zxid);
}

#[test]
fn a_learner_that_does_not_pause_times_out() {
    let mut world = started(5);
    let zxid = world.propose(1);
    world.settle();

    stop_leader(&mut world);
    world.packets.retain(|(to, _)| to.sid != 1);
    world.settle();
    assert_eq!(world.leader(), 5);

    // The leader waits for member 1 during one suspect timeout.
    world.run(world.limits.suspect_ms + 100);
    assert_eq!(world.leader(), 4);

    world.run(1000);
    assert_eq!(total_serving_stops(&world), 1);
    assert_eq!(world.nodes[&1].serving_stops, 1);

    world.assert_all_have(zxid);
}

/// A leader without a quorum sends its history with commits, although that history may still be lost.
#[test]
fn clients_kept_across_a_handover_see_only_committed_data() {
    let own = Zxid::new(Epoch::new(1), 5);
    let uncommitted = Zxid::new(Epoch::new(1), 6);
    let closes_clients = |last: Zxid| {
        let mut follower = LoneLearner::connected(config(3), 2, epochs_without_id(1), own);
        follower.receive(Packet::LeaderInfo {
            epoch: Epoch::new(2),
            is_ringkeeper: true,
        });
        follower.save_promise();
        follower.receive(Packet::Diff { last });
        follower.out.contains(&Action::SetServing(ServingState::Idle))
    };

    assert!(closes_clients(uncommitted));
    assert!(!closes_clients(own));
    assert!(
        !closes_clients(Zxid::new(Epoch::new(2), 1)),
        "a leader that has proposed had a quorum"
    );
}

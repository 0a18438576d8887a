//! Tests of members whose state is damaged.

use super::*;
use crate::standing::Damage;

/// Restarts a member that keeps its epochs, and cannot read its log.
fn restart_damaged(world: &mut World, sid: u64) {
    let epochs = world.nodes[&sid].peer.epochs();
    world.kill(sid);
    world.down.remove(&sid);
    world.add(sid, config(3), epochs, Vec::new());
    world.node(sid).peer.local.demote(Standing::Damaged(Damage::Unreadable));
}

fn snapshots_sent(world: &World, leader: u64) -> usize {
    world.count_events(leader, |event| {
        matches!(
            event,
            ZabEvent::Syncing {
                by: SyncMethod::Snap,
                ..
            }
        )
    })
}

/// The damaged member and the lagging member would form a quorum, but neither has the committed write.
#[test]
fn a_damaged_member_waits_for_a_quorum_without_it() {
    let mut world = started(3);
    world.kill(1);
    let acknowledged = world.propose(1);
    world.settle();

    world.kill(3);
    restart_damaged(&mut world, 2);
    world.restart(1);
    world.run(20_000);
    assert!([1, 2].iter().all(|sid| world.nodes[sid].serving == ServingState::Idle));
    assert_eq!(world.nodes[&2].peer.wait(), Some(Wait::Healing(Damage::Unreadable)));

    world.restart(3);
    world.run(5000);
    assert!((1..=3).all(|sid| world.nodes[&sid].log.last() == Some(&acknowledged)));
    assert!(world.nodes[&2].events.contains(&ZabEvent::Healed));

    world.kill(3);
    world.run(3000);
    assert_eq!(world.leader(), 2, "it votes again");
}

/// Regression: a member kept requesting a snapshot after it had been healed, and so its promises were not counted.
#[test]
fn a_healed_follower_counts_in_the_next_election() {
    let mut world = started(3);
    world.propose(1);
    world.settle();

    restart_damaged(&mut world, 1);
    world.run(3000);
    assert!(world.nodes[&1].events.contains(&ZabEvent::Healed));

    world.kill(3);
    world.run(3000);
    assert_eq!(world.leader(), 2);
    assert_eq!(snapshots_sent(&world, 2), 0);
}

#[test]
fn a_member_whose_tree_keeps_differing_pauses_between_fetches() {
    let mut world = started(3);
    world.propose(1);
    // For 30 s, member 1 finds damage as soon as it serves.
    for _ in 0..300 {
        if world.nodes[&1].peer.leader().is_some() {
            world.act(1, Peer::on_damage);
        }
        world.run(100);
    }
    assert_eq!(snapshots_sent(&world, 3), 5, "after pauses of 0, 1, 2, 4 and 8 s");
}

/// Regression: the member noticed the leader's death only at the end of its pause.
#[test]
fn a_member_that_pauses_between_fetches_joins_an_election() {
    let mut world = started(3);
    world.propose(1);
    world.settle();

    world.kill(1);
    world.restart(1);
    let now = Millis::new(world.now);
    let backoff = &mut world.node(1).peer.fetch_backoff;
    // So many failures lead to the longest pause, which outlasts this test.
    for _ in 0..8 {
        backoff.on_failure(Sid::new(3), now);
    }
    world.run(1000);

    assert_eq!(world.nodes[&1].serving, ServingState::Idle);

    world.kill(3);
    world.run(2000);
    assert_eq!(world.leader(), 2);
}

/// A leader that gave up its vote here would leave only one intact member.
#[test]
fn a_member_that_reloads_its_state_keeps_its_vote() {
    for reloaded in [2, 3] {
        let mut world = started(3);
        let last = world.propose(1);
        world.settle();

        world.kill(1);
        world.act(reloaded, |peer, _, _| peer.request_reload());
        world.run(3000);
        assert_eq!(world.leader(), 3);
        assert_eq!(world.nodes[&reloaded].serving_stops, 1);

        world.assert_all_have(last);
    }
}

/// Regression: the server began to lead, and panicked when it proposed a write that had waited for the election.
#[test]
fn a_term_that_ends_with_the_input_that_activates_it_is_not_announced() {
    let mut world = World::new(1);
    world.stall_disk(1);
    world.run(1000);
    assert!(
        world.step_disk(1),
        "it saves the accepted epoch, and then waits for the current one"
    );

    world.act(1, |peer, _, _| peer.request_reload());
    assert!(world.step_disk(1));
    assert_eq!(world.nodes[&1].serving, ServingState::Idle);
    assert_eq!(world.nodes[&1].serving_stops, 0);

    world.resume_disk(1);
    world.run(1000);
    assert_eq!(world.nodes[&1].serving, ServingState::Leading { epoch: Epoch::new(2) });
}

#[test]
fn a_follower_or_leader_that_finds_damage_fetches_the_state_of_the_others() {
    // Member 3 leads at first. If it is the damaged one, member 2 takes over.
    for (damaged, leader) in [(1, 3), (3, 2)] {
        let mut world = started(3);
        world.propose(1);
        let last = world.propose(2);
        world.settle();

        world.act(damaged, Peer::on_damage);
        world.run(3000);
        let node = &world.nodes[&damaged];
        assert_eq!(world.leader(), leader);
        assert!(!node.peer.is_damaged());
        assert_eq!(node.log, [last], "a snapshot has replaced its log");
    }
}

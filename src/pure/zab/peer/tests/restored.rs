//! Tests that mix members restored from a backup with members that were not.

use super::*;
use crate::message::Hello;

/// The last zxid of the backup.
const BACKUP: Zxid = Zxid::new(Epoch::new(2), 5);
/// The hash of the state in the backup.
const STATE_HASH: u32 = 1;
/// The id of the original ensemble.
const ORIGINAL_ID: EnsembleId = EnsembleId::new(7);
/// The last zxid of the original ensemble.
const LATER: Zxid = Zxid::new(Epoch::new(9), 1);

/// Starts a member that was restored to the backup, whose state hashes to `state_hash`.
fn restore(world: &mut World, sid: u64, state_hash: u32) {
    let epochs = Epochs::restored(BACKUP, state_hash, Epoch::default());
    world.add(sid, config(3), epochs, vec![BACKUP]);
}

/// Gives a member the original's data, and returns its epochs.
fn add_with_original_data(world: &mut World, sid: u64, origin: DataOrigin) -> Epochs {
    let epochs = Epochs {
        accepted: LATER.epoch(),
        current: LATER.epoch(),
        origin,
    };
    world.add(sid, config(3), epochs, vec![BACKUP, LATER]);
    epochs
}

/// Returns each origin that a member with the original's data may have.
fn old_origins() -> [DataOrigin; 3] {
    [
        DataOrigin::Decided(ORIGINAL_ID),
        DataOrigin::Tentative(ORIGINAL_ID),
        DataOrigin::Unknown,
    ]
}

#[test]
fn an_old_member_stops_next_to_a_restored_majority() {
    for origin in old_origins() {
        let mut world = World::new(3);
        for sid in [1, 2] {
            restore(&mut world, sid, STATE_HASH);
        }
        let before = add_with_original_data(&mut world, 3, origin);
        world.run(3000);

        assert_eq!(world.leader(), 2, "{origin:?}");
        assert_eq!(world.refused, [3].into(), "{origin:?}");
        assert_eq!(world.nodes[&1].log, [BACKUP]);
        assert_eq!(world.nodes[&3].log.last(), Some(&LATER));
        assert_eq!(world.nodes[&3].peer.epochs(), before);
    }
}

#[test]
fn a_restored_member_stops_next_to_an_old_majority_and_leaves_its_epochs_alone() {
    for origin in old_origins() {
        let mut world = World::new(3);
        add_with_original_data(&mut world, 1, origin);
        add_with_original_data(&mut world, 2, origin);
        restore(&mut world, 3, STATE_HASH);
        world.run(3000);

        assert_eq!(world.leader(), 2, "{origin:?}");
        assert_eq!(world.refused, [3].into(), "{origin:?}");
        assert_eq!(world.nodes[&3].log, [BACKUP]);
        assert_eq!(world.nodes[&2].peer.epochs().current, Epoch::new(10));
    }
}

#[test]
fn members_restored_to_three_different_states_elect_no_leader() {
    let mut world = World::new(3);
    for sid in 1..=3 {
        let state_hash = sid as u32;
        restore(&mut world, sid, state_hash);
    }
    world.run(5000);

    for sid in 1..=3 {
        let warnings = world.count_events(sid, |event| matches!(event, ZabEvent::Foreign { .. }));
        assert_eq!(world.nodes[&sid].serving, ServingState::Idle);
        assert!(warnings > 0);
    }
}

#[test]
fn a_member_that_is_restored_late_joins_without_an_election() {
    let mut world = World::new(3);
    world.down.insert(3);
    for sid in [1, 2] {
        restore(&mut world, sid, STATE_HASH);
    }
    world.run(3000);

    world.propose(1);
    world.settle();
    world.down.remove(&3);
    restore(&mut world, 3, STATE_HASH);
    world.run(3000);

    let epochs = world.nodes[&2].peer.epochs();
    let id = epochs.origin.decided().unwrap();
    assert!(id.is_restored());
    assert!(!id.is_seed());
    assert_eq!(world.nodes[&3].log, world.nodes[&2].log);
    assert_eq!(world.nodes[&3].peer.epochs(), epochs);
    assert_eq!(world.nodes[&2].serving_stops, 0);
}

/// Regression: every restore of one state began in the same epoch.
#[test]
fn only_the_first_leader_skips_to_the_epoch_of_its_restore() {
    for count in [1, 3] {
        let mut world = World::new(count);
        let restore_at = |world: &mut World, sid, epoch| {
            world.limits.restored_epoch_min = Epoch::new(epoch);
            world.down.remove(&sid);
            let epochs = Epochs::restored(BACKUP, STATE_HASH, Epoch::default());
            world.add(sid, config(count), epochs, vec![BACKUP]);
        };
        world.down.extend(1..=count);
        let quorum = count / 2 + 1;
        for sid in 1..=quorum {
            restore_at(&mut world, sid, 1_000_000);
        }
        world.run(3000);

        for sid in quorum + 1..=count {
            restore_at(&mut world, sid, 2_000_000);
        }
        world.run(3000);

        for node in world.nodes.values() {
            assert_eq!(node.peer.epochs().current, Epoch::new(1_000_000));
            assert_eq!(node.serving_stops, 0);
        }
    }
}

/// The first leader saved the new id and failed. It and a member that still has the seed are a quorum.
#[test]
fn a_first_term_that_failed_is_continued() {
    let mut world = World::new(3);
    let seed = Epochs::restored(BACKUP, STATE_HASH, Epoch::default());
    let id = seed.seed().unwrap().with_random_bits(EnsembleId::new(9));
    let epoch = Epoch::new(seed.accepted.to_u32() + 1);
    let adopted = Epochs {
        accepted: epoch,
        current: epoch,
        origin: DataOrigin::Tentative(id),
    };
    world.add(1, config(3), adopted, vec![BACKUP]);
    restore(&mut world, 2, STATE_HASH);
    world.down.insert(3);
    world.run(3000);

    assert_eq!(world.leader(), 1);
    assert_eq!(world.nodes[&2].peer.epochs().origin, DataOrigin::Decided(id));
}

/// Regression: a server of another ensemble that used a follower's id replaced that follower's connection to the
/// leader.
#[test]
fn a_foreign_server_does_not_replace_the_follower_with_its_number() {
    let mut world = started(3);
    let leader = world.leader();
    let hello = Hello {
        sid: Sid::new(1),
        is_observer: false,
        accepted_epoch: Epoch::new(50),
        config_version: 0,
        is_ringkeeper: true,
        commits_early: false,
        origin: Some(DataOrigin::Decided(EnsembleId::new(99))),
    };

    let link = world.node(leader).peer.new_link();
    world.receive(leader, link, Packet::Hello(hello));
    world.run(1000);
    assert!(world.nodes.values().all(|node| node.serving_stops == 0));
}

/// Returns empty members, except for the first, which was recovered.
fn with_survivor(count: u64) -> World {
    let mut world = World::new(count);
    let old = Epochs {
        accepted: BACKUP.epoch(),
        current: BACKUP.epoch(),
        origin: DataOrigin::Decided(ORIGINAL_ID),
    };
    let random = 1;
    let recovered = old.recovered(Epoch::default(), random);
    world.add(1, config(count), recovered, vec![BACKUP]);
    world
}

#[test]
fn empty_members_elect_a_recovered_survivor_and_an_old_member_stops() {
    for count in [3, 5] {
        for origin in old_origins() {
            let mut world = with_survivor(count);
            let before = add_with_original_data(&mut world, count, origin);
            world.add(count, config(count), before, vec![BACKUP, LATER]);
            world.run(3000);
            assert_eq!(world.leader(), 1, "{count} {origin:?}");
            assert_eq!(world.refused, [count].into(), "{count} {origin:?}");

            let epochs = world.nodes[&2].peer.epochs();
            let id = epochs.origin.decided().unwrap();
            assert!(id.is_recovered());
            assert!(!id.is_seed());
            assert!(epochs.current > LATER.epoch());
            assert_eq!(world.nodes[&2].log.last(), Some(&BACKUP));
            assert_eq!(world.nodes[&count].peer.epochs(), before);
        }
    }
}

#[test]
fn empty_members_that_have_heard_a_recovered_survivor_elect_no_other_member() {
    let mut world = with_survivor(5);
    world.down.extend([3, 4, 5]);
    world.run(1000);

    world.kill(1);
    for sid in [3, 4] {
        assert!(world.down.remove(&sid));
    }
    world.run(20_000);
    assert!((2..=4).all(|sid| world.nodes[&sid].serving == ServingState::Idle));
}

/// Returns stopped members. The survivor has begun its first term, in which all others have promised but got no data.
fn after_failed_first_term(count: u64) -> World {
    let mut world = with_survivor(count);
    for sid in 2..=count {
        world.stall_disk(sid);
    }
    world.run(300);
    for sid in 2..=count {
        assert!(world.step_disk(sid), "it stores its promise");
    }
    world.settle();
    assert_eq!(world.nodes[&1].peer.epochs().seed(), None);

    for sid in 1..=count {
        world.kill(sid);
    }
    world.last_notifications.clear();
    assert!((2..=count).all(|sid| world.nodes[&sid].peer.epochs().are_blank()));
    world
}

fn assert_none_serves(world: &mut World) {
    world.run(20_000);
    for sid in world.running() {
        assert_eq!(world.nodes[&sid].serving, ServingState::Idle, "{sid}");
    }
}

/// Regression: the survivor had given up its seed, so the empty members abstained for good.
#[test]
fn empty_members_that_have_promised_elect_the_survivor_again() {
    for count in [3, 5] {
        let mut world = after_failed_first_term(count);
        for sid in 1..=count / 2 + 1 {
            world.restart(sid);
        }
        world.run(3000);
        assert_eq!(world.leader(), 1);
        assert_eq!(world.nodes[&2].log.last(), Some(&BACKUP));
    }
}

#[test]
fn an_empty_member_that_has_promised_elects_another_member_of_the_recovered_ensemble() {
    let mut world = after_failed_first_term(3);
    world.restart(1);
    world.restart(2);
    world.run(3000);

    world.kill(1);
    world.restart(3);
    world.run(3000);
    assert_eq!(world.leader(), 2);
}

#[test]
fn a_wipe_removes_the_permission_to_elect_the_survivor_again() {
    let mut world = after_failed_first_term(3);
    world.add_empty(2, config(3));
    world.restart(1);
    world.restart(2);
    assert_none_serves(&mut world);
}

#[test]
fn empty_members_that_have_promised_found_no_ensemble_without_the_survivor() {
    let mut world = after_failed_first_term(3);
    world.restart(2);
    world.restart(3);
    assert_none_serves(&mut world);
    assert_eq!(world.nodes[&2].peer.wait(), Some(Wait::Survivor));
}

#[test]
fn an_empty_member_that_has_promised_does_not_vote_for_old_data() {
    for origin in old_origins() {
        let mut world = after_failed_first_term(3);
        let before = add_with_original_data(&mut world, 3, origin);
        world.restart(2);
        world.restart(3);
        assert_none_serves(&mut world);
        assert_eq!(world.nodes[&3].peer.epochs(), before, "{origin:?}");
    }
}

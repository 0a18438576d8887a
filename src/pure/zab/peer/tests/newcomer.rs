//! Tests of wiped members, and of members with another ensemble's data.

use super::*;
use crate::vote::Vote;

/// The epochs that a leader skips when it needs a founder's vote.
const SKIPPED_EPOCHS: u32 = 8192;

/// The ensemble of the members that have data.
const ENSEMBLE: EnsembleId = EnsembleId::new(7);
/// A second ensemble, whose data must not mix with that of [`ENSEMBLE`].
const OTHER_ENSEMBLE: EnsembleId = EnsembleId::new(8);

/// The epochs of an empty member that an operator has allowed to vote.
const FOUNDER: Epochs = Epochs {
    accepted: Epoch::new(0),
    current: Epoch::new(0),
    origin: DataOrigin::Founder,
};

/// Returns the epochs of a member that has adopted `epoch` in the ensemble `id`.
fn epochs_of(id: EnsembleId, epoch: u32) -> Epochs {
    let epoch = Epoch::new(epoch);
    Epochs {
        accepted: epoch,
        current: epoch,
        origin: DataOrigin::Decided(id),
    }
}

/// Restarts a member with this state on its disk.
fn restart_with(world: &mut World, sid: u64, epochs: Epochs, log: Vec<Zxid>) {
    world.kill(sid);
    world.down.remove(&sid);
    let config = config(world.nodes.len() as u64);
    world.add(sid, config, epochs, log);
}

/// Returns three empty members with `ringkeeper.bootstrapNeedsAll=false`.
fn with_grace_period() -> World {
    let mut world = World::without_members();
    world.limits.bootstrap_needs_all = false;
    for sid in 1..=3 {
        world.add_empty(sid, config(3));
    }
    world
}

/// Returns three members with a grace period, of which 2 and 3 are wiped.
fn with_two_wiped() -> World {
    let mut world = with_grace_period();
    world.add(1, config(3), epochs_of(ENSEMBLE, 4), vec![zxid(4, 1), zxid(4, 2)]);
    world
}

fn is_serving(world: &World, sid: u64) -> bool {
    !matches!(world.nodes[&sid].serving, ServingState::Idle)
}

/// Regression: two members that restarted with empty disks formed a quorum and decided what was committed.
#[test]
fn empty_members_abstain_if_another_has_data() {
    let mut world = with_two_wiped();
    world.run(20_000);
    assert!((1..=3).all(|sid| !is_serving(&world, sid)));

    for sid in [2, 3] {
        assert_eq!(world.nodes[&sid].peer.wait(), Some(Wait::MembersWithData(Sid::new(1))));
    }

    restart_with(&mut world, 2, FOUNDER, Vec::new());
    world.run(3000);
    assert_eq!(world.leader(), 1);

    for sid in 1..=3 {
        assert_eq!(world.nodes[&sid].log.last(), Some(&zxid(4, 2)), "member {sid}");
        assert_eq!(
            world.nodes[&sid].peer.epochs(),
            epochs_of(ENSEMBLE, 4 + SKIPPED_EPOCHS + 1)
        );
    }
}

/// Regression: the first leader chose the ensemble id and died before any write. A follower that had adopted its epoch
/// was treated as wiped and abstained.
#[test]
fn a_member_with_an_epoch_votes_even_with_an_empty_log() {
    let mut world = World::new(3);
    let tentative = Epochs {
        origin: DataOrigin::Tentative(ENSEMBLE),
        ..epochs_of(ENSEMBLE, 1)
    };
    world.add(3, config(3), epochs_of(ENSEMBLE, 1), Vec::new());
    world.add(2, config(3), tentative, Vec::new());
    world.run(3000);

    assert!((1..=3).all(|sid| is_serving(&world, sid)));
}

#[test]
fn one_wiped_member_of_three_comes_back_by_itself() {
    let mut world = started(3);
    world.propose(1);
    world.settle();

    restart_with(&mut world, 1, Epochs::default(), Vec::new());
    world.run(2000);
    assert_eq!(world.nodes[&1].log, world.nodes[&3].log);
    assert!(is_serving(&world, 1));
    assert_eq!(world.nodes[&1].peer.wait(), None);
}

/// Regression: a member discarded its data to join members that had started empty.
#[test]
fn a_member_with_data_refuses_another_ensemble() {
    let mut world = with_grace_period();
    world.down.insert(1);
    world.run(4000);
    assert_eq!(world.leader(), 3);

    let log = vec![zxid(4, 1), zxid(4, 2)];
    world.down.remove(&1);
    world.add(1, config(3), epochs_of(ENSEMBLE, 4), log.clone());
    world.run(3000);
    assert_eq!(world.refused, [1].into());
    assert_eq!(world.nodes[&1].log, log, "nothing was changed");
    assert_eq!(
        world.nodes[&1].peer.epochs(),
        epochs_of(ENSEMBLE, 4),
        "nothing was changed"
    );
    assert_eq!(world.leader(), 3, "the others go on");
    assert_eq!(world.nodes[&3].serving_stops, 0, "without a pause");
}

/// Regression: a server of another ensemble was elected because it had the latest epoch, which would have stopped all
/// other members.
#[test]
fn a_foreign_member_is_not_elected_despite_a_newer_history() {
    let mut world = World::new(3);
    for sid in [2, 3] {
        world.add(sid, config(3), epochs_of(OTHER_ENSEMBLE, 2), vec![zxid(2, 1)]);
    }
    world.add(1, config(3), epochs_of(ENSEMBLE, 40), vec![zxid(40, 1)]);
    world.run(3000);

    assert_eq!(world.leader(), 3);
    assert_eq!(world.refused, [1].into());
}

/// Members upgraded from a version without ids agree on one and keep it.
#[test]
fn members_without_an_id_agree_on_one() {
    let mut world = World::new(3);
    let old = epochs_without_id(2);
    for sid in 1..=3 {
        world.add(sid, config(3), old, vec![zxid(2, 1)]);
    }
    world.run(1000);

    let origin = world.nodes[&3].peer.epochs().origin;
    assert_eq!(origin, DataOrigin::Decided(EnsembleId::new(3)));

    world.kill(3);
    world.run(3000);
    assert_eq!(world.leader(), 2);
    assert!([1, 2].iter().all(|sid| world.nodes[sid].peer.epochs().origin == origin));
}

/// Regression: the empty members elected a leader before the first notification of the distant member arrived.
#[test]
fn empty_members_wait_for_a_voter_that_answers_late_or_refuses_connections() {
    for refuses in [false, true] {
        let mut world = with_two_wiped();
        if refuses {
            world.kill(1);
        }
        world.down.insert(1);
        // Member 1 returns before the grace period of 3 s ends.
        world.run(2500);

        world.down.clear();
        world.run(10_000);
        assert!(world.refused.is_empty(), "refuses: {refuses}");
        assert!((1..=3).all(|sid| !is_serving(&world, sid)), "refuses: {refuses}");
    }
}

#[test]
fn a_new_ensemble_starts_at_once_with_all_voters_and_after_the_grace_period_with_a_quorum() {
    let mut world = World::new(3);
    world.run(10);
    assert_eq!(world.leader(), 3);

    let mut world = with_grace_period();
    world.kill(3);
    // The grace period is 3 s.
    world.run(2900);
    assert!(!is_serving(&world, 2));

    world.run(200);
    assert_eq!(world.leader(), 2);
    assert_eq!(world.nodes[&2].peer.epochs().current, Epoch::new(1));
}

#[test]
fn a_quorum_of_empty_members_that_start_far_apart_forms_an_ensemble() {
    for (first, second) in [(1, 2), (2, 1)] {
        let mut world = with_grace_period();
        world.down.extend([second, 3]);
        world.run(60_000);

        world.restart(second);
        // The grace period of 3 s begins only now, and the election follows it.
        world.run(3300);
        assert_eq!(world.leader(), 2, "member {first} started first");
    }
}

#[test]
fn founders_do_not_wait_for_absent_voters() {
    let mut world = World::new(3);

    for sid in 1..=2 {
        world.add(sid, config(3), FOUNDER, Vec::new());
    }
    world.kill(3);
    world.run(10);
    assert_eq!(world.leader(), 2);
    assert_eq!(world.nodes[&2].peer.epochs().current, Epoch::new(1));
}

/// Regression: the survivor continued in the epoch after its own, which the lost members had already used.
#[test]
fn each_recovery_with_a_founder_skips_epochs() {
    let mut world = with_two_wiped();

    world.kill(3);
    for recoveries in 1..=2 {
        restart_with(&mut world, 2, FOUNDER, Vec::new());
        world.run(5000);
        assert_eq!(world.leader(), 1);
        assert_eq!(
            world.nodes[&1].peer.epochs().current,
            Epoch::new(4 + recoveries * (SKIPPED_EPOCHS + 1))
        );
    }
}

#[test]
fn a_founder_that_joins_a_running_ensemble_does_not_change_its_epoch() {
    let mut world = started(3);
    restart_with(&mut world, 1, FOUNDER, Vec::new());
    world.run(2000);
    assert!(is_serving(&world, 1));
    assert_eq!(world.nodes[&1].peer.epochs().current, Epoch::new(1));
}

/// Regression: the grace period ran out while each empty member was alone, so they elected a leader as soon as they
/// met.
#[test]
fn the_grace_period_starts_only_when_a_quorum_has_answered() {
    let mut world = with_two_wiped();
    for (alone, other) in [(2, 3), (3, 2)] {
        world.down = [1, other].into();
        world.run(5000);

        let ends_grace = |event: &ZabEvent| matches!(event, ZabEvent::StartsWithout { .. });
        assert_eq!(world.count_events(alone, ends_grace), 0, "member {alone}");
    }
    // The empty members meet, and member 1 returns before the grace period of 3 s ends.
    world.down = [1].into();
    world.run(2500);

    world.down.clear();
    world.run(10_000);
    assert!(world.refused.is_empty());
    assert!((1..=3).all(|sid| !is_serving(&world, sid)));
}

/// Regression: the only member with data abstained for a while, and the founders elected one of themselves.
#[test]
fn a_leader_with_data_does_not_yield_to_empty_voters() {
    let mut world = with_two_wiped();

    for sid in 2..=3 {
        world.add(sid, config(3), FOUNDER, Vec::new());
    }
    world.quorum_port_blocked.insert(1);
    world.run(5000);
    assert!((1..=3).all(|sid| !is_serving(&world, sid)));

    world.quorum_port_blocked.clear();
    world.run(3000);
    assert_eq!(world.leader(), 1);
}

/// Returns three members. Member 1 has reported that it is empty, and has then fallen silent. Member 3 wins the
/// election, but cannot be reached. Member 2 has `log`.
fn with_silent_empty_voter(log: Vec<Zxid>) -> World {
    let mut world = World::new(3);
    world.add(2, config(3), epochs_of(ENSEMBLE, 4), log);
    world.add(3, config(3), epochs_of(ENSEMBLE, 4), vec![zxid(4, 1), zxid(4, 2)]);
    world.quorum_port_blocked.insert(3);
    world.run(500);
    world.down.insert(1);
    world
}

#[test]
fn a_silent_empty_voter_prevents_a_yield_only_if_another_voter_runs_zookeeper() {
    for (zookeepers, expected_leaders) in [(vec![], vec![2]), (vec![2], vec![])] {
        let mut world = with_silent_empty_voter(vec![zxid(4, 1), zxid(4, 2)]);
        world.posing_as_zookeeper.extend(zookeepers);
        world.run(20_000);
        let serving_leaders: Vec<_> = world
            .leaders()
            .into_iter()
            .filter(|sid| is_serving(&world, *sid))
            .collect();
        assert_eq!(serving_leaders, expected_leaders);
    }
}

#[test]
fn a_yield_ends_when_a_silent_empty_voter_is_heard_again() {
    let mut world = with_silent_empty_voter(vec![zxid(4, 1)]);
    let yields = |world: &World| world.last_notifications[&(3, 2)].vote.is_abstention();
    while !yields(&world) {
        assert!(world.now < 20_000, "member 3 does not yield");
        world.run(TICK_MS);
    }

    // Member 1 has restarted, so it does not know of any data and votes for itself.
    let notification = Notification {
        vote: Vote::new(Sid::new(1), Zxid::default(), Epoch::default()),
        ..world.last_notifications[&(1, 3)].clone()
    };
    world.act(3, |peer, now, out| {
        peer.on_notification(Sid::new(1), &notification, now, out);
    });
    world.run(TICK_MS);
    assert!(!yields(&world));
}

/// Regression: the hello of any founder made the leader skip epochs.
#[test]
fn a_leader_that_members_with_data_elected_skips_no_epochs() {
    let mut world = World::new(3);
    world.add(1, config(3), FOUNDER, Vec::new());
    for sid in 2..=3 {
        world.add(sid, config(3), epochs_of(ENSEMBLE, 4), vec![zxid(4, 1)]);
    }
    world.quorum_port_blocked.insert(3);
    world.run(10);

    // The founder's hello arrives first.
    world.quorum_port_blocked.clear();
    world.run(1000);
    assert_eq!(world.leader(), 3);
    assert_eq!(world.nodes[&3].peer.epochs().current, Epoch::new(5));
}

/// Regression: a founder that had promised an epoch to another empty member caused no skip.
#[test]
fn a_recovery_skips_epochs_even_if_the_founder_has_promised_one() {
    let mut world = with_two_wiped();
    world.kill(3);
    let founder = Epochs {
        accepted: Epoch::new(1),
        ..FOUNDER
    };
    restart_with(&mut world, 2, founder, Vec::new());
    world.run(5000);

    assert_eq!(world.leader(), 1);
    assert_eq!(
        world.nodes[&1].peer.epochs().current,
        Epoch::new(4 + SKIPPED_EPOCHS + 1)
    );
}

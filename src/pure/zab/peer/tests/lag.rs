//! Tests of a follower whose acknowledgements fall further and further behind.

use super::*;

/// Proposes every 10 ms, while the disks of `slow` complete only one append per ten proposals.
fn fall_behind(world: &mut World, slow: &[u64], for_ms: u32) -> Zxid {
    for sid in slow {
        world.stall_disk(*sid);
    }
    let mut last = Zxid::ZERO;
    for step in 1..=for_ms / 10 {
        last = world.propose(step);
        world.run(10);
        if step % 10 == 0 {
            for sid in slow {
                world.step_disk(*sid);
            }
        }
    }
    last
}

#[test]
fn a_lagging_follower_is_disconnected_and_rejoins() {
    // A follower may lag for `syncLimit`, which is 10 s. The first run ends before that, and the second long after.
    let mut world = started(3);
    fall_behind(&mut world, &[1], 9_000);
    assert_eq!(world.nodes[&1].serving_stops, 0);

    let mut world = started(3);
    let last = fall_behind(&mut world, &[1], 25_000);
    assert_eq!(world.leader(), 3);
    assert_eq!(world.nodes[&1].serving_stops, 1);
    assert_eq!(world.nodes[&2].serving_stops, 0);
    assert_eq!(
        world.nodes[&1].serving,
        ServingState::Idle,
        "its clients were disconnected"
    );

    world.resume_disk(1);
    world.settle();
    world.run(2000);
    assert!(world.is_learning(1));

    world.assert_all_have(last);
}

#[test]
fn slow_followers_are_kept_if_the_quorum_needs_them() {
    let mut world = started(3);
    fall_behind(&mut world, &[1, 2], 25_000);
    assert!(world.nodes.values().all(|node| node.serving_stops == 0));
}

/// Regression: the lag was measured against the proposals. One of two slow followers was disconnected although it had
/// all that was committed, because its sample was older than the other's.
#[test]
fn a_follower_that_has_every_committed_transaction_is_kept() {
    let mut world = started(3);
    for (sid, counters) in [(2, 1..=10), (1, 11..=20)] {
        world.stall_disk(sid);
        for counter in counters {
            world.propose(counter);
        }
        world.run(100);
    }
    world.run(3000);

    // Member 1 has ten proposals and member 2 has none. Bring both to eleven, which commits those. The lag of member 1
    // behind the proposals keeps growing, whereas that of member 2 is measured anew.
    for _ in 0..11 {
        world.step_disk(2);
    }
    world.step_disk(1);
    // Together with the earlier 3 s, this exceeds `syncLimit`.
    world.run(8000);
    assert!(world.nodes.values().all(|node| node.serving_stops == 0));
}

//! Tests of copies, of replaced members, and of members that have never committed anything.

use super::*;

const ENSEMBLE: EnsembleId = EnsembleId::new(0x1234_5678_9abc_def0);
const OTHER_ENSEMBLE: EnsembleId = EnsembleId::new(0x0fed_cba9_8765_4321);

fn epochs_of(id: EnsembleId, epoch: u32) -> Epochs {
    Epochs {
        origin: DataOrigin::Decided(id),
        ..epochs_without_id(epoch)
    }
}

/// Starts one of three members of [`ENSEMBLE`], which has `count` transactions.
fn add(world: &mut World, sid: u64, count: u32, standing: Standing) {
    let log = (1..=count).map(|counter| zxid(1, counter)).collect();
    world.add(sid, config(3), epochs_of(ENSEMBLE, 1), log);
    world.node(sid).peer.local.demote(standing);
    world.down.remove(&sid);
}

/// Returns three members that are down.
fn stopped() -> World {
    let mut world = World::new(3);
    for sid in 1..=3 {
        world.kill(sid);
    }
    world
}

fn assert_none_serves(world: &mut World) {
    for _ in 0..200 {
        world.run(100);
        assert_eq!(world.leaders(), []);
    }
}

#[test]
fn a_copy_waits_for_the_member_that_has_the_writes() {
    // The copy or the lagging member has the better vote.
    for (copy, lagging) in [(1, 2), (2, 1)] {
        let mut world = stopped();
        add(&mut world, copy, 1, Standing::Copied);
        add(&mut world, lagging, 1, Standing::Intact);
        assert_none_serves(&mut world);
        assert_eq!(world.nodes[&copy].peer.wait(), Some(Wait::AllVoters));

        add(&mut world, 3, 5, Standing::Intact);
        world.run(30_000);
        world.assert_all_have(zxid(1, 5));
        assert_eq!(world.nodes[&copy].peer.standing(), Standing::Intact);
    }
}

#[test]
fn a_copy_does_not_count_because_a_voter_was_present_earlier() {
    let mut world = stopped();
    add(&mut world, 1, 1, Standing::Copied);
    add(&mut world, 3, 5, Standing::Intact);
    assert_none_serves(&mut world);

    world.kill(3);
    add(&mut world, 2, 1, Standing::Intact);
    assert_none_serves(&mut world);
}

/// The third member may have had the writes that an older copy has lost.
#[test]
fn a_copy_does_not_count_beside_a_damaged_or_a_wiped_voter() {
    let mut world = stopped();
    add(&mut world, 1, 1, Standing::Copied);
    add(&mut world, 2, 1, Standing::Intact);
    add(&mut world, 3, 0, Standing::Damaged(crate::standing::Damage::ShortLog));
    assert_none_serves(&mut world);

    world.add_empty(3, config(3));
    assert_none_serves(&mut world);
}

/// Lets member 1 serve alone after a recovery from `earlier`, and starts two members of [`ENSEMBLE`] that list it.
fn beside_survivor_of(earlier: EnsembleId) -> World {
    let mut world = stopped();
    let recovered = epochs_of(earlier, 1).recovered(Epoch::new(1), 7);
    world.add(1, config(1), recovered, vec![zxid(1, 1)]);
    world.down.remove(&1);
    world.run(100);
    for sid in [2, 3] {
        add(&mut world, sid, 5, Standing::Intact);
    }
    world.run(5000);
    world
}

#[test]
fn only_the_survivor_of_their_own_ensemble_stops_the_members() {
    let world = beside_survivor_of(ENSEMBLE);
    assert_eq!(world.leaders(), [1]);
    assert!(!world.nodes[&2].peer.has_usable_state());

    assert_eq!(beside_survivor_of(OTHER_ENSEMBLE).leaders(), [1, 3]);
}

#[test]
fn a_recovered_member_that_has_not_led_stops_no_other() {
    let mut world = stopped();
    let recovered = epochs_of(ENSEMBLE, 1).recovered(Epoch::new(1), 7);
    world.add(1, config(3), recovered, vec![zxid(1, 1)]);
    world.down.remove(&1);
    for sid in [2, 3] {
        add(&mut world, sid, 5, Standing::Intact);
    }
    world.run(5000);
    assert_eq!(world.leaders(), [3]);
}

#[test]
fn members_that_each_have_an_unused_ensemble_form_one() {
    let mut world = World::without_members();
    for sid in 1..=3 {
        world.add(
            sid,
            config(3),
            epochs_of(EnsembleId::new(sid), 4 - sid as u32),
            Vec::new(),
        );
    }
    world.run(5000);
    let written = world.propose(1);
    world.settle();
    world.assert_all_have(written);
}

/// Its epoch is the highest, so its vote would beat those of the members that have data.
#[test]
fn a_member_with_an_unused_ensemble_joins_one_that_has_data() {
    let mut world = stopped();
    world.add(3, config(3), epochs_of(OTHER_ENSEMBLE, 9), Vec::new());
    world.down.remove(&3);
    for sid in [1, 2] {
        add(&mut world, sid, 5, Standing::Intact);
    }
    world.run(5000);
    world.assert_all_have(zxid(1, 5));
    assert!(world.refused.is_empty());
}

#[test]
fn an_empty_member_does_not_vote_for_an_unused_one_while_a_voter_may_have_data() {
    let mut world = stopped();
    add(&mut world, 1, 0, Standing::Intact);
    world.add_empty(2, config(3));
    world.down.remove(&2);
    assert_none_serves(&mut world);

    add(&mut world, 3, 5, Standing::Intact);
    world.run(30_000);
    world.assert_all_have(zxid(1, 5));
}

/// Regression: a looking member answers servers that it does not list with the vote of its last election. That vote had
/// no transaction, so they took the member for an unused one, and served an empty tree.
#[test]
fn empty_servers_do_not_trust_the_vote_of_a_member_that_does_not_list_them() {
    let mut world = World::new(3);
    world.run(1000);
    world.propose(1);
    world.settle();
    world.kill(2);
    world.kill(3);
    world.run(2000);

    let lines = [1, 4, 5].map(|sid| format!("server.{sid}=h{sid}:2888:3888:participant"));
    let list = Arc::new(EnsembleConfig::parse(&lines.join("\n")).unwrap());
    for sid in [4, 5] {
        world.add_empty(sid, Arc::clone(&list));
    }
    assert_none_serves(&mut world);
}

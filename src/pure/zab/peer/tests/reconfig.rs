//! Tests of reconfiguration: adding and removing members, removing the leader, and changes that are never committed.

use super::priority::PRIORITY_WAIT_MS;
use super::*;
use crate::change::MembershipChange;

/// The version that the first leader gives the configuration.
const FIRST_VERSION: u64 = Zxid::new(Epoch::new(1), 0).to_u64();

// The `joining` texts of the tests' requests.
const SERVERS_4_AND_5: &str = "server.4=h4:2888:3888,server.5=h5:2888:3888";
const VOTER_4: &str = "server.4=h4:2888:3888:participant";
const OBSERVER_4: &str = "server.4=h4:2888:3888:observer";

fn adding(servers: &str) -> MembershipChange<'_> {
    MembershipChange {
        joining: Some(servers),
        ..MembershipChange::default()
    }
}

fn removing(ids: &str) -> MembershipChange<'_> {
    MembershipChange {
        leaving: Some(ids),
        ..MembershipChange::default()
    }
}

/// Returns the change from the voters 1, 2 and 3 to the voters 3, 4 and 5.
fn replacing_1_and_2() -> MembershipChange<'static> {
    MembershipChange {
        leaving: Some("1,2"),
        ..adding(SERVERS_4_AND_5)
    }
}

/// The versions of the configurations that a member knows.
#[derive(PartialEq, Debug)]
struct Versions {
    committed: u64,
    proposed: Option<u64>,
}

/// Returns the versions of a member that has committed `version`, and knows of no later change.
fn committed(version: u64) -> Versions {
    Versions {
        committed: version,
        proposed: None,
    }
}

/// Returns the versions of a member that has logged the first `change`, but has not committed it.
fn awaiting_commit_of(change: Zxid) -> Versions {
    Versions {
        committed: FIRST_VERSION,
        proposed: Some(change.to_u64()),
    }
}

/// Returns the configuration in a log entry, which in these tests is its text.
fn read_config(entry: &[u8]) -> Option<EnsembleConfig> {
    let text = str::from_utf8(entry).ok()?;
    if !text.starts_with("server.") {
        return None;
    }
    Some(EnsembleConfig::parse(text).unwrap())
}

/// Returns three members with reconfiguration enabled and a versioned configuration.
fn started_with_reconfig() -> World {
    let mut world = World::with_reader(3, Some(read_config));
    world.run(500);
    world
}

impl World {
    /// Starts a server that is not a member yet. Its own configuration lists itself and the others.
    fn join(&mut self, sid: u64) {
        self.add_empty(sid, config(sid));
        self.run(1000);
    }

    /// Makes the leader propose a reconfiguration, and returns its zxid.
    fn propose_change(&mut self, counter: u32, change: MembershipChange<'_>) -> Zxid {
        let leader = self.leader();
        let zxid = self.leaders_zxid(counter);
        let peer = &self.nodes[&leader].peer;
        assert!(peer.electorate().proposed().is_none());

        let voters_min = 1;
        let next = change.apply(peer.config(), zxid.to_u64(), voters_min).unwrap();
        assert!(peer.has_quorum_of(&next));

        self.act(leader, |peer, now, out| {
            peer.propose(zxid, Bytes::from(next.to_text()), now, out);
            peer.flush(out);
        });
        zxid
    }

    fn versions(&self, sid: u64) -> Versions {
        let (committed, proposed) = self.nodes[&sid].peer.electorate().versions();
        Versions { committed, proposed }
    }

    fn has_leader(&self) -> bool {
        !self.leaders().is_empty()
    }
}

#[test]
fn a_round_needs_old_and_new_members_until_the_change_is_committed() {
    for (first, delayed) in [([1, 2], [4, 5]), ([4, 5], [1, 2])] {
        let mut world = started_with_reconfig();
        world.join(4);
        world.join(5);
        for node in world.nodes.values_mut() {
            node.is_disk_running = false;
        }
        world.propose_change(1, replacing_1_and_2());
        let round = world.sync(3);
        world.settle_without(&delayed);

        assert_eq!(world.nodes[&3].confirmed_round, 0, "only {first:?} have answered");

        world.settle();
        assert_eq!(world.nodes[&3].confirmed_round, round);
    }
}

#[test]
fn no_follower_commits_early_until_a_change_is_committed() {
    // The new observer stays down, because its connection would also prevent early commits.
    let mut world = started_with_reconfig();
    let before = world.nodes[&1].delivered;
    let change = world.propose_change(1, adding(OBSERVER_4));
    world.propose(2);
    world.sync_leaders_log();
    world.settle_without(&[3]);
    assert_eq!(world.nodes[&1].delivered, before);

    world.run(2000);
    assert_eq!(world.versions(1), committed(change.to_u64()));
    let later = world.propose(3);
    world.sync_leaders_log();
    world.settle_without(&[3]);
    assert_eq!(world.nodes[&1].delivered, later);
}

#[test]
fn the_commit_of_a_change_confirms_earlier_syncs() {
    let mut world = started_with_reconfig();
    let round = world.sync(3);
    world.packets.clear();
    world.propose_change(1, removing("1"));
    world.settle();
    assert_eq!(world.nodes[&3].confirmed_round, round);
}

#[test]
fn the_first_leader_gives_the_list_its_version() {
    let world = started_with_reconfig();
    for sid in 1..=3 {
        assert_eq!(world.versions(sid), committed(FIRST_VERSION), "member {sid}");
    }
}

#[test]
fn a_joiner_follows_first_and_votes_when_it_is_a_member() {
    let mut world = started_with_reconfig();
    world.propose(1);
    world.join(4);
    assert!(world.is_learning(4), "{:?}", world.nodes[&4].events);
    assert_eq!(
        world.versions(4),
        committed(FIRST_VERSION),
        "the joiner has received the configuration"
    );

    let zxid = world.propose_change(2, adding(VOTER_4));
    world.settle();
    world.assert_all_have(zxid);
    for sid in 1..=4 {
        assert_eq!(world.versions(sid), committed(zxid.to_u64()), "member {sid}");
    }
    // Two of four are no longer a quorum, but the new member makes three.
    world.kill(1);
    let zxid = world.propose(3);
    world.settle();

    world.assert_all_have(zxid);
    world.kill(2);
    world.run(5000);
    assert!(!world.has_leader());
}

#[test]
fn a_change_and_what_follows_it_wait_for_old_and_new_members() {
    let mut world = started_with_reconfig();
    world.join(4);
    world.join(5);
    for sid in [1, 2, 4, 5] {
        world.stall_disk(sid);
    }
    // The new voters are 3, 4 and 5. The current voters are 1, 2 and 3.
    let before = world.propose(1);
    let change = world.propose_change(2, replacing_1_and_2());
    let after = world.propose(3);
    for sid in [4, 5] {
        world.resume_disk(sid);
    }
    world.settle();

    assert_eq!(
        world.nodes[&3].delivered,
        Zxid::ZERO,
        "of the old members, only the leader has the proposal"
    );

    world.step_disk(1);
    world.settle();
    assert_eq!(world.nodes[&3].delivered, before);
    assert_eq!(world.versions(3), awaiting_commit_of(change));

    world.step_disk(1);
    world.settle();
    assert_eq!(
        world.nodes[&3].delivered, after,
        "the new members have all of it, and are enough from here on"
    );
    assert_eq!(world.versions(5), committed(change.to_u64()));
}

#[test]
fn a_leader_that_is_removed_hands_over_and_follows() {
    let mut world = started_with_reconfig();
    world.propose(1);
    let zxid = world.propose_change(2, removing("3"));
    world.settle();

    world.assert_all_have(zxid);
    assert!(world.leader() < 3);
    assert!(world.is_learning(3));
    assert!(
        world.nodes.values().all(|node| node.serving_stops == 0),
        "no member disconnected its clients"
    );

    world.kill(3);
    let zxid = world.propose(1);
    world.settle();
    world.assert_all_have(zxid);
}

#[test]
fn a_change_that_only_the_dead_leader_had_is_discarded() {
    let mut world = started_with_reconfig();
    world.propose(1);
    world.settle();

    let change = world.propose_change(2, removing("1"));
    world.packets.clear();
    world.settle();
    assert_eq!(world.versions(3), awaiting_commit_of(change));

    world.kill(3);
    world.run(1000);
    let zxid = world.propose(1);
    world.settle();

    world.restart(3);
    assert_eq!(world.versions(3), awaiting_commit_of(change), "its log has it");

    world.run(1000);
    world.assert_all_have(zxid);
    assert_eq!(world.versions(3), committed(FIRST_VERSION));
}

/// If a change took effect as soon as it was logged, some of the old members could decide without the others.
#[test]
fn members_that_were_only_proposed_do_not_decide_alone() {
    let mut world = started_with_reconfig();
    world.join(4);
    world.join(5);
    world.stall_disk(1);
    world.stall_disk(2);
    let change = world.propose_change(1, replacing_1_and_2());
    world.settle();

    for sid in 1..=5 {
        world.kill(sid);
    }
    for sid in [3, 4, 5] {
        world.restart(sid);
    }
    world.run(10_000);

    assert!(!world.has_leader(), "three of the new members, but one of the old");

    // A second old member has the change on disk, although it never acknowledged it.
    world.node(1).log.push(change);
    world.restart(1);
    world.run(10_000);
    assert!(world.has_leader());
}

#[test]
fn a_promoted_observer_reconnects_as_a_voter() {
    let mut world = started_with_reconfig();
    world.join(4);
    world.propose_change(1, adding(OBSERVER_4));
    world.settle();
    world.run(2000);

    let is_connected_as_observer = |world: &World| {
        let mut handlers = world.nodes[&world.leader()].peer.handlers();
        let (_, handler) = handlers.find(|(_, handler)| handler.sid == Sid::new(4)).unwrap();
        handler.is_observer
    };
    assert!(is_connected_as_observer(&world));

    let zxid = world.propose_change(2, adding(VOTER_4));
    world.settle();
    world.run(2000);
    assert!(!is_connected_as_observer(&world));

    world.assert_all_have(zxid);
}

#[test]
fn a_voter_that_missed_its_demotion_is_not_counted() {
    let mut world = started_with_reconfig();
    world.join(4);
    let pair = EnsembleConfig::parse("server.3=h3:2888:3888;2181\nserver.4=h4:2888:3888;2181").unwrap();
    assert!(world.nodes[&3].peer.has_quorum_of(&pair));

    // Partition member 4 without either side noticing.
    world.links.retain(|ends| ends.iter().all(|end| end.sid != 4));
    world.propose_change(1, adding(OBSERVER_4));
    world.settle();
    assert!(!world.nodes[&3].peer.has_quorum_of(&pair));
}

#[test]
fn a_removed_leader_designates_the_highest_priority() {
    let mut world = started_with_reconfig();
    world.report_priority(2, 0);
    world.propose_change(1, removing("3"));
    world.settle();
    assert_eq!(world.leader(), 1);
}

#[test]
fn priority_moves_leadership_neither_to_a_joiner_nor_during_a_change() {
    let mut world = started_with_reconfig();
    world.join(4);
    world.report_priority(4, 3);
    assert_eq!(world.priority_handover_after(PRIORITY_WAIT_MS + 1000), None);

    world.report_priority(1, 2);
    world.propose_change(1, adding(VOTER_4));
    assert_eq!(
        world.priority_handover_after(0),
        None,
        "the change is not committed yet"
    );
    assert_eq!(world.priority_handover_after(10), Some(4));
}

//! Regression tests for ZooKeeper's known agreement bugs. `DEFECTS.md` has the full list, including tests in other
//! files.

use super::timeouts::parts;
use super::*;
use crate::learner::Learner;

fn zxid(epoch: u32, counter: u32) -> Zxid {
    Zxid::new(Epoch::new(epoch), counter)
}

impl World {
    fn stall_disk(&mut self, sid: u64) {
        self.nodes.get_mut(&sid).unwrap().is_disk_running = false;
    }

    fn propose_all(&mut self, counters: core::ops::RangeInclusive<u32>) {
        for counter in counters {
            self.propose(counter);
        }
    }

    /// The leader's end of its connection with a learner.
    pub(super) fn link_to(&self, learner: u64) -> LinkId {
        let peer = &self.nodes[&self.leader()].peer;
        peer.handlers()
            .find(|(_, handler)| handler.sid == Sid::new(learner))
            .unwrap()
            .0
    }

    /// Returns the last zxid with which a member entered its most recent election.
    fn looked_with(&self, sid: u64) -> Zxid {
        let looking = |news: &ZabEvent| {
            if let ZabEvent::Looking { last, .. } = news {
                Some(*last)
            } else {
                None
            }
        };
        self.nodes[&sid].events.iter().rev().find_map(looking).unwrap()
    }

    /// Returns a world in which member 3 leads epoch 2 with an empty cache. Member 1 is down and lacks the end of epoch
    /// 1, so it will need a snapshot.
    fn leader_with_empty_cache() -> World {
        let mut world = started(3);
        world.propose(1);
        world.settle();
        world.kill(1);
        world.propose_all(2..=3);
        world.settle();
        world.kill(2);
        world.kill(3);
        world.restart(2);
        world.restart(3);
        world.run(1000);
        assert_eq!(world.leader(), 3);
        world
    }

    /// Returns a world in which member 2 leads epoch 2. Member 3, which led epoch 1 and has an uncommitted proposal, is
    /// down.
    fn deposed_leader() -> World {
        let mut world = started(3);
        world.propose(1);
        world.settle();
        // The followers do not receive this proposal.
        world.down.extend([1, 2]);
        world.propose(2);
        world.packets.clear();
        world.settle();
        world.down.clear();
        world.kill(3);
        world.run(1000);
        assert_eq!(world.leader(), 2);
        world
    }
}

/// ZOOKEEPER-4394: the follower had already passed the proposal to its log, and no longer recognised it.
#[test]
fn a_commit_between_newleader_and_uptodate_finds_its_proposal() {
    let mut world = catching_up();
    let last = world.propose(6);
    world.settle();
    // Once log and epoch are on disk, the ACK is sent. The queued packets arrive before UPTODATE.
    for _ in 0..5 {
        assert!(world.step_disk(1));
    }
    world.settle();
    assert_eq!(world.nodes[&1].delivered, last);
    assert!(matches!(world.nodes[&1].serving, ServingState::Learning { .. }));
}

/// ZOOKEEPER-4685: followers of 3.8.0 to 3.8.4 acknowledge a proposal before NEWLEADER.
#[test]
fn a_proposal_ack_before_the_newleader_ack_is_counted_later() {
    let mut world = catching_up();
    world.stall_disk(2);
    let last = world.propose(6);
    let link = world.link_to(1);
    world.settle();
    world.act(3, |peer, now, out| {
        peer.on_packet(link, Packet::Ack { zxid: last }, now, out)
    });
    assert_eq!(
        world.nodes[&3].delivered,
        zxid(1, 5),
        "the follower may still be truncated"
    );
    world.act(3, |peer, now, out| {
        peer.on_packet(link, Packet::Ack { zxid: zxid(1, 0) }, now, out)
    });
    assert_eq!(world.nodes[&3].delivered, last);
}

/// ZOOKEEPER-4925: a follower did not cache the transactions received during sync, and later, as leader, sent a history
/// with that gap.
#[test]
fn history_received_during_sync_is_passed_on_without_a_gap() {
    let mut world = started(5);
    world.propose(1);
    world.settle();
    world.kill(1);
    world.kill(4);
    world.propose_all(2..=4);
    world.settle();
    world.restart(4);
    world.run(600);
    world.kill(5);
    world.run(1000);
    assert_eq!(world.leader(), 4);
    world.restart(1);
    world.run(600);
    let last = world.propose(1);
    world.settle();
    world.all_have(last);
    let history = [zxid(1, 1), zxid(1, 2), zxid(1, 3), zxid(1, 4), zxid(2, 1)];
    assert_eq!(world.nodes[&1].log, history);
}

/// ZOOKEEPER-4925, from the receiving side.
#[test]
fn proposals_with_a_gap_are_refused_and_fetched() {
    let mut world = started(3);
    world.propose(1);
    world.settle();
    world.propose(2);
    world.packets.retain(|(to, _)| to.0 != 1);
    let last = world.propose(3);
    world.settle();
    let left = |news: &ZabEvent| matches!(news, ZabEvent::LeftLeader { reason, .. } if reason.contains("gap"));
    assert!(world.nodes[&1].events.iter().any(left));
    world.run(600);
    world.all_have(last);
    assert_eq!(world.nodes[&1].log, [zxid(1, 1), zxid(1, 2), last]);
}

/// ZOOKEEPER-2845, 4712 and 4541: a member voted with transactions that were only in memory or not yet logged.
#[test]
fn a_member_does_not_vote_before_its_log_is_durable() {
    let mut world = started(3);
    world.stall_disk(1);
    let last = world.propose(1);
    world.settle();
    world.kill(3);
    world.run(1000);
    assert_eq!(
        world.nodes[&2].serving,
        ServingState::Idle,
        "only one of three has voted"
    );
    world.step_disk(1);
    assert_eq!(world.looked_with(1), last);
    world.nodes.get_mut(&1).unwrap().is_disk_running = true;
    world.run(1000);
    assert_eq!(world.leader(), 2);
}

/// ZOOKEEPER-3642: the leader's snapshot was in memory but not on disk, and the next DIFF was applied on top of it.
#[test]
fn a_snapshot_that_was_not_adopted_is_forgotten() {
    let mut world = World::leader_with_empty_cache();
    world.stall_disk(1);
    world.restart(1);
    world.stall_disk(1);
    world.run(600);
    assert!(world.step_disk(1), "the promise of epoch 2");
    world.settle();
    assert!(matches!(
        world.nodes[&1].disk_queue.front(),
        Some(Action::ReceiveSnapshot { .. })
    ));
    world.step_disk(1);
    assert_eq!(world.nodes[&1].delivered, zxid(1, 3));
    world.kill(3);
    assert_eq!(world.nodes[&1].disk_queue.front(), Some(&Action::Reload));
    world.step_disk(1);
    assert_eq!(
        world.looked_with(1),
        zxid(1, 1),
        "it votes with the history on its disk"
    );
    world.nodes.get_mut(&1).unwrap().is_disk_running = true;
    world.run(1000);
    assert_eq!(world.leader(), 2);
    let last = world.propose(1);
    world.settle();
    world.all_have(last);
}

/// ZOOKEEPER-5094: the same bug with a truncated log.
#[test]
fn a_truncation_finishes_before_the_next_election() {
    let mut world = World::deposed_leader();
    world.restart(3);
    world.stall_disk(3);
    world.run(600);
    assert!(world.step_disk(3), "the promise of epoch 2");
    world.settle();
    assert_eq!(
        world.nodes[&3].disk_queue.front(),
        Some(&Action::Truncate { last: zxid(1, 1) })
    );
    world.kill(2);
    world.run(600);
    assert_eq!(
        world.looked_with(3),
        zxid(1, 2),
        "no new election starts before the truncation finishes"
    );
    world.step_disk(3);
    assert_eq!(world.looked_with(3), zxid(1, 1));
}

/// ZOOKEEPER-3104: NEWLEADER overtook what had been proposed while the snapshot was sent.
#[test]
fn newleader_follows_proposals_made_during_a_snapshot() {
    let mut world = World::leader_with_empty_cache();
    world.stall_disk(3);
    world.restart(1);
    world.run(600);
    world.propose_all(1..=2);
    world.settle();
    assert!(matches!(
        world.nodes[&3].disk_queue.front(),
        Some(Action::SendSnapshot { .. })
    ));
    world.step_disk(3);
    let to_first = world
        .packets
        .iter()
        .filter(|(to, _)| to.0 == 1)
        .map(|(_, packet)| packet.name());
    let said: Vec<&str> = to_first.filter(|name| !["PING", "ENSEMBLE"].contains(name)).collect();
    assert_eq!(said, ["SNAP", "PROPOSAL", "PROPOSAL", "NEWLEADER"]);
}

/// ZOOKEEPER-3701: a failed truncation went unnoticed.
#[test]
fn a_failed_truncation_falls_back_to_a_snapshot() {
    let mut world = World::deposed_leader();
    let last = world.propose(1);
    world.settle();
    world.restart(3);
    world.nodes.get_mut(&3).unwrap().can_truncate = false;
    world.run(1000);
    world.all_have(last);
    let is_snap = |news: &ZabEvent| matches!(news, ZabEvent::Syncing { by: "SNAP", .. });
    assert!(world.nodes[&2].events.iter().any(is_snap));
}

/// Regression: a member that needed a snapshot withheld its promise, although its history was intact.
#[test]
fn a_member_that_cannot_truncate_completes_a_bare_quorum() {
    let mut world = World::deposed_leader();
    let last = world.propose(1);
    world.settle();
    world.kill(1);
    world.restart(3);
    world.nodes.get_mut(&3).unwrap().can_truncate = false;
    world.run(5000);
    assert_eq!(world.leader(), 2);
    world.all_have(last);
}

/// ZOOKEEPER-4409: the disk sync completed after the connection had closed.
#[test]
fn no_ack_is_sent_after_the_connection_closes() {
    let mut world = started(3);
    world.stall_disk(1);
    let last = world.propose(1);
    world.settle();
    let link = world.link_to(1);
    world.close((3, link));
    let follower = world.nodes.get_mut(&1).unwrap();
    let mut out = Outbox::new();
    follower.peer.on_durable(last, Millis::new(world.now), &mut out);
    assert!(
        !out.iter().any(|action| matches!(action, Action::Send { .. })),
        "{out:?}"
    );
}

/// ZOOKEEPER-1732 and 1805: members reported the epochs in which they had voted, so a late member found no matching
/// quorum.
#[test]
fn all_members_report_the_current_epoch() {
    let mut world = started(3);
    world.kill(3);
    world.run(1000);
    world.restart(3);
    world.run(1000);
    for (sid, node) in &world.nodes {
        assert_eq!(node.peer.election().current_vote().epoch, 2, "member {sid}");
    }
}

/// A leader of an earlier epoch truncated the log of a follower that was ahead of it.
#[test]
fn a_leader_of_an_earlier_epoch_is_rejected() {
    let now = Millis::new(0);
    let promised = Epochs {
        accepted: Epoch::new(7),
        current: Epoch::new(1),
        ..Epochs::default()
    };
    let mut learner = learner(config(3), now);
    let mut history = History::new(zxid(1, 1));
    let mut out = Outbox::new();
    learner.on_connected(promised, now, &mut out);
    let packet = Packet::LeaderInfo {
        epoch: Epoch::new(6),
        is_ringkeeper: false,
    };
    learner.on_packet(&mut history, promised, packet, now, &mut out);
    assert!(
        matches!(
            out.last(),
            Some(Action::Close {
                reason: CloseReason::OldEpoch,
                ..
            })
        ),
        "{out:?}"
    );
    assert!(learner.failure().is_some());

    // A member with a higher promise can still join. The ensemble jumps past that epoch, instead of trying each one in
    // turn.
    let mut world = started(3);
    world.propose(1);
    world.settle();
    world.kill(1);
    world.down.clear();
    world.add(1, config(3), None, promised, [zxid(1, 1)].into());
    world.run(3000);
    for (sid, node) in &world.nodes {
        assert_eq!(
            node.peer.epochs().current,
            Epoch::new(8),
            "member {sid}: {:?}",
            node.events
        );
    }
    let resigns = |news: &&ZabEvent| matches!(news, ZabEvent::Resigns { .. });
    assert_eq!(world.nodes[&3].events.iter().filter(resigns).count(), 1);
}

/// After a snapshot, a Java leader may resend transactions that the snapshot contains.
#[test]
fn proposals_already_in_the_snapshot_are_ignored() {
    let now = Millis::new(0);
    let promised = Epochs {
        accepted: Epoch::new(1),
        current: Epoch::new(0),
        ..Epochs::default()
    };
    let mut learner = learner(config(3), now);
    let mut history = History::new(Zxid::ZERO);
    let mut out = Outbox::new();
    learner.on_connected(promised, now, &mut out);
    let proposal = |counter| Packet::Proposal {
        zxid: zxid(1, counter),
        entry: Bytes::new(),
    };
    let commit = |counter| Packet::Commit { zxid: zxid(1, counter) };
    for packet in [
        Packet::LeaderInfo {
            epoch: Epoch::new(1),
            is_ringkeeper: false,
        },
        Packet::Snap { last: zxid(1, 5) },
    ] {
        learner.on_packet(&mut history, promised, packet, now, &mut out);
    }
    learner.on_snapshot(&mut history, Some(zxid(1, 5)), now, &mut out);
    out.clear();
    for packet in [proposal(4), commit(4), proposal(5), commit(5), proposal(6)] {
        learner.on_packet(&mut history, promised, packet, now, &mut out);
    }
    assert_eq!(
        out,
        [Action::Append {
            zxid: zxid(1, 6),
            entry: Bytes::new()
        }]
    );
}

/// Regression: a Java leader synchronises observers like followers, and only then uses INFORM. Ringkeeper observers
/// accepted only INFORM, missed the earlier transactions and diverged.
#[test]
fn an_observer_takes_the_history_as_proposals_and_their_commits() {
    let now = Millis::new(0);
    let promised = Epochs {
        accepted: Epoch::new(1),
        current: Epoch::new(1),
        ..Epochs::default()
    };
    let observed = "server.1=h1:2888:3888:observer\nserver.3=h3:2888:3888:participant\nversion=0";
    let observed = Arc::new(EnsembleConfig::parse(observed).unwrap());
    let mut learner = learner(observed, now);
    let mut history = History::new(zxid(1, 5));
    let mut out = Outbox::new();
    learner.on_connected(promised, now, &mut out);
    let proposal = |counter| Packet::Proposal {
        zxid: zxid(1, counter),
        entry: Bytes::new(),
    };
    let commit = |counter| Packet::Commit { zxid: zxid(1, counter) };
    let begin = [
        Packet::LeaderInfo {
            epoch: Epoch::new(1),
            is_ringkeeper: false,
        },
        Packet::Diff { last: zxid(1, 7) },
    ];
    for packet in begin
        .into_iter()
        .chain([proposal(6), commit(6), proposal(7), commit(7)])
    {
        learner.on_packet(&mut history, promised, packet, now, &mut out);
    }
    assert_eq!((history.last(), history.committed()), (zxid(1, 7), zxid(1, 7)));
}

fn learner(config: Arc<EnsembleConfig>, now: Millis) -> Learner {
    Learner::new(parts(config, 3), ZabLimits::default(), now, &mut Outbox::new())
}

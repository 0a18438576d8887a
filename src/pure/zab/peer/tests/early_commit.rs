//! Tests that a follower commits without a COMMIT exactly if it and its leader are a quorum that has the proposal.

use super::rounds::started_with;
use super::*;
use crate::message::Hello;

impl World {
    /// Completes the leader's disk operations and ends its turn, before any packet arrives.
    pub(super) fn sync_leaders_log(&mut self) {
        let leader = self.leader();
        while self.step_disk(leader) {}
        self.flush(leader);
    }

    /// Makes the leader propose a transaction, and runs only the learners once it is on the leader's disk.
    fn propose_unheard(&mut self, counter: u32) -> Zxid {
        let zxid = self.propose(counter);
        self.sync_leaders_log();
        self.settle_without(&[self.leader()]);
        zxid
    }

    /// Passes the leader a sync that `learner` has forwarded, and ends the turn.
    fn forward_sync(&mut self, learner: u64) {
        let leader = self.leader();
        let link = self.link_to(learner);
        self.act(leader, |peer, _, out| peer.on_sync(link, out));
        self.flush(leader);
    }

    /// Breaks the leader's link to `learner`, and drops its packets.
    fn break_link(&mut self, learner: u64) {
        let sid = self.leader();
        let link = self.link_to(learner);
        self.close(End { sid, link });
        self.act(sid, |peer, now, out| peer.on_closed(link, now, out));
    }

    /// Connects member 1 to the leader as a version without early commit, and returns the leader's link.
    fn greet_without_capability(&mut self) -> LinkId {
        let leader = self.leader();
        let link = self.node(leader).peer.new_link();
        let hello = Hello {
            sid: Sid::new(1),
            is_observer: false,
            accepted_epoch: Epoch::new(0),
            config_version: 0,
            is_ringkeeper: false,
            commits_early: false,
            origin: None,
        };
        self.receive(leader, link, Packet::Hello(hello));
        link
    }

    fn names_queued_for(&self, sid: u64) -> Vec<&'static str> {
        self.queued_for(sid).iter().map(Packet::name).collect()
    }
}

#[test]
fn both_followers_commit_before_the_leader_has_an_ack() {
    let mut world = started(3);
    let zxid = world.propose_unheard(1);
    assert_eq!(world.nodes[&1].delivered, zxid);
    assert_eq!(world.nodes[&2].delivered, zxid);
    assert_eq!(world.nodes[&3].delivered, Zxid::ZERO);

    world.settle();
    world.assert_all_have(zxid);
}

#[test]
fn a_follower_waits_for_the_leaders_disk() {
    let mut world = started(3);
    let first = world.propose(1);
    world.propose(2);
    world.step_disk(3);
    world.flush(3);
    world.settle_without(&[3]);
    assert_eq!(world.nodes[&1].delivered, first);
}

#[test]
fn a_follower_waits_for_its_own_disk_or_a_commit() {
    let mut world = started(3);
    world.stall_disk(1);
    let zxid = world.propose_unheard(1);
    assert_eq!(world.nodes[&1].delivered, Zxid::ZERO);

    world.settle();
    assert_eq!(world.nodes[&1].delivered, zxid);
}

#[test]
fn a_follower_that_has_committed_early_gets_no_commit() {
    let mut world = started(3);
    world.stall_disk(2);
    world.propose_unheard(1);
    world.settle_without(&[1, 2]);
    assert_eq!(world.queued_for(1), []);
    assert_eq!(world.names_queued_for(2), ["COMMIT"]);
}

/// Returns a world in which member 1 has got the COMMIT of a proposal, and has then stored that proposal.
fn with_late_disk() -> (World, Zxid) {
    let mut world = started(3);
    world.stall_disk(1);
    let zxid = world.propose(1);
    world.settle();
    world.step_disk(1);
    (world, zxid)
}

#[test]
fn the_ack_of_a_committed_proposal_waits_for_the_next_tick() {
    let (mut world, zxid) = with_late_disk();
    assert_eq!(world.queued_for(3), []);
    world.act(1, Peer::on_tick);
    world.act(1, Peer::on_tick);
    assert_eq!(world.queued_for(3), [Packet::Ack { zxid }]);
}

#[test]
fn the_next_ack_replaces_a_withheld_one() {
    let (mut world, _) = with_late_disk();
    world.stall_disk(2);
    let zxid = world.propose(2);
    world.settle();
    world.step_disk(1);
    world.act(1, Peer::on_tick);
    assert_eq!(world.queued_for(3), [Packet::Ack { zxid }]);
}

#[test]
fn a_handover_waits_for_no_withheld_ack() {
    let (mut world, zxid) = with_late_disk();
    world.begin_stop(3);
    world.settle_without(&[2, 3]);
    assert_eq!(world.queued_for(3), [Packet::Ack { zxid }, Packet::Paused]);
}

#[test]
fn five_voters_wait_for_a_commit_and_a_round() {
    let mut world = started(5);
    world.propose(1);
    world.sync_leaders_log();
    world.forward_sync(1);
    assert_eq!(world.names_queued_for(1), ["PROPOSAL", "PING"]);
}

#[test]
fn weights_decide_which_followers_commit_early() {
    let servers = (1..=4).map(|sid| format!("server.{sid}=h{sid}:2888:3888:participant\n"));
    let weights = "group.1=1:2:3:4\nweight.1=1\nweight.2=1\nweight.3=2\nweight.4=2";
    let mut world = started_with(&(servers.collect::<String>() + weights));
    assert_eq!(world.leader(), 4);

    let zxid = world.propose_unheard(1);
    assert_eq!(world.nodes[&3].delivered, zxid);
    assert_eq!(world.nodes[&2].delivered, Zxid::ZERO);
}

#[test]
fn an_observer_neither_commits_early_nor_confirms_its_sync() {
    let mut world = started_with(
        "server.1=h1:2888:3888:observer\nserver.2=h2:2888:3888:participant\nserver.3=h3:2888:3888:participant",
    );
    world.forward_sync(1);
    world.propose(1);
    world.sync_leaders_log();
    assert_eq!(world.queued_for(1), []);
    assert_eq!(world.names_queued_for(2), ["PING", "PROPOSAL"]);
}

#[test]
fn reports_pause_while_a_follower_without_the_capability_is_connected() {
    let mut world = started(3);
    world.kill(1);
    let reported = world.propose_unheard(1);

    let link = world.greet_without_capability();
    let withheld = world.propose_unheard(2);
    assert_eq!(world.nodes[&2].delivered, reported);
    world.settle();
    assert_eq!(world.nodes[&2].delivered, withheld);

    let last = world.propose_unheard(3);
    world.act(3, |peer, now, out| peer.on_closed(link, now, out));
    world.flush(3);
    world.settle_without(&[3]);
    assert_eq!(world.nodes[&2].delivered, last);
}

#[test]
fn a_report_protects_a_returning_follower_although_reports_have_paused_since() {
    let mut world = started(3);
    world.kill(1);
    let reported = world.propose_unheard(1);
    world.greet_without_capability();

    world.break_link(2);
    world.run(1000);
    assert!(world.is_learning(2));
    assert_eq!(world.nodes[&3].delivered, reported);
}

#[test]
fn a_followers_sync_needs_no_round() {
    let mut world = started(3);
    world.forward_sync(1);
    assert_eq!(world.queued_for(1), [Packet::Sync]);
    assert_eq!(world.queued_for(2), []);
}

#[test]
fn a_follower_waits_itself_for_the_proposals_before_its_sync() {
    let mut world = started(3);
    let earlier = world.propose(1);
    world.forward_sync(1);
    world.propose(2);
    world.sync_leaders_log();
    assert_eq!(
        world.names_queued_for(1),
        ["PROPOSAL", "SYNCAFTER", "PROPOSAL", "DURABLE"]
    );

    world.settle_without(&[3]);
    assert_eq!(world.nodes[&1].sync_completes_after, Some(earlier));
}

/// Only the leader's disk would have a write that the follower has acknowledged to its client.
#[test]
fn a_returning_follower_keeps_what_it_has_committed_early() {
    let mut world = started(3);
    world.stall_disk(2);
    let first = world.propose(1);
    world.settle();
    assert_eq!(world.nodes[&3].delivered, first);

    let committed_early = world.propose_unheard(2);
    world.break_link(1);
    world.run(1000);
    assert!(world.is_learning(1));
    assert_eq!(world.nodes[&3].delivered, committed_early);
    let is_truncation = |event: &ZabEvent| {
        matches!(
            event,
            ZabEvent::Syncing {
                by: SyncMethod::Trunc,
                ..
            }
        )
    };
    assert_eq!(world.count_events(3, is_truncation), 0);
}

#[test]
fn a_returning_follower_commits_nothing_that_the_leader_has_not_reported() {
    let mut world = started(3);
    world.stall_disk(2);
    let reported = world.propose_unheard(1);
    world.stall_disk(3);
    world.propose(2);
    world.settle_without(&[3]);

    world.break_link(1);
    world.run(1000);
    assert!(world.is_learning(1));
    assert_eq!(world.nodes[&3].delivered, reported);
}

#[test]
fn a_follower_with_too_many_unanswered_syncs_is_disconnected() {
    let mut world = started(3);
    world.propose(1);
    let link = world.link_to(1);
    let syncs_max = 1 << 16;

    // The answers are sent only at the end of a turn.
    for _ in 0..=syncs_max {
        assert_eq!(world.nodes[&3].peer.handlers().count(), 2);
        world.act(3, |peer, _, out| peer.on_sync(link, out));
    }
    assert_eq!(world.nodes[&3].peer.handlers().count(), 1);
}

#[test]
fn a_report_of_an_unknown_proposal_ends_the_term() {
    let zxid = zxid(1, 1);
    for packet in [Packet::Durable { zxid }, Packet::SyncAfter { zxid }] {
        let mut world = started(3);
        let ServingState::Learning { link, .. } = world.nodes[&1].serving else {
            panic!("member 1 follows");
        };
        world.receive(1, link, packet);
        assert!(!world.is_learning(1));
    }
}

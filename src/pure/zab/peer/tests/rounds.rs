//! Tests that a leader answers a sync only after a quorum has confirmed it, and resigns when its followers leave.

use super::*;
use crate::leader::ROUND_MARK;

impl World {
    /// Passes `leader` a sync of its own client and ends the turn. Returns the sync's round.
    pub(super) fn sync(&mut self, leader: u64) -> u64 {
        let mut round = None;
        self.act(leader, |peer, _, out| round = peer.on_own_sync(out));
        self.flush(leader);
        round.expect("it leads")
    }

    /// Settles while the members `paused` do not run. Their packets stay queued.
    pub(super) fn settle_without(&mut self, paused: &[u64]) {
        self.down.extend(paused);
        self.settle();
        self.down.retain(|sid| !paused.contains(sid));
    }

    /// Ends a turn of the member `sid`.
    pub(super) fn flush(&mut self, sid: u64) {
        self.act(sid, |peer, _, out| peer.flush(out));
    }
}

fn ping(round: u64) -> Packet {
    Packet::Ping {
        last: Zxid::from_u64(ROUND_MARK | round),
    }
}

/// Returns a world in which the members with these configuration lines serve.
pub(super) fn started_with(members: &str) -> World {
    let config = Arc::new(EnsembleConfig::parse(&format!("{members}\nversion=0")).unwrap());
    let mut world = World::without_members();
    for sid in config.members().keys() {
        world.add_empty(sid.to_u64(), Arc::clone(&config));
    }
    world.run(2000);
    world
}

#[test]
fn a_quorum_confirms_a_round_without_a_tick_or_a_disk() {
    let mut world = started(5);
    for node in world.nodes.values_mut() {
        node.is_disk_running = false;
    }
    let round = world.sync(5);
    world.settle_without(&[1, 2, 3]);

    assert_eq!(world.nodes[&5].confirmed_round, 0);

    world.settle_without(&[1, 2]);
    assert_eq!(world.nodes[&5].confirmed_round, round);
}

#[test]
fn syncs_that_arrive_during_a_round_share_the_next_one() {
    let mut world = started(3);
    let first = world.sync(3);
    let second = world.sync(3);
    let third = world.sync(3);
    assert!(first < second);
    assert_eq!(second, third);
    assert_eq!(world.queued_for(1), [ping(first)]);

    world.settle_without(&[2]);
    assert_eq!(
        world.nodes[&3].confirmed_round, first,
        "the answer may be older than the other syncs"
    );

    world.flush(3);
    assert_eq!(world.queued_for(1), [ping(second)]);
    assert_eq!(world.queued_for(2), [ping(first)]);

    world.settle_without(&[1]);
    assert_eq!(
        world.nodes[&3].confirmed_round, first,
        "a late answer to an old round confirms nothing"
    );

    world.settle();
    assert_eq!(world.nodes[&3].confirmed_round, second);
}

#[test]
fn only_the_echo_of_a_round_is_a_confirmation() {
    let mut world = started(3);
    let last = world.propose(1);
    world.settle();

    let round = world.sync(3);
    let link = world.link_to(1);
    for last in [
        last,
        Zxid::from_u64(round),
        Zxid::from_u64(ROUND_MARK),
        Zxid::from_u64(ROUND_MARK | (round + 1)),
    ] {
        world.receive(3, link, Packet::Pong { last });
    }
    assert_eq!(world.nodes[&3].confirmed_round, 0);
}

#[test]
fn a_learners_sync_waits_for_the_confirmation() {
    let mut world = started(5);
    let link = world.link_to(1);
    world.act(5, |peer, _, out| peer.on_sync(link, out));
    world.flush(5);
    world.settle_without(&[1, 2, 3]);

    assert_eq!(world.queued_for(1), [ping(1)]);

    world.settle_without(&[1, 2]);
    assert_eq!(world.queued_for(1), [ping(1), Packet::Sync]);
}

#[test]
fn a_learner_with_too_many_unconfirmed_syncs_is_disconnected() {
    let mut world = started(5);
    let link = world.link_to(1);
    let syncs_max = 1 << 16;

    for _ in 0..syncs_max {
        world.act(5, |peer, _, out| peer.on_sync(link, out));
    }
    assert_eq!(world.nodes[&5].peer.handlers().count(), 4);

    world.act(5, |peer, _, out| peer.on_sync(link, out));
    assert_eq!(world.nodes[&5].peer.handlers().count(), 3);
}

#[test]
fn only_the_commit_of_a_later_proposal_confirms_a_sync() {
    let mut world = started(3);
    world.propose(1);
    let before = world.sync(3);
    let zxid = world.propose(2);
    let after = world.sync(3);
    world
        .packets
        .retain(|(_, packet)| !matches!(packet, Packet::Ping { .. }));
    world.settle();

    world.assert_all_have(zxid);
    assert_eq!(world.nodes[&3].confirmed_round, before);
    assert!(before < after);
}

#[test]
fn a_leader_that_is_a_quorum_by_itself_confirms_at_once() {
    let with_observer = "server.1=a:1:2:observer\nserver.2=b:1:2";
    let with_weights = "server.1=a:1:2\nserver.2=b:1:2\ngroup.1=1:2\nweight.1=1\nweight.2=2";
    for members in [with_observer, with_weights] {
        let mut world = started_with(members);
        let round = world.sync(2);
        assert_eq!(world.nodes[&2].confirmed_round, round, "{members}");
        assert_eq!(world.queued_for(1), [], "{members}");
    }
}

#[test]
fn observers_and_voters_without_weight_confirm_nothing() {
    let voters = "server.2=b:1:2\nserver.3=c:1:2";
    for first in ["server.1=a:1:2:observer", "server.1=a:1:2\ngroup.1=1:2:3\nweight.1=0"] {
        let mut world = started_with(&format!("{voters}\n{first}"));
        let round = world.sync(3);
        world.settle_without(&[2]);

        assert_eq!(world.nodes[&3].confirmed_round, 0, "{first}");

        world.settle();
        assert_eq!(world.nodes[&3].confirmed_round, round, "{first}");
    }
}

#[test]
fn a_follower_that_joins_is_sent_the_round_when_it_serves() {
    let mut world = catching_up();
    let round = world.sync(3);
    world.settle_without(&[2]);

    world.resume_disk(1);
    world.settle_without(&[2]);
    world.flush(3);
    world.settle_without(&[2]);
    assert_eq!(world.nodes[&3].confirmed_round, round);
}

#[test]
fn a_handover_waits_for_unconfirmed_syncs() {
    let mut world = started(3);
    world.sync(3);
    let round = world.sync(3);
    world.begin_stop(3);
    world.settle();

    assert_eq!(
        world.leader(),
        3,
        "all learners have paused, but the second round is not sent yet"
    );

    world.flush(3);
    // One answer is enough. Unlike real links, these would deliver the other one after the term has ended.
    world.packets.retain(|(to, _)| to.sid != 1);
    world.settle();
    assert_eq!(world.nodes[&3].confirmed_round, round);
    assert_eq!(world.leader(), 2);
    assert!(world.nodes.values().all(|node| node.serving_stops == 0));
}

/// Regression: the leader checked its quorum once per tick, and led for up to two seconds beside its successor.
#[test]
fn a_leader_that_is_cut_off_resigns_no_later_than_its_followers_leave() {
    // Cut the links at many points between two of the leader's quorum checks, which are 2 s apart.
    for phase_ms in (0..2000).step_by(130) {
        let mut world = started(3);
        world.run(phase_ms);

        let cut_at = world.now;
        world.links.clear();
        while world.nodes[&3].serving_stops == 0 {
            assert_eq!(world.nodes[&1].serving_stops, 0, "at {} ms", world.now - cut_at);
            assert_eq!(world.nodes[&2].serving_stops, 0, "at {} ms", world.now - cut_at);
            world.run(10);
        }
        assert!(world.now - cut_at >= world.limits.suspect_ms - world.limits.heartbeat_ms);
    }
}

#[test]
fn followers_that_are_not_read_from_are_not_silent() {
    let mut world = started(3);
    let links = [1, 2].map(|sid| world.link_to(sid));
    world.down.extend([1, 2]);
    for _ in 0..30 {
        world.run(100);

        world.act(3, |peer, now, _| {
            for link in links {
                peer.on_read_paused(link, now);
            }
        });
    }
    assert_eq!(world.nodes[&3].serving_stops, 0);
}

#[test]
fn a_follower_that_is_joining_is_not_silent() {
    let mut world = catching_up();
    world.down.insert(2);
    world.run(600);
    world.resume_disk(1);
    world.run(3000);
    assert_eq!(world.nodes[&3].serving_stops, 0);
}

#[test]
fn followers_are_not_silent_while_the_leader_sends_no_heartbeats() {
    let mut world = started(3);
    world.now += 2 * world.limits.suspect_ms;
    world.act(3, |peer, now, out| peer.on_tick(now, out));
    assert_eq!(world.nodes[&3].serving_stops, 0);
}

/// A follower whose log is full reads no pings, but keeps sending pongs. A sync used to wait for it forever.
#[test]
fn a_follower_that_answers_no_round_is_disconnected_only_if_a_sync_waits_for_it() {
    let member_1_keeps_link = |unresponsive: &[u64]| {
        let mut world = started(3);
        let link = world.link_to(1);
        world.sync(3);
        world.packets.retain(|(to, _)| !unresponsive.contains(&to.sid));
        world.run(ZabLimits::default().sync_ms - 100);

        assert_eq!(world.link_to(1), link);

        world.run(5000);
        world.leader() == 3 && world.link_to(1) == link
    };

    assert!(member_1_keeps_link(&[1]), "member 2 has confirmed the round");
    assert!(!member_1_keeps_link(&[1, 2]));
}

#[test]
fn a_handover_does_not_fail_because_the_leaders_own_sync_is_unconfirmed() {
    let mut world = started(3);
    world.sync(3);
    world.packets.clear();
    world.begin_stop(3);
    world.run(ZabLimits::default().suspect_ms + 100);
    let handovers = world.count_events(3, |event| matches!(event, ZabEvent::HandsOver { .. }));
    assert!(handovers > 0);
}

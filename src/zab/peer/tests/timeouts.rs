//! Tests of retries, timeouts and delays before a member follows a leader.

use super::*;
use crate::learner::{Learner, LearnerInit};

mod abandoned;
mod unanswered;

/// Returns the parameters for member 1 following `leader`.
pub(super) fn parts(config: Arc<EnsembleConfig>, leader: u64) -> LearnerInit {
    LearnerInit {
        me: Sid::new(1),
        electorate: Electorate::new(config, None),
        leader: Sid::new(leader),
        link: LinkId(1),
        wants_snapshot: false,
        first_counter: 0,
        is_new: false,
        abstains: false,
        connect_delay_ms: 0,
    }
}

/// Returns the times at which a learner tries to connect to an unreachable leader, and the time at which it gives up.
fn tries(limits: ZabLimits, connect_delay_ms: i64) -> (Vec<i64>, i64) {
    let parts = LearnerInit {
        connect_delay_ms,
        ..parts(config(3), 2)
    };
    let mut out = Outbox::new();
    let mut learner = Learner::new(parts, limits, Millis::new(0), &mut out);
    let mut tries = Vec::new();
    let mut now = 0;
    while learner.failure().is_none() {
        if out.drain(..).any(|action| matches!(action, Action::Connect { .. })) {
            tries.push(now);
            learner.on_closed(Millis::new(now));
        }
        now += 10;
        learner.on_tick(Millis::new(now), &mut out);
    }
    (tries, now)
}

#[test]
fn a_learner_retries_with_backoff_until_its_deadline() {
    let (at, end) = tries(ZabLimits::default(), 0);
    assert_eq!((&at[..], end), (&[0, 10, 30, 70, 150, 250, 350, 450][..], 460));
    let (at, end) = tries(
        ZabLimits {
            connect_ms: 200,
            ..ZabLimits::default()
        },
        0,
    );
    assert_eq!((&at[..], end), (&[0, 10, 30, 70, 150][..], 200));
    let (at, end) = tries(
        ZabLimits {
            connect_retry_ms: 20,
            ..ZabLimits::default()
        },
        0,
    );
    assert_eq!((&at[..], end), (&[0, 10, 30, 50, 70, 90, 110, 130][..], 140));
    let (at, end) = tries(
        ZabLimits {
            connect_retry_ms: 0,
            ..ZabLimits::default()
        },
        0,
    );
    assert_eq!(
        (&at[..], end),
        (&[0, 10, 20, 30, 40, 50, 60, 70][..], 80),
        "one attempt per tick"
    );
}

#[test]
fn the_initial_delay_does_not_shorten_the_connect_timeout() {
    let (at, end) = tries(
        ZabLimits {
            connect_ms: 100,
            ..ZabLimits::default()
        },
        300,
    );
    assert_eq!((&at[..], end), (&[300, 310, 330, 370][..], 400));
}

/// Returns three voters, and three observers with these maximum delays.
fn observed(election_ms: i64, reconnect_ms: i64) -> World {
    let lines = |sid| {
        format!(
            "server.{sid}=h{sid}:2888:3888:{}",
            if sid > 3 { "observer" } else { "participant" }
        )
    };
    let list = (1..=6).map(lines).collect::<Vec<_>>().join("\n") + "\nversion=0";
    let config = Arc::new(EnsembleConfig::parse(&list).unwrap());
    let mut world = World::new(0);
    world.limits.observer_election_ms = election_ms;
    world.limits.observer_reconnect_ms = reconnect_ms;
    for sid in 1..=6 {
        world.add(sid, Arc::clone(&config), None, Epochs::default(), Vec::new());
    }
    world
}

/// Kills the leader and returns how long each observer takes to serve again, in ms.
fn absences(world: &mut World) -> Vec<i64> {
    world.run(10_000);
    let serves = |world: &World, sid| matches!(world.nodes[&sid].serving, ServingState::Learning { .. });
    assert!((4..=6).all(|sid| serves(world, sid)));
    let begin = world.now;
    world.kill(world.leader());
    let mut back = [0; 3];
    while back.contains(&0) {
        world.run(10);
        for (sid, at) in (4..).zip(&mut back).filter(|(_, at)| **at == 0) {
            *at = if serves(world, sid) { world.now - begin } else { 0 };
        }
    }
    back.into()
}

#[test]
fn observers_that_lose_their_leader_come_back_one_by_one() {
    let at_once = absences(&mut observed(0, 0));
    assert!(at_once.iter().all(|ms| *ms < 1000), "{at_once:?}");
    for (election_ms, reconnect_ms) in [(5000, 0), (0, 5000)] {
        let spread = absences(&mut observed(election_ms, reconnect_ms));
        assert!(spread.iter().all(|ms| *ms < 6000), "{spread:?}");
        assert!(spread.iter().max() > Some(&1000), "{spread:?}");
        assert!(spread[0] != spread[1] && spread[1] != spread[2], "{spread:?}");
    }
}

/// Regression: the voters kept trying to reach the elected leader until initLimit.
#[test]
fn an_unreachable_leader_is_replaced() {
    let mut world = World::new(3);
    world.blocked.insert(3);
    world.run(3000);
    assert_eq!(world.leader(), 2);
}

/// Regression: the leader also waited until initLimit, regardless of its voters' notifications.
#[test]
fn a_leader_resigns_when_its_voters_start_a_new_election() {
    for epoch_ms in [600, 20_000] {
        let mut world = World::new(0);
        world.limits.epoch_ms = epoch_ms;
        for sid in 1..=3 {
            world.add(sid, config(3), None, Epochs::default(), Vec::new());
        }
        world.blocked.insert(3);
        world.run(1500);
        let news = &world.nodes[&3].events;
        assert!(
            news.iter().any(|news| matches!(news, ZabEvent::Resigns { .. })),
            "{epoch_ms} ms: {news:?}"
        );
    }
}

/// The voter still votes for the leader, so only `epoch_ms` can end the term early.
#[test]
fn a_leader_waits_only_for_the_epoch_limit_while_a_voter_is_looking() {
    for (epoch_ms, gives_up) in [(600, true), (20_000, false)] {
        let mut world = World::new(0);
        world.limits.epoch_ms = epoch_ms;
        for sid in 1..=3 {
            world.add(sid, config(3), None, Epochs::default(), Vec::new());
        }
        world.blocked.insert(3);
        world.run(10);
        world.down.extend([1, 2]);
        let vote = Notification {
            state: PeerState::Looking,
            ..world.said[&(1, 3)].clone()
        };
        world.act(3, |peer, now, out| peer.on_notification(Sid::new(1), &vote, now, out));
        let has_resigned = |world: &World| {
            world.nodes[&3]
                .events
                .iter()
                .any(|event| matches!(event, ZabEvent::Resigns { .. }))
        };
        world.run(500);
        assert!(!has_resigned(&world), "{epoch_ms} ms");
        world.run(1000);
        assert_eq!(has_resigned(&world), gives_up, "{epoch_ms} ms");
    }
}

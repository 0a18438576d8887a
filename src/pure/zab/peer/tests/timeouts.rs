//! Tests of retries, timeouts and delays before a member follows a leader.

use super::lone_learner::learner_init;
use super::*;
use crate::learner::{Learner, LearnerInit};

mod abandoned;
mod unanswered;

const NO_DELAY_MS: i64 = 0;

/// When a learner tried to connect to an unreachable leader, and when it gave up. The times are in ms.
struct Attempts {
    at: Vec<i64>,
    gave_up_at: i64,
}

/// Runs a learner whose connections are all refused, until it gives up.
fn attempts(limits: ZabLimits, connect_delay_ms: i64) -> Attempts {
    let init = LearnerInit {
        connect_delay_ms,
        ..learner_init(config(3), 2)
    };
    let mut out = Outbox::new();
    let mut learner = Learner::new(init, limits, Millis::new(0), &mut out);

    let mut at = Vec::new();
    let mut now = 0;
    while learner.failure().is_none() {
        if out.iter().any(|action| matches!(action, Action::Connect { .. })) {
            at.push(now);
            learner.on_closed(Millis::new(now));
        }
        out.clear();
        now += TICK_MS;
        learner.on_tick(Millis::new(now), &mut out);
    }
    Attempts { at, gave_up_at: now }
}

#[test]
fn a_learner_retries_with_backoff_until_its_deadline() {
    let defaults = ZabLimits::default();

    let by_default = attempts(defaults, NO_DELAY_MS);
    assert_eq!(by_default.at, [0, 10, 30, 70, 150, 250, 350, 450]);
    assert_eq!(by_default.gave_up_at, 460);

    let limits = ZabLimits {
        connect_ms: 200,
        ..defaults
    };
    let short_deadline = attempts(limits, NO_DELAY_MS);
    assert_eq!(short_deadline.at, [0, 10, 30, 70, 150]);
    assert_eq!(short_deadline.gave_up_at, 200);

    let limits = ZabLimits {
        connect_retry_ms: 20,
        ..defaults
    };
    let short_backoff = attempts(limits, NO_DELAY_MS);
    assert_eq!(short_backoff.at, [0, 10, 30, 50, 70, 90, 110, 130]);
    assert_eq!(short_backoff.gave_up_at, 140);

    let limits = ZabLimits {
        connect_retry_ms: 0,
        ..defaults
    };
    let no_backoff = attempts(limits, NO_DELAY_MS);
    assert_eq!(no_backoff.at, [0, 10, 20, 30, 40, 50, 60, 70], "one attempt per tick");
    assert_eq!(no_backoff.gave_up_at, 80);
}

#[test]
fn the_initial_delay_does_not_shorten_the_connect_timeout() {
    let limits = ZabLimits {
        connect_ms: 100,
        ..ZabLimits::default()
    };
    let delay_ms = 300;

    let delayed = attempts(limits, delay_ms);

    assert_eq!(delayed.at, [300, 310, 330, 370]);
    assert_eq!(delayed.gave_up_at, 400);
}

/// The observers in the worlds of `with_observers`.
const OBSERVERS: [u64; 3] = [4, 5, 6];

/// Returns three voters, and three observers with these maximum delays.
fn with_observers(election_ms: i64, reconnect_ms: i64) -> World {
    let mut list = String::new();
    for sid in 1..=6 {
        let role = if OBSERVERS.contains(&sid) {
            "observer"
        } else {
            "participant"
        };
        list += &format!("server.{sid}=h{sid}:2888:3888:{role}\n");
    }
    list += "version=0";
    let config = Arc::new(EnsembleConfig::parse(&list).unwrap());

    let mut world = World::without_members();
    world.limits.observer_election_ms = election_ms;
    world.limits.observer_reconnect_ms = reconnect_ms;
    for sid in 1..=6 {
        world.add_empty(sid, Arc::clone(&config));
    }
    world
}

/// Kills the leader and returns how long each observer takes to serve again, in ms.
fn observer_outages_ms(world: &mut World) -> Vec<i64> {
    world.run(10_000);
    assert!(OBSERVERS.iter().all(|sid| world.is_learning(*sid)));

    let killed_at = world.now;
    world.kill(world.leader());
    let mut absence_ms = BTreeMap::new();
    while absence_ms.len() < OBSERVERS.len() {
        world.run(TICK_MS);
        for sid in OBSERVERS {
            if world.is_learning(sid) {
                absence_ms.entry(sid).or_insert(world.now - killed_at);
            }
        }
    }
    absence_ms.into_values().collect()
}

#[test]
fn observers_that_lose_their_leader_come_back_one_by_one() {
    let at_once = observer_outages_ms(&mut with_observers(NO_DELAY_MS, NO_DELAY_MS));
    let failover_max_ms = 1000;
    assert!(at_once.iter().all(|ms| *ms < failover_max_ms), "{at_once:?}");

    let delay_max_ms = 5000;
    for (election_ms, reconnect_ms) in [(delay_max_ms, NO_DELAY_MS), (NO_DELAY_MS, delay_max_ms)] {
        let spread = observer_outages_ms(&mut with_observers(election_ms, reconnect_ms));
        assert!(
            spread.iter().all(|ms| *ms < failover_max_ms + delay_max_ms),
            "{spread:?}"
        );
        assert!(spread.iter().any(|ms| *ms > failover_max_ms), "{spread:?}");
        assert_ne!(spread[0], spread[1], "{spread:?}");
        assert_ne!(spread[1], spread[2], "{spread:?}");
    }
}

/// Regression: the voters kept trying to reach the elected leader until initLimit.
#[test]
fn an_unreachable_leader_is_replaced() {
    let mut world = World::new(3);
    world.quorum_port_blocked.insert(3);
    world.run(3000);
    assert_eq!(world.leader(), 2);
}

/// Regression: the leader also waited until initLimit, regardless of its voters' notifications.
#[test]
fn a_leader_resigns_when_its_voters_start_a_new_election() {
    for epoch_timeout_ms in [600, 20_000] {
        let mut world = World::without_members();
        world.limits.epoch_timeout_ms = epoch_timeout_ms;
        for sid in 1..=3 {
            world.add_empty(sid, config(3));
        }
        world.quorum_port_blocked.insert(3);
        world.run(1500);

        assert!(
            world.resignations(3) > 0,
            "{epoch_timeout_ms} ms: {:?}",
            world.nodes[&3].events
        );
    }
}

/// The voter still votes for the leader, so only `epoch_timeout_ms` can end the term early.
#[test]
fn a_leader_waits_only_for_the_epoch_limit_while_a_voter_is_looking() {
    let resigns_within_1500_ms = |epoch_timeout_ms: i64| {
        let mut world = World::without_members();
        world.limits.epoch_timeout_ms = epoch_timeout_ms;
        for sid in 1..=3 {
            world.add_empty(sid, config(3));
        }
        world.quorum_port_blocked.insert(3);
        world.run(10);

        world.down.extend([1, 2]);
        let vote = Notification {
            state: PeerState::Looking,
            ..world.last_notifications[&(1, 3)].clone()
        };
        world.act(3, |peer, now, out| peer.on_notification(Sid::new(1), &vote, now, out));
        let has_resigned = |world: &World| world.resignations(3) > 0;

        world.run(500);
        assert!(!has_resigned(&world), "{epoch_timeout_ms} ms");

        world.run(1000);
        has_resigned(&world)
    };

    assert!(resigns_within_1500_ms(600));
    assert!(!resigns_within_1500_ms(20_000));
}

//! Members leave an elected leader that they cannot reach, long before `initLimit`.

use proto::record::NO_WATCH;

use super::ensemble::{INIT_LIMIT, QUORUM_BOOTSTRAP, Settings, SimEnsemble};
use super::{SEEDS, for_seeds};
use sim::faults::Fault;
use sim::network::set_of;
use sim::schedule::{MILLI, SECOND};

/// Regression: in a rolling update, the leader handed over to a member whose new address the others did not know yet.
/// That member also won the next election, and its voters dialled the old address until `initLimit`.
#[test]
fn a_successor_with_a_stale_address_is_replaced() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::prepare(seed, 3, Settings::with(&[QUORUM_BOOTSTRAP]));
        ensemble.restart(&[0, 1]);
        // Only a member with data joins while its name is stale.
        ensemble.restart(&[2]);
        ensemble.kill(&[2]);
        for node in [0, 1] {
            ensemble.inject(Fault::StaleDns { node, target: 2 });
        }
        ensemble.restart(&[2]);
        ensemble.create(2, "/before", b"");
        let leader = ensemble.wait_for_agreement();

        let started_at = ensemble.now();
        ensemble.terminate(leader);
        ensemble.spawn(&[leader]);
        assert_ne!(ensemble.wait_for_agreement(), 2);
        let took = ensemble.now() - started_at;
        assert!(took < INIT_LIMIT / 3, "{took} µs");
    });
}

/// Regression: a leader that could send but not receive kept its voters waiting until `initLimit`, because its votes
/// and pings still arrived. The test begins the fault at each step of the election and of the new term. The remaining
/// members are only just a quorum, so all of them must leave that leader.
#[test]
fn a_leader_that_can_send_but_not_receive_is_replaced() {
    const DEAF_WINNER: usize = 3;
    for_seeds(2, |seed| {
        for step in 0..14 {
            let mut ensemble = SimEnsemble::start(seed, 5, Settings::default());
            assert_eq!(ensemble.wait_for_agreement(), 4);
            ensemble.run_for(SECOND);

            // The winner hears node 0 earlier than the other voters, so that the fault can begin when only that node
            // has completed a step.
            for (from, delay_ms) in [(0, 10), (1, 40), (2, 40)] {
                ensemble.slow_link(from, DEAF_WINNER, delay_ms * MILLI);
            }

            ensemble.kill(&[4]);
            ensemble.run_for((1 + 20 * step) * MILLI);
            let voters = [0, 1, 2];
            ensemble.inject(Fault::OneWay {
                from: set_of(voters),
                to: set_of([DEAF_WINNER]),
            });

            let took = ensemble.wait_for_leader_among(&voters);
            assert!(took < INIT_LIMIT / 3, "step {step}: {took} µs");
        }
    });
}

/// Regression: in a rolling update, two members had new addresses that the others did not know. They elected themselves
/// in turn, thousands of times, although both could have followed the third.
#[test]
fn the_only_member_that_a_quorum_reaches_leads_within_seconds() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        ensemble.create(0, "/before", b"");
        ensemble.run_for(SECOND);

        ensemble.kill(&[1, 2]);
        for (node, target) in [(0, 1), (0, 2), (1, 2), (2, 1)] {
            ensemble.inject(Fault::StaleDns { node, target });
        }
        ensemble.spawn(&[1, 2]);
        ensemble.run_for(8 * SECOND);

        let status = ensemble.status();
        assert!(status[0].leads, "{status:?}");
        assert!(status.iter().all(|server| server.is_serving), "{status:?}");
        for node in ensemble.all() {
            let elections = ensemble.metric(node, "zk_looking_count");
            assert!(elections <= 10, "n{node} began {elections} elections");
        }
    });
}

/// Regression: each unreachable winner doubled the timeout. The first winners were therefore candidates again before
/// the last one had yielded.
#[test]
fn several_unreachable_winners_yield_in_turn() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 7, Settings::default());
        let leader = ensemble.wait_for_agreement();
        let followers = ensemble.all_but(&[leader]);
        for &target in &followers[1..] {
            for &node in followers.iter().filter(|node| **node != target) {
                ensemble.inject(Fault::StaleDns { node, target });
            }
        }
        ensemble.run_for(SECOND);

        ensemble.kill(&[leader]);
        let took = ensemble.wait_for("other leader", |servers| servers[followers[0]].leads);
        assert!(took < INIT_LIMIT, "{took} µs");
    });
}

/// Regression: an unreachable winner yielded only if the other members were a quorum without its vote.
#[test]
fn a_winner_that_its_only_voter_cannot_reach_votes_for_that_voter() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        assert_eq!(ensemble.wait_for_agreement(), 2);
        ensemble.inject(Fault::StaleDns { node: 0, target: 1 });
        ensemble.run_for(SECOND);

        ensemble.kill(&[2]);
        let took = ensemble.wait_for("other leader", |servers| servers[0].leads);
        assert!(took < 3 * SECOND, "{took} µs");
    });
}

/// Lets the ensemble serve for a second, and keeps `node` down for another. Returns the next leader.
fn leader_after_restart(ensemble: &mut SimEnsemble, node: usize) -> usize {
    ensemble.run_for(SECOND);
    ensemble.kill(&[node]);
    ensemble.run_for(SECOND);
    ensemble.spawn(&[node]);
    ensemble.wait_for_agreement()
}

/// Regression: the unreachable member was a candidate again as soon as it had served. The voters then waited for it in
/// each election, until the restarting member was back and won.
#[test]
fn a_member_that_keeps_restarting_does_not_win_while_the_voters_wait_for_an_unreachable_one() {
    const UNREACHABLE: usize = 3;
    const RESTARTING: usize = 4;
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 5, Settings::default());
        assert_eq!(ensemble.wait_for_agreement(), RESTARTING);
        for node in 0..UNREACHABLE {
            let target = UNREACHABLE;
            ensemble.inject(Fault::StaleDns { node, target });
        }

        for expected_leader in [RESTARTING, 2] {
            assert_eq!(leader_after_restart(&mut ensemble, RESTARTING), expected_leader);
        }
    });
}

/// Regression: each unreachable member yielded in only one further election, so the two took turns as the winner.
#[test]
fn a_member_that_keeps_restarting_does_not_win_while_two_unreachable_ones_take_turns() {
    const RESTARTING: usize = 4;
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 5, Settings::default());
        assert_eq!(ensemble.wait_for_agreement(), RESTARTING);
        for (node, target) in [(0, 2), (1, 2), (3, 2), (0, 3), (1, 3), (2, 3)] {
            ensemble.inject(Fault::StaleDns { node, target });
        }

        for expected_leader in [RESTARTING, RESTARTING, 1] {
            assert_eq!(leader_after_restart(&mut ensemble, RESTARTING), expected_leader);
        }
    });
}

/// The winner has a write that the other member lacks. No leader is possible until the other member learns the winner's
/// address.
#[test]
fn an_unreachable_winner_never_yields_to_a_shorter_history() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        assert_eq!(ensemble.wait_for_agreement(), 2);
        ensemble.kill(&[0]);
        ensemble.create(2, "/acknowledged", b"");
        ensemble.kill(&[2]);

        let stale = ensemble.inject(Fault::StaleDns { node: 0, target: 1 });
        ensemble.spawn(&[0]);
        ensemble.run_for(20 * SECOND);
        assert!(ensemble.status().iter().all(|server| !server.is_serving));

        ensemble.lift(stale);
        assert_eq!(ensemble.wait_for_agreement(), 1);
        ensemble
            .session(0)
            .exists("/acknowledged", NO_WATCH)
            .expect("it was acknowledged");
        let elections = ensemble.metric(0, "zk_looking_count");
        assert!(elections <= 10, "{elections} elections");
    });
}

/// Regression: the member waited for a quorum of others to confirm the leader.
#[test]
fn a_restarted_member_that_reaches_only_the_leader_joins_it() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [_, follower, other] = ensemble.roles();
        ensemble.create(follower, "/before", b"");

        ensemble.partition([follower], [other]);
        ensemble.kill(&[follower]);
        ensemble.spawn(&[follower]);
        let took = ensemble.wait_until_serving(&[follower]);
        assert!(took < 2 * SECOND, "{took} µs");
    });
}

#[test]
fn the_leader_warns_about_a_voter_that_could_not_take_over() {
    for_seeds(1, |seed| {
        let ensemble = SimEnsemble::start(seed.with_log(), 3, Settings::default());
        assert_eq!(ensemble.wait_for_agreement(), 2);

        let stale = ensemble.inject(Fault::StaleDns { node: 0, target: 1 });
        ensemble.run_for(16 * SECOND);
        ensemble.assert_logged(
            2,
            "member 2 could not take over as leader: member 1 cannot connect to its quorum port",
        );
        assert_eq!(ensemble.metric(2, "zk_member_1_reachable"), 1);
        assert_eq!(ensemble.metric(2, "zk_member_2_reachable"), 0);

        ensemble.lift(stale);
        ensemble.run_for(7 * SECOND);
        ensemble.assert_logged(2, "the other voters reach the quorum port of member 2 again");
    });
}

/// Regression: the hub passed on the vote for the last member, although that member could not hear a quorum. No leader
/// was ever elected.
#[test]
fn the_hub_of_a_star_leads() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 5, Settings::default());
        // Only the links of member 0 remain.
        for node in 1..4 {
            ensemble.partition([node], node + 1..5);
        }

        ensemble.wait_for("hub", |servers| {
            servers[0].leads && servers.iter().all(|server| server.is_serving)
        });
    });
}

/// Regression: member 3 heard no quorum, but stayed a candidate, because it counted its connection to a paused process.
#[test]
fn a_paused_voter_does_not_keep_a_member_a_candidate() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 4, Settings::default());
        ensemble.pause(1);
        ensemble.partition([0], [3]);
        ensemble.wait_for("other leader", |servers| servers[2].leads);
    });
}

/// Regression: member 3 heard no quorum, but stayed a candidate, because it counted a paused process. The paused
/// member's last report dated from before it joined, and described it as empty.
#[test]
fn a_paused_voter_that_joined_late_does_not_keep_a_member_a_candidate() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::prepare(seed, 4, Settings::with(&[QUORUM_BOOTSTRAP]));
        ensemble.restart(&[0, 2, 3]);
        ensemble.restart(&[1]);
        assert_eq!(ensemble.wait_for_agreement(), 3);

        ensemble.pause(1);
        ensemble.partition([0], [3]);
        ensemble.wait_for("other leader", |servers| servers[2].leads);
    });
}

/// Regression: the winner did not yield, because the others might have needed the vote of a member that had last
/// reported to be empty. That member had long been silent.
#[test]
fn a_paused_voter_that_joined_late_does_not_keep_an_unreachable_winner_from_yielding() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::prepare(seed, 5, Settings::with(&[QUORUM_BOOTSTRAP]));
        ensemble.restart(&[0, 2, 3, 4]);
        ensemble.run_for(SECOND);
        ensemble.restart(&[1]);
        assert_eq!(ensemble.wait_for_agreement(), 4);

        ensemble.pause(1);
        for node in [0, 2] {
            ensemble.inject(Fault::StaleDns { node, target: 3 });
        }
        ensemble.kill(&[4]);
        let took = ensemble.wait_for("other leader", |servers| servers[2].leads);
        assert!(took < INIT_LIMIT / 2, "{took} µs");
    });
}

/// Regression: among five voters, the member waited to hear another follower.
#[test]
fn a_member_that_reaches_only_the_leader_follows_it() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 5, Settings::default());
        let leader = ensemble.wait_for_agreement();
        let member = (leader + 1) % 5;

        ensemble.kill(&[member]);
        ensemble.partition([member], ensemble.all_but(&[member, leader]));
        ensemble.restart(&[member]);
    });
}

/// Regression: the member gave up its candidacy, and then mistook the leader for a candidate that lacked the member's
/// latest writes.
#[test]
fn a_member_in_a_minority_follows_a_leader_that_it_reaches() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 7, Settings::default());
        assert_eq!(ensemble.wait_for_agreement(), 6);
        ensemble.create(0, "/before", b"");

        let minority = [0, 1];
        ensemble.partition(minority, [2, 3, 4, 5]);
        let cut_from_leader = ensemble.partition(minority, [6]);
        ensemble.run_for(8 * SECOND);

        ensemble.lift(cut_from_leader);
        ensemble.wait_until_serving(&minority);
    });
}

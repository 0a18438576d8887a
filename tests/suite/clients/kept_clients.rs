//! Curator, kazoo and the C client stay connected through elections, and their histories are correct.
//!
//! The three programs in `clients` run at the same time against one member, under pipelined load, while the leader is
//! killed. Each checks every reply and event itself, and exits at the first state change or wrong result.

pub(crate) mod libraries;

use std::fs;

use support::ensemble::{Ensemble, Mode, Settings};
use support::server::Kind;
use support::wire::ANY_VERSION;

use self::libraries::{Libraries, Programs};
use crate::under_test;

const KILLS: usize = 20;
/// The most kills in a test that waits for a certain election result. Every election is likely to have that result.
const KILLS_MAX: usize = 100;

/// The leaders before and after a kill.
#[derive(Debug, PartialEq)]
struct Election {
    killed: usize,
    successor: usize,
}

/// Returns settings with which only kills cause elections, however busy the host is.
fn settings() -> Settings {
    Settings::new()
        .line("syncLimit", 120)
        .property("ringkeeper.suspectAfterMs", 60_000)
}

/// Waits for the successor of the `killed` leader, and checks that the clients of `member` make progress. Then restarts
/// the killed leader, and returns the successor.
fn recover(ensemble: &mut Ensemble, killed: usize, member: usize, clients: &mut Libraries) -> usize {
    let leader = ensemble.wait_for_leader();
    let marker = clients.write_marker(ensemble, leader);

    // The clients' member may be suspended, so that it cannot win the election.
    if !ensemble.is_running(member) {
        ensemble.cont(member);
    }

    clients.expect_progress(ensemble, &marker);
    ensemble.restart(killed);
    assert_eq!(
        ensemble.wait_for_agreement(),
        leader,
        "a restart must not cause an election\n{}",
        ensemble.logs()
    );
    leader
}

/// Kills `leader`, restarts it after the election, and returns its successor.
fn replace_leader(ensemble: &mut Ensemble, leader: usize) -> usize {
    // A member that joins an idle ZooKeeper leader late gets a snapshot with the new epoch's zxid, and would win every
    // time. A write gives all members the same zxid.
    let written = ensemble.session(leader).set("/", b"", ANY_VERSION);
    written.expect("the leader serves");

    ensemble.kill(leader);
    ensemble.wait_for_leader();
    ensemble.restart(leader);
    ensemble.wait_for_agreement()
}

/// Kills leaders under the clients of `member`, until `is_done` accepts the list of elections.
///
/// `member` wins an election whenever it has the newest zxid, and its clients must stay connected through that election
/// too. The next kill would close their connections, so the clients are stopped first, and new clients start under
/// another leader. The same applies while ZooKeeper leads, because no connection outlives a ZooKeeper leader.
fn kill_leaders_until(ensemble: &mut Ensemble, member: usize, is_done: impl Fn(&[Election]) -> bool) {
    let programs = Programs::compile();
    let mut elections = Vec::new();
    let kill_disconnects_clients =
        |ensemble: &Ensemble, leader| leader == member || *ensemble.member(leader).kind() == Kind::ZooKeeper395;

    while !is_done(&elections) {
        let mut leader = ensemble.wait_for_agreement();
        while kill_disconnects_clients(ensemble, leader) {
            leader = replace_leader(ensemble, leader);
        }

        let mut clients = Libraries::start(&programs, ensemble, ensemble.address(member));
        while !kill_disconnects_clients(ensemble, leader) && !is_done(&elections) {
            assert!(
                elections.len() < KILLS_MAX,
                "the elections lack a required outcome: {elections:?}"
            );

            ensemble.kill(leader);
            let successor = recover(ensemble, leader, member, &mut clients);
            elections.push(Election {
                killed: leader,
                successor,
            });
            leader = successor;
        }
        clients.finish(ensemble);
    }
    println!("old and new leaders: {elections:?}");
}

/// The follower is suspended during each election, so it never leads, and it always misses writes of the new epoch.
#[test]
#[ignore = "needs other programs"]
fn the_same_clients_of_a_follower_go_through_twenty_leader_kills() {
    let mut ensemble = Ensemble::start(&vec![under_test(); 5], settings());
    let mut leader = ensemble.wait_for_agreement();
    let follower = if leader == 0 { 1 } else { 0 };
    let programs = Programs::compile();
    let mut clients = Libraries::start(&programs, &ensemble, ensemble.address(follower));

    for _ in 0..KILLS {
        // The leader stops first. Otherwise it would complete every write that the follower has forwarded.
        ensemble.stop(leader);
        ensemble.stop(follower);
        ensemble.kill(leader);
        leader = recover(&mut ensemble, leader, follower, &mut clients);
        let mode = ensemble.wait_for("role", |ensemble| ensemble.mode(follower));
        assert_eq!(mode, Mode::Follower);
    }
    clients.finish(&ensemble);
}

#[test]
#[ignore = "needs other programs"]
fn clients_of_a_follower_that_votes_go_through_twenty_leader_kills() {
    let mut ensemble = Ensemble::start(&vec![under_test(); 3], settings());
    kill_leaders_until(&mut ensemble, 0, |elections| elections.len() == KILLS);
}

/// The member with the highest id wins unless it is behind.
#[test]
#[ignore = "needs other programs"]
fn clients_stay_connected_when_their_member_becomes_the_leader() {
    let mut ensemble = Ensemble::start(&vec![under_test(); 3], settings());
    let member = 2;
    let has_won = |elections: &[Election]| elections.iter().any(|election| election.successor == member);
    kill_leaders_until(&mut ensemble, member, has_won);
}

#[test]
#[ignore = "needs other programs"]
fn clients_stay_connected_when_a_reloaded_priority_moves_leadership() {
    let ensemble = Ensemble::start(&vec![under_test(); 3], settings());
    let leader = ensemble.wait_for_agreement();
    let preferred = (leader + 1) % 3;
    let programs = Programs::compile();
    let mut clients = Libraries::start(&programs, &ensemble, ensemble.address(leader));

    let path = ensemble.member(preferred).config_path();
    let text = fs::read_to_string(&path).unwrap();
    fs::write(&path, format!("{text}\nringkeeper.leaderPriority=2\n")).unwrap();

    ensemble.member(preferred).send_signal("HUP");
    ensemble.wait_for("the preferred leader", |ensemble| {
        (ensemble.leader() == Some(preferred)).then_some(())
    });

    let marker = clients.write_marker(&ensemble, preferred);
    clients.expect_progress(&ensemble, &marker);
    clients.finish(&ensemble);
}

#[test]
#[ignore = "needs other programs"]
fn clients_of_an_observer_stay_connected() {
    let mut ensemble = Ensemble::start(&vec![under_test(); 4], settings().observers(1));
    let observer = 3;
    kill_leaders_until(&mut ensemble, observer, |elections| elections.len() == 5);
}

#[test]
#[ignore = "needs other programs"]
fn clients_stay_connected_when_the_new_leader_is_java() {
    let mut ensemble = Ensemble::start(&[under_test(), under_test(), Kind::ZooKeeper395], settings());
    let to_java = Election {
        killed: 1,
        successor: 2,
    };
    kill_leaders_until(&mut ensemble, 0, |elections| elections.contains(&to_java));
}

//! Members that restart with their first zoo.cfg use the member list that is stored with their data.
//!
//! They used to take the configured list as the committed one. A minority could then elect a second leader, and a
//! majority could fail to elect any.

use support::wire::{Writer, frame, opcode};

use super::ensemble::{INIT_LIMIT, Settings, SimEnsemble};
use super::{SEEDS, Seed, for_seeds};
use sim::ensemble::{PORT_SHIFT, QUORUM_PORT, line, shifted_line};
use sim::faults::damage::Damage;
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};

const DYNAMIC: [&str; 2] = ["reconfigEnabled=true", "skipACL=yes"];
const ALL: [NodeId; 5] = [0, 1, 2, 3, 4];
const STORED_LIST: &str = "committed-members";

/// Encodes the body of a reconfig request that applies to any version.
fn change(joining: Option<&str>, leaving: Option<&str>) -> Vec<u8> {
    [joining, leaving, None]
        .into_iter()
        .fold(Writer::new(), |all, text| all.buffer(text.map(str::as_bytes)))
        .long(-1)
        .done()
}

fn served_members(ensemble: &SimEnsemble, node: NodeId) -> usize {
    let (data, _) = ensemble
        .session(node)
        .get("/zookeeper/config", false)
        .expect("it is world-readable");
    String::from_utf8(data.expect("it has data"))
        .expect("it is text")
        .matches("server.")
        .count()
}

/// Starts three members, and adds two more. Each of those lists the first three and itself.
fn grown(seed: Seed) -> SimEnsemble {
    let mut ensemble = SimEnsemble::prepare(
        seed,
        3,
        Settings {
            joiners: 2,
            ..Settings::with(&DYNAMIC)
        },
    );
    ensemble.restart(&[0, 1, 2]);
    ensemble.restart(&[3, 4]);
    let joining = [3, 4].map(|node| line(node, "participant")).join(",");
    ensemble
        .session(0)
        .call(opcode::RECONFIG, &change(Some(&joining), None))
        .expect("all members run");
    ensemble.session(0).create("/grown", b"", 0).expect("it serves");
    ensemble.run_for(SECOND);
    ensemble
}

fn assert_no_leader(ensemble: &mut SimEnsemble, members: &[NodeId]) {
    let changes = |ensemble: &SimEnsemble| {
        ensemble
            .status()
            .iter()
            .map(|status| status.role_changes)
            .sum::<usize>()
    };
    let before = changes(ensemble);
    ensemble.spawn(members);
    ensemble.run_for(INIT_LIMIT);
    assert_eq!(changes(ensemble), before, "a minority has served");
}

/// The leader used to accept both, and to compute the second list without the first change.
#[test]
fn of_two_changes_that_arrive_together_the_second_is_refused() {
    const RECONFIG_IN_PROGRESS: i32 = -14;
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::with(&DYNAMIC));
        let [leader, one, other] = ensemble.roles();
        let mut session = ensemble.session(leader);
        let pauses = [one, other].map(|node| ensemble.pause(node));
        for node in 0..2 {
            let body = change(Some(&line(node, "participant")), None);
            session.connection().send(&frame(
                &Writer::new()
                    .int(node as i32 + 1)
                    .int(opcode::RECONFIG)
                    .raw(&body)
                    .done(),
            ));
        }
        ensemble.run_for(50 * MILLI);
        for pause in pauses {
            ensemble.lift(pause);
        }
        assert_eq!(
            [(); 2].map(|()| session.receive_reply().expect("it answers").err),
            [0, RECONFIG_IN_PROGRESS]
        );
    });
}

#[test]
fn a_minority_with_stale_files_elects_no_leader() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = grown(seed);
        let [leader, follower, third] = ensemble.roles();
        let minority = [leader, follower];
        let majority = [third, 3, 4];
        // The minority logs the removal of the new members, which cannot commit.
        let mut session = ensemble.session(leader);
        ensemble.run_for(10 * MILLI);
        let pauses = majority.map(|node| ensemble.pause(node));
        session.send(opcode::RECONFIG, &change(None, Some("4,5")));
        ensemble.run_for(100 * MILLI);
        let end_of_removal = format!("{}\nversion=", line(2, "participant").replace(';', ";0.0.0.0:"));
        assert!(
            minority
                .iter()
                .all(|node| ensemble.find_in_log(*node, &end_of_removal).is_some())
        );
        ensemble.kill(&ALL);
        for pause in pauses {
            ensemble.lift(pause);
        }
        assert_no_leader(&mut ensemble, &minority);
        ensemble.kill(&ALL);

        ensemble.restart(&majority);
        ensemble.session(3).create("/later", b"", 0).expect("it serves");
        ensemble.restart(&minority);
        assert!(ensemble.session(leader).exists("/later", false).is_ok());

        // The removal was truncated, and the list of five is still stored.
        ensemble.kill(&ALL);
        ensemble.restart(&[leader, 3, 4]);
        assert_eq!(served_members(&ensemble, leader), 5);
    });
}

#[test]
fn a_majority_with_stale_files_serves_within_five_seconds() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = grown(seed);
        ensemble.kill(&ALL);
        ensemble.spawn(&[2, 3, 4]);
        assert!(ensemble.wait_until_serving(&[2, 3, 4]) < 5 * SECOND);
        ensemble.session(2).create("/later", b"", 0).expect("it serves");
        assert_eq!(served_members(&ensemble, 2), 5);
    });
}

/// Regression: the member exited, and advised the operator to configure the list that it had only logged.
#[test]
fn a_proposal_to_move_all_members_does_not_prevent_a_start() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&DYNAMIC));
        let [leader, one, other] = ensemble.roles();
        let mut session = ensemble.session(leader);
        let pauses = [one, other].map(|node| ensemble.pause(node));
        let moved = [0, 1, 2].map(|node| shifted_line(node, "participant", PORT_SHIFT));
        session.send(opcode::RECONFIG, &change(Some(&moved.join(",")), None));
        ensemble.run_for(100 * MILLI);
        let new_port = format!(":{}:", QUORUM_PORT + PORT_SHIFT);
        assert!(ensemble.find_in_log(leader, &new_port).is_some());
        ensemble.kill(&ensemble.all());
        for pause in pauses {
            ensemble.lift(pause);
        }

        ensemble.restart(&[one, other]);
        ensemble.session(one).create("/later", b"", 0).expect("it serves");
        ensemble.restart(&[leader]);
        assert!(ensemble.session(leader).exists("/later", false).is_ok());
    });
}

/// Regression: the edit replaced the list that had removed the member. It then adopted an older list from a member that had
/// missed the removal, and the two elected a second leader.
#[test]
fn a_member_with_an_edited_list_adopts_none_that_is_older_than_the_one_it_replaced() {
    for_seeds(SEEDS, |seed| {
        let lines = [DYNAMIC[0], DYNAMIC[1], "standaloneEnabled=false", "snapCount=2"];
        let mut ensemble = SimEnsemble::prepare(
            seed,
            3,
            Settings {
                joiners: 1,
                ..Settings::with(&lines)
            },
        );
        ensemble.keep_saved_lists();
        ensemble.restart(&[0, 1, 2]);
        ensemble.run_for(SECOND);
        ensemble.kill(&[2]);
        ensemble.run_for(SECOND);
        ensemble.session(0).send(opcode::RECONFIG, &change(None, Some("2,3")));
        ensemble.run_for(SECOND);
        assert_eq!(served_members(&ensemble, 0), 1);
        // The second start finds the edit in the record, and no longer in the data.
        for _ in 0..2 {
            ensemble.kill(&[0, 1, 2]);
            assert_no_leader(&mut ensemble, &[1, 2]);
        }

        ensemble.restart(&[0]);
        ensemble.wait_until_serving(&[1]);
        assert_eq!(served_members(&ensemble, 1), 1);
    });
}

/// Regression: after an upgrade, members also required a quorum of the list before the last one, long after that had
/// committed. An earlier release stores no list.
#[test]
fn a_list_that_a_later_epoch_follows_is_committed() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = grown(seed);
        ensemble.kill(&ALL);
        ensemble.restart(&[2, 3, 4]);
        ensemble.session(2).close();
        ensemble.run_for(SECOND);
        ensemble.kill(&ALL);
        for node in [2, 3, 4] {
            let stored = ensemble.files(node, STORED_LIST);
            ensemble.disk(node, |disk| disk.remove_unrecorded(&stored[0]));
        }
        ensemble.restart(&[2, 3, 4]);
    });
}

#[test]
fn a_damaged_member_keeps_the_list_through_healing() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = grown(seed);
        ensemble.kill(&ALL);
        ensemble.damage(0, |disk| assert!(!Damage::DeletedLog.apply(disk).is_empty()));
        assert_no_leader(&mut ensemble, &[0]);
        ensemble.restart(&[2, 3, 4]);
        ensemble.wait_until_serving(&[0]);
        assert_eq!(ensemble.status()[0].damaged_starts, 1);
        ensemble.kill(&ALL);
        ensemble.restart(&[0, 3, 4]);
    });
}

/// Returns one voter and some joiners, all stopped. All have logged the change that adds the joiners, and only the joiners
/// have logged the write after it.
fn stopped_with_joiners_ahead(seed: Seed, joiners: &[NodeId]) -> SimEnsemble {
    let lines = [DYNAMIC[0], DYNAMIC[1], "standaloneEnabled=false"];
    let layout = Some("replica+serve=0/log=1/link=2");
    let mut ensemble = SimEnsemble::prepare(
        seed,
        1,
        Settings {
            joiners: joiners.len(),
            layout,
            ..Settings::with(&lines)
        },
    );
    ensemble.restart(&[0]);
    ensemble.restart(joiners);
    let mut operator = ensemble.session(0);
    let mut writer = ensemble.session(0);
    let pauses: Vec<_> = joiners.iter().map(|node| ensemble.pause(*node)).collect();
    let joining: Vec<_> = joiners.iter().map(|node| line(*node, "participant")).collect();
    operator.send(opcode::RECONFIG, &change(Some(&joining.join(",")), None));
    ensemble.run_for(20 * MILLI);
    let log = ensemble.stall(0, "log");
    writer.send(opcode::SET_DATA, &Writer::new().string("/").buffer(None).int(-1).done());
    ensemble.run_for(20 * MILLI);
    // The leader never reads the acknowledgements.
    let leader = ensemble.pause(0);
    for pause in pauses {
        ensemble.lift(pause);
    }
    ensemble.run_for(20 * MILLI);
    ensemble.kill(&ensemble.all());
    for fault in [log, leader] {
        ensemble.lift(fault);
    }
    ensemble
}

/// Regression: the old voter refused the joiner's promise, which it needed, and the joiner could not be elected.
#[test]
fn a_joiner_that_is_ahead_of_the_only_voter_does_not_prevent_an_election() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = stopped_with_joiners_ahead(seed, &[1]);
        ensemble.restart(&[0, 1]);
        assert_eq!(served_members(&ensemble, 1), 2);
    });
}

/// They may have committed the write, for all that the old voter knows.
#[test]
fn joiners_that_are_ahead_and_form_a_quorum_are_not_truncated() {
    for_seeds(2, |seed| {
        let mut ensemble = stopped_with_joiners_ahead(seed.with_log(), &[1, 2]);
        assert_no_leader(&mut ensemble, &[0, 1, 2]);
        ensemble.run_for(INIT_LIMIT);
        ensemble.assert_logged(0, "voters that an interrupted reconfig adds have a longer log");
    });
}

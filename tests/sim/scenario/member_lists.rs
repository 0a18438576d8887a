//! Members that restart with their first zoo.cfg use the member list that is stored with their data.
//!
//! The list in zoo.cfg may be stale. If members took it as the committed list, a minority could elect a second leader,
//! and a majority could fail to elect any.

use proto::record::{ANY_VERSION, NO_WATCH};
use support::client::Connection;
use support::wire::{Writer, code, opcode};

use super::ensemble::{INIT_LIMIT, Session, Settings, SimEnsemble};
use super::request::{self};
use super::{SEEDS, Seed, for_seeds};
use sim::disk::{Calls, FileKind};
use sim::ensemble::{PORT_SHIFT, QUORUM_PORT, line, shifted_line};
use sim::faults::Fault;
use sim::faults::damage::Damage;
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};

const ALLOWS_RECONFIG: &str = "reconfigEnabled=true";
const SKIPS_ACL: &str = "skipACL=yes";
pub(crate) const DYNAMIC: [&str; 2] = [ALLOWS_RECONFIG, SKIPS_ACL];
const ALL: [NodeId; 5] = [0, 1, 2, 3, 4];
const STORED_LIST_FILE: &str = "committed-members";

/// Encodes a reconfig that adds or replaces the members with these lines.
pub(crate) fn add_members(lines: &[String]) -> Vec<u8> {
    reconfig(Some(&lines.join(",")), None)
}

/// Encodes a reconfig that removes the members with these ids, which are separated by commas.
pub(crate) fn remove_members(ids: &str) -> Vec<u8> {
    reconfig(None, Some(ids))
}

/// Encodes a reconfig that replaces all members with those in these lines.
pub(crate) fn replace_members(lines: &[String]) -> Vec<u8> {
    let joining = None;
    let leaving = None;
    Writer::new()
        .buffer(joining)
        .buffer(leaving)
        .buffer(Some(lines.join(",").as_bytes()))
        .long(ANY_VERSION.into())
        .done()
}

fn reconfig(joining: Option<&str>, leaving: Option<&str>) -> Vec<u8> {
    let complete_list = None;
    Writer::new()
        .buffer(joining.map(str::as_bytes))
        .buffer(leaving.map(str::as_bytes))
        .buffer(complete_list)
        .long(ANY_VERSION.into())
        .done()
}

/// Returns the list that a server gives to its clients.
pub(crate) fn served_list(ensemble: &SimEnsemble, node: NodeId) -> String {
    let mut session = ensemble.session(node);
    let (data, _) = session
        .get("/zookeeper/config", NO_WATCH)
        .expect("it is world-readable");
    String::from_utf8(data.expect("it has data")).expect("it is text")
}

fn served_members(ensemble: &SimEnsemble, node: NodeId) -> usize {
    served_list(ensemble, node).matches("server.").count()
}

fn role_changes(ensemble: &SimEnsemble) -> usize {
    ensemble.status().iter().map(|status| status.role_changes).sum()
}

/// Starts three members, and adds two more. The configuration of each new member lists the first three and itself.
fn start_grown_to_five(seed: Seed) -> SimEnsemble {
    let settings = Settings {
        joiners: 2,
        ..Settings::with(&DYNAMIC)
    };
    let mut ensemble = SimEnsemble::prepare(seed, 3, settings);
    ensemble.restart(&[0, 1, 2]);
    ensemble.restart(&[3, 4]);

    let joining = add_members(&[line(3, "participant"), line(4, "participant")]);
    ensemble
        .session(0)
        .call(opcode::RECONFIG, &joining)
        .expect("all members run");
    ensemble.create(0, "/grown", b"");
    ensemble.run_for(SECOND);
    ensemble
}

/// The members that have logged an interrupted change.
#[derive(Clone, Copy, PartialEq)]
enum LoggedBy {
    All,
    Leader,
}

/// Sends `change` to the leader, which is the first of `members`, and kills them before any has committed it.
fn kill_during_change(ensemble: &mut SimEnsemble, members: [NodeId; 3], change: &[u8], logged_by: LoggedBy) {
    let [leader, learners @ ..] = members;
    let mut operator = ensemble.session(leader);
    let mut pauses = Vec::from(learners.map(|node| ensemble.pause(node)));
    operator.send(opcode::RECONFIG, change);
    ensemble.run_for(50 * MILLI);

    // The leader never reads the acknowledgements.
    let leader_pause = ensemble.pause(leader);
    if logged_by == LoggedBy::All {
        ensemble.lift_all(pauses.drain(..));
        ensemble.run_for(50 * MILLI);
    }
    ensemble.kill(&members);
    ensemble.lift_all(pauses);
    ensemble.lift(leader_pause);
}

/// Starts `members`, and asserts that none serves within `initLimit`.
fn assert_no_leader(ensemble: &mut SimEnsemble, members: &[NodeId]) {
    let before = role_changes(ensemble);
    ensemble.spawn(members);
    ensemble.run_for(INIT_LIMIT);
    assert_eq!(role_changes(ensemble), before, "a minority has served");
}

/// Regression: the member served alone.
#[test]
fn a_member_without_its_configured_list_exits_and_keeps_its_stored_one() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = start_grown_to_five(seed);
        ensemble.kill(&[0]);
        ensemble.change_setup(|setup| setup.deployment.is_standalone = true);
        ensemble.spawn(&[0]);
        let cause = ensemble.wait_for_exit(0);
        assert!(cause.contains("has lost its server.N lines"), "{cause}");
        assert!(!ensemble.files(0, STORED_LIST_FILE).is_empty());

        ensemble.change_setup(|setup| setup.deployment.is_standalone = false);
        ensemble.restart(&[0]);
        assert_eq!(served_members(&ensemble, 0), 5);
    });
}

/// Regression: the leader accepted both changes, and computed the second list without the first change.
#[test]
fn of_two_changes_that_arrive_together_the_second_is_refused() {
    const RECONFIG_IN_PROGRESS: i32 = -14;
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::with(&DYNAMIC));
        let [leader, follower, other] = ensemble.roles();
        let mut session = ensemble.session(leader);
        let pauses = [follower, other].map(|node| ensemble.pause(node));

        for (xid, node) in [(1, 0), (2, 1)] {
            let body = add_members(&[line(node, "participant")]);
            let message = Writer::new().int(xid).int(opcode::RECONFIG).raw(&body);
            session.connection().send_frame(&message.done());
        }
        ensemble.run_for(50 * MILLI);
        ensemble.lift_all(pauses);

        let first = session.receive_reply().expect("it answers");
        let second = session.receive_reply().expect("it answers");
        assert_eq!(first.err, code::OK);
        assert_eq!(second.err, RECONFIG_IN_PROGRESS);
    });
}

#[test]
fn a_minority_with_stale_files_elects_no_leader() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = start_grown_to_five(seed);
        let [leader, follower, third] = ensemble.roles();
        let minority = [leader, follower];
        let majority = [third, 3, 4];

        // The minority logs the removal of the new members, which cannot commit.
        let mut session = ensemble.session(leader);
        ensemble.run_for(10 * MILLI);
        let pauses = majority.map(|node| ensemble.pause(node));
        session.send(opcode::RECONFIG, &remove_members("4,5"));
        ensemble.run_for(100 * MILLI);
        let last_remaining = line(2, "participant").replace(';', ";0.0.0.0:");
        let end_of_removal = format!("{last_remaining}\nversion=");
        for node in minority {
            assert!(ensemble.find_in_log(node, &end_of_removal).is_some());
        }

        ensemble.kill(&ALL);
        ensemble.lift_all(pauses);
        assert_no_leader(&mut ensemble, &minority);
        ensemble.kill(&ALL);

        ensemble.restart(&majority);
        ensemble.create(3, "/later", b"");
        ensemble.restart(&minority);
        assert!(ensemble.session(leader).exists("/later", NO_WATCH).is_ok());

        // The removal was truncated, and the list of five is still stored.
        ensemble.kill(&ALL);
        ensemble.restart(&[leader, 3, 4]);
        assert_eq!(served_members(&ensemble, leader), 5);
    });
}

#[test]
fn a_majority_with_stale_files_serves_within_five_seconds() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = start_grown_to_five(seed);

        ensemble.kill(&ALL);
        ensemble.spawn(&[2, 3, 4]);
        let took = ensemble.wait_until_serving(&[2, 3, 4]);
        assert!(took < 5 * SECOND);

        ensemble.create(2, "/later", b"");
        assert_eq!(served_members(&ensemble, 2), 5);
    });
}

/// Regression: the member exited at its start, and advised the operator to configure a list that was logged but never
/// committed.
#[test]
fn a_proposal_to_move_all_members_does_not_prevent_a_start() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&DYNAMIC));
        let [leader, follower, other] = ensemble.roles();
        let mut session = ensemble.session(leader);
        let pauses = [follower, other].map(|node| ensemble.pause(node));

        let moved = [0, 1, 2].map(|node| shifted_line(node, "participant", PORT_SHIFT));
        session.send(opcode::RECONFIG, &add_members(&moved));
        ensemble.run_for(100 * MILLI);
        let new_port = format!(":{}:", QUORUM_PORT + PORT_SHIFT);
        assert!(ensemble.find_in_log(leader, &new_port).is_some());

        ensemble.kill(&ensemble.all());
        ensemble.lift_all(pauses);

        ensemble.restart(&[follower, other]);
        ensemble.create(follower, "/later", b"");
        ensemble.restart(&[leader]);
        assert!(ensemble.session(leader).exists("/later", NO_WATCH).is_ok());
    });
}

/// Regression: the members took their own data for that of another ensemble and exited, because their first zoo.cfg
/// had none of its addresses.
#[test]
fn members_that_have_all_moved_start_with_stale_files() {
    const MEMBERS: [NodeId; 3] = [0, 1, 2];
    for_seeds(2, |seed| {
        let settings = Settings {
            joiners: 1,
            ..Settings::with(&DYNAMIC)
        };
        let mut ensemble = SimEnsemble::prepare(seed, 3, settings);
        ensemble.restart(&MEMBERS);
        for node in MEMBERS {
            let moved = add_members(&[shifted_line(node, "participant", PORT_SHIFT)]);
            let leader = ensemble.wait_for_agreement();
            ensemble.session(leader).send(opcode::RECONFIG, &moved);
            ensemble.run_for(2 * SECOND);
        }

        ensemble.kill(&MEMBERS);
        ensemble.restart(&MEMBERS);
        let new_port = format!(":{}:", QUORUM_PORT + PORT_SHIFT);
        assert_eq!(served_list(&ensemble, 0).matches(&new_port).count(), MEMBERS.len());
    });
}

/// Regression: an operator's edit replaced the member list that had removed this member. The member then adopted an
/// older list from another member, which had missed the removal, and the two elected a second leader.
#[test]
fn a_member_with_an_edited_list_adopts_none_that_is_older_than_the_one_it_replaced() {
    for_seeds(SEEDS, |seed| {
        let lines = [ALLOWS_RECONFIG, SKIPS_ACL, "standaloneEnabled=false", "snapCount=2"];
        let settings = Settings {
            joiners: 1,
            ..Settings::with(&lines)
        };
        let mut ensemble = SimEnsemble::prepare(seed, 3, settings);
        ensemble.keep_saved_lists();

        ensemble.restart(&[0, 1, 2]);
        ensemble.run_for(SECOND);
        ensemble.kill(&[2]);
        ensemble.run_for(SECOND);
        ensemble.session(0).send(opcode::RECONFIG, &remove_members("2,3"));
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

/// Regression: no leader was elected. The edited member ignored the list in effect, because that was older than the
/// proposal in its log. It therefore voted for itself, and the others needed its vote but could not elect it.
#[test]
fn a_member_with_an_edited_list_votes_in_the_interrupted_change_that_adds_it() {
    const REMOVED: NodeId = 2;
    for_seeds(SEEDS, |seed| {
        let settings = Settings {
            joiners: 1,
            ..Settings::with(&DYNAMIC)
        };
        let mut ensemble = SimEnsemble::prepare(seed.with_log(), 4, settings);
        ensemble.keep_saved_lists();
        ensemble.restart(&[0, 1, REMOVED, 3]);
        ensemble.session(0).send(opcode::RECONFIG, &remove_members("3,4"));
        ensemble.run_for(SECOND);
        ensemble.kill(&[3]);
        assert_eq!(served_members(&ensemble, REMOVED), 2);

        let leader = ensemble.wait_for_agreement();
        let follower = 1 - leader;
        let follower_id = (follower + 1).to_string();
        let swap = reconfig(Some(&line(REMOVED, "participant")), Some(&follower_id));
        kill_during_change(&mut ensemble, [leader, follower, REMOVED], &swap, LoggedBy::All);

        ensemble.restart(&[0, 1, REMOVED]);
        ensemble.assert_logged(REMOVED, "the configured member list was edited");
        ensemble.run_for(SECOND);
        ensemble.kill(&[follower]);
        ensemble.wait_until_serving(&[leader, REMOVED]);
        ensemble.create(REMOVED, "/swapped", b"");
    });
}

/// Regression: the edited file kept its version, which was lower than that of the interrupted change. A new member
/// received that change with the log, and took it for the list in effect.
#[test]
fn a_change_that_an_edit_has_replaced_does_not_return() {
    for_seeds(SEEDS, |seed| assert_edit_replaces_change(seed, LoggedBy::All));
}

/// Only the old leader's list loses its version, and that member must still accept the others.
#[test]
fn an_edit_also_replaces_a_change_that_only_the_leader_has_logged() {
    for_seeds(SEEDS, |seed| assert_edit_replaces_change(seed, LoggedBy::Leader));
}

/// Interrupts a change that adds two observers, and edits the saved lists to add only one. Asserts that all members
/// then serve with the edited list, also after a restart.
fn assert_edit_replaces_change(seed: Seed, logged_by: LoggedBy) {
    const ADDED: NodeId = 3;
    let settings = Settings {
        joiners: 2,
        ..Settings::with(&DYNAMIC)
    };
    let mut ensemble = SimEnsemble::prepare(seed, 3, settings);
    ensemble.keep_saved_lists();
    ensemble.restart(&[0, 1, 2]);
    ensemble.run_for(SECOND);

    let observers = [ADDED, 4].map(|node| line(node, "observer"));
    let members @ [leader, follower, other] = ensemble.roles();
    kill_during_change(&mut ensemble, members, &add_members(&observers), logged_by);
    for node in members {
        ensemble.edit_saved_list(node, &line(ADDED, "observer"));
    }

    let running = [0, 1, 2, ADDED];
    for _ in 0..2 {
        // The first quorum needs the old leader.
        ensemble.restart(&[leader, follower]);
        ensemble.restart(&[other, ADDED]);
        ensemble.run_for(SECOND);
        for node in running {
            assert_eq!(served_members(&ensemble, node), running.len(), "n{node}");
        }
        ensemble.kill(&running);
    }
}

/// Regression: an earlier release stores no member list. After an upgrade, members therefore also required a quorum of
/// the previous list, long after the last change was committed.
#[test]
fn a_list_that_a_later_epoch_follows_is_committed() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = start_grown_to_five(seed);
        ensemble.kill(&ALL);
        ensemble.restart(&[2, 3, 4]);
        ensemble.session(2).close();
        ensemble.run_for(SECOND);
        ensemble.kill(&ALL);

        for node in [2, 3, 4] {
            let stored = ensemble.files(node, STORED_LIST_FILE);
            ensemble.disk(node, |disk| disk.remove_unrecorded(&stored[0]));
        }
        ensemble.restart(&[2, 3, 4]);
    });
}

#[test]
fn a_member_exits_if_the_sync_of_its_stored_list_fails() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&DYNAMIC));
        let [leader, follower, _] = ensemble.roles();
        let mut operator = ensemble.session(leader);
        // The follower records the end of its log meanwhile, so that its next such sync is that of the list.
        ensemble.run_for(5 * SECOND);

        ensemble.inject(Fault::FailingCall {
            node: follower,
            calls: Calls::Syncs(FileKind::Other),
        });
        operator.send(opcode::RECONFIG, &add_members(&[line(leader, "participant")]));
        let exit = ensemble.wait_for_exit(follower);
        assert!(exit.contains(STORED_LIST_FILE), "{exit}");
    });
}

#[test]
fn a_damaged_member_keeps_the_list_through_healing() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = start_grown_to_five(seed);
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

/// Returns one voter and some joiners, all stopped. All have logged the change that adds the joiners, and only the
/// joiners have logged the write after it.
fn stopped_with_joiners_ahead(seed: Seed, joiners: &[NodeId]) -> SimEnsemble {
    let lines = [ALLOWS_RECONFIG, SKIPS_ACL, "standaloneEnabled=false"];
    let layout = Some("replica+serve=0/log=1/link=2");
    let settings = Settings {
        joiners: joiners.len(),
        layout,
        ..Settings::with(&lines)
    };
    let mut ensemble = SimEnsemble::prepare(seed, 1, settings);
    ensemble.restart(&[0]);
    ensemble.restart(joiners);
    let mut operator = ensemble.session(0);
    let mut writer = ensemble.session(0);

    let pauses: Vec<_> = joiners.iter().map(|node| ensemble.pause(*node)).collect();
    let joining: Vec<_> = joiners.iter().map(|node| line(*node, "participant")).collect();
    operator.send(opcode::RECONFIG, &add_members(&joining));
    ensemble.run_for(20 * MILLI);

    let log_stall = ensemble.stall(0, "log");
    writer.send(opcode::SET_DATA, &request::set_data("/", None));
    ensemble.run_for(20 * MILLI);

    // The leader never reads the acknowledgements.
    let leader_pause = ensemble.pause(0);
    ensemble.lift_all(pauses);
    ensemble.run_for(20 * MILLI);

    ensemble.kill(&ensemble.all());
    ensemble.lift_all([log_stall, leader_pause]);
    ensemble
}

/// Regression: no leader could be elected. The old voter needed the joiner's promise, but refused it because the joiner
/// was ahead. The joiner could not be elected either.
#[test]
fn a_joiner_that_is_ahead_of_the_only_voter_does_not_prevent_an_election() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = stopped_with_joiners_ahead(seed, &[1]);
        ensemble.restart(&[0, 1]);
        assert_eq!(served_members(&ensemble, 1), 2);
    });
}

/// The joiners are a quorum of the new list, so the old voter cannot rule out that they have committed the write. The
/// old voter must not lead, because it would truncate that write.
#[test]
fn joiners_that_are_ahead_and_form_a_quorum_are_not_truncated() {
    for_seeds(2, |seed| {
        let mut ensemble = stopped_with_joiners_ahead(seed.with_log(), &[1, 2]);
        assert_no_leader(&mut ensemble, &[0, 1, 2]);
        ensemble.run_for(INIT_LIMIT);
        ensemble.assert_logged(0, "voters that an interrupted reconfig adds have a longer log");
    });
}

/// Regression: the member had connected as an observer before it learned of its promotion. It acknowledged nothing for
/// the rest of the term, so the leader lost its quorum with the next voter.
#[test]
fn an_observer_that_the_next_leader_promotes_acknowledges_proposals() {
    for_seeds(SEEDS, |seed| {
        let settings = Settings {
            observers: 1,
            ..Settings::with(&DYNAMIC)
        };
        let mut ensemble = SimEnsemble::start(seed, 3, settings);
        let observer = 3;
        let leader = ensemble.wait_for_agreement();
        let followers = ensemble.all_but(&[leader, observer]);
        let voters = [leader, followers[0], followers[1]];
        let promotion = add_members(&[line(observer, "participant")]);
        kill_during_change(&mut ensemble, voters, &promotion, LoggedBy::All);

        // The observer connects before the next leader is active, so no election tells it of the new list.
        for node in voters {
            ensemble.inject(Fault::SlowDisk { node, times: 100 });
        }
        ensemble.restart(&voters);
        let leader = ensemble.wait_for_agreement();
        let mut writer = ensemble.session(leader);

        let followers = ensemble.all_but(&[leader, observer]);
        ensemble.kill(&followers[..1]);
        let written = writer.call(opcode::SET_DATA, &request::set_data("/", None));
        written.expect("three of four voters run");
    });
}

#[test]
fn a_secure_client_port_survives_other_changes_and_restarts() {
    for_seeds(SEEDS, |seed| {
        let settings = Settings {
            joiners: 1,
            ..Settings::with(&DYNAMIC)
        };
        let mut ensemble = SimEnsemble::prepare(seed, 3, settings);
        ensemble.keep_saved_lists();
        ensemble.restart(&[0, 1, 2]);
        let with_secure_port = |node| format!("{};2281", line(node, "participant"));
        let secure_ports = |ensemble: &SimEnsemble| served_list(ensemble, 0).matches(";0.0.0.0:2281").count();

        let changes = [with_secure_port(0), with_secure_port(1), line(0, "participant")];
        for (change, expected) in changes.into_iter().zip([1, 2, 1]) {
            let request = add_members(&[change]);
            let changed = ensemble.session(0).call(opcode::RECONFIG, &request);
            changed.expect("all members run");
            ensemble.run_for(SECOND);
            assert_eq!(secure_ports(&ensemble), expected);

            ensemble.kill(&[0, 1, 2]);
            ensemble.restart(&[0, 1, 2]);
            assert_eq!(secure_ports(&ensemble), expected, "after a restart");
        }
    });
}

#[test]
fn a_member_serves_its_new_client_port_and_keeps_its_connections() {
    const MOVED_PORT: u16 = 2999;

    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::with(&DYNAMIC));
        let mut operator = ensemble.session(0);
        let first = line(0, "participant");
        let (peer_ports, _) = first.split_once(';').expect("the line has a client port");
        let request = add_members(&[format!("{peer_ports};{MOVED_PORT}")]);
        operator.call(opcode::RECONFIG, &request).expect("all members run");
        ensemble.run_for(SECOND);

        operator.sync();
        let connection = Connection::new(ensemble.stream(0, MOVED_PORT));
        let moved = Session::handshake_on(connection, &operator.resume_handshake());
        assert_eq!(moved.expect("it serves").id(), operator.id());
    });
}

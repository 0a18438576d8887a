//! `ringkeeper transfer-leader`.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;

use proto::record::NO_WATCH;
use support::client::Session;
use support::ensemble::Ensemble;
use support::four_letter::ask;
use support::proxy::Proxy;
use support::server;
use support::transcript::Transcript;
use support::wire::create_mode::EPHEMERAL_SEQUENTIAL;

use super::{BINARY, json, run_against, run_as_super, settings, start_ensemble, transfer};
use crate::command_line::assertions::assert_refused;
use crate::command_line::commands::ringkeeper;
use crate::{start, under_test};

/// Writes and reads one znode on one connection until `is_done`, and checks that each write takes effect exactly once.
/// Counts the completed rounds in `rounds`.
fn write_and_read(mut session: Session, rounds: &AtomicU64, is_done: impl Fn() -> bool) {
    let path = session
        .create("/client-", b"", EPHEMERAL_SEQUENTIAL)
        .expect("the root exists");
    let mut version = 0;

    while !is_done() {
        session.set(&path, b"x", version).expect("no write fails");
        version += 1;
        session.sync();
        let (_, stat) = session.get(&path, NO_WATCH).expect("no read fails");
        assert_eq!(stat.version, version);
        rounds.fetch_add(1, Relaxed);
    }
}

/// Moves leadership six times. Before each transfer, every client completes another round.
fn transfer_repeatedly(ensemble: &Ensemble, rounds: &[AtomicU64]) {
    // The command is sent to the old leader, the new one and the third member in turn.
    for offset in [0, 1, 2, 0, 1, 2] {
        for count in rounds {
            let before = count.load(Relaxed);
            ensemble.wait_for("progress", |_| (count.load(Relaxed) > before).then_some(()));
        }

        let old = ensemble.wait_for_agreement();
        let new = (old + 1) % 3;
        transfer(ensemble, (old + offset) % 3, new);
        assert_eq!(ensemble.wait_for_agreement(), new);
    }
}

#[test]
fn leadership_moves_through_any_member_without_a_failed_request() {
    const CLIENTS: usize = 6;

    let ensemble = start_ensemble(settings());
    let rounds: [AtomicU64; CLIENTS] = Default::default();
    let sessions: Vec<Session> = (0..CLIENTS).map(|client| ensemble.session(client % 3)).collect();

    thread::scope(|scope| {
        let operator = Arc::new(scope.spawn(|| transfer_repeatedly(&ensemble, &rounds)));
        // The clients run until the operator has made all transfers.
        for (session, count) in sessions.into_iter().zip(&rounds) {
            let operator = Arc::clone(&operator);
            scope.spawn(move || write_and_read(session, count, || operator.is_finished()));
        }
    });

    let old = ensemble.wait_for_agreement();
    let proxy = Proxy::start(BINARY, &ensemble.addresses(), &[]);
    run_as_super(&ensemble, proxy.address(), "transfer-leader").expect_success("a transfer through the proxy");
    assert_ne!(ensemble.wait_for_agreement(), old);
}

#[test]
fn a_transfer_that_cannot_succeed_is_refused_with_the_reason() {
    let kinds = [under_test(), under_test(), under_test(), under_test()];
    let mut ensemble = Ensemble::start(&kinds, settings().observers(1).admin_port());
    // The member at index 0, whose server id is 1, leads at first. Commands take server ids.
    transfer(&ensemble, 0, 0);
    ensemble.wait_for_agreement();
    let observer_index = 3;
    let observer = ensemble.address(observer_index);

    let assert_impossible = |ensemble: &Ensemble, options: &str, reason: &str| {
        for dry_run in ["", " --dry-run"] {
            let line = format!("transfer-leader{options}{dry_run}");
            assert_refused(&run_as_super(ensemble, observer, &line), reason);
        }
    };

    let refused = run_against(observer, "transfer-leader --to 2");
    assert_refused(&refused, "no permission to write /zookeeper/config");
    let entry = "operation=transferLeader\ttarget=2\tresult=failure";
    ensemble.member(observer_index).wait_for_log(entry);

    assert_impossible(&ensemble, " --to 9", "there is no member 9; the members are 1, 2, 3, 4");
    let entry = "operation=transferLeader\ttarget=9\tresult=failure";
    ensemble.member(observer_index).wait_for_log(entry);
    assert_impossible(&ensemble, " --to 4", "member 4 is an observer");

    // Both the old leader and the member that got the command audit a successful transfer.
    transfer(&ensemble, observer_index, 1);
    let entry = "user=127.0.0.1,super\tip=127.0.0.1\toperation=transferLeader\ttarget=2\tresult=success";
    for index in [0, observer_index] {
        ensemble.member(index).wait_for_log(entry);
    }
    transfer(&ensemble, observer_index, 0);
    ensemble.wait_for_agreement();

    ringkeeper(&["drain", "--force", &ensemble.admin_address(1).to_string()], None).expect_success("drain");
    assert_impossible(&ensemble, " --to 2", "member 2 is draining");

    ensemble.stop(2);
    let frozen = run_against(observer, "transfer-leader --to 3 --auth digest:super:secret");
    assert_refused(&frozen, "member 3 is lagging");

    ensemble.kill(2);
    assert_impossible(&ensemble, " --to 3", "member 3 is down");
    assert_impossible(&ensemble, "", "no other member can lead (member 2 is draining");
    assert_eq!(ensemble.wait_for_leader(), 0);

    ensemble.kill(1);
    assert_refused_without_a_leader(&ensemble);
}

/// Checks that a transfer is refused by the first member once it has lost its quorum, and by a standalone server.
fn assert_refused_without_a_leader(ensemble: &Ensemble) {
    ensemble.wait_for("the loss of the quorum", |ensemble| {
        ensemble.mode(0).is_none().then_some(())
    });
    assert_refused(&run_against(ensemble.address(0), "transfer-leader"), "has no leader");

    let standalone = start(server::Settings::new());
    let refused = run_against(standalone.address(), "transfer-leader");
    assert_refused(&refused, "the server is standalone");
}

#[test]
fn priorities_are_shown_and_decide_transfers_and_drains() {
    let settings = settings().line("4lw.commands.whitelist", "srvr,mntr").admin_port();
    let mut ensemble = Ensemble::prepare(&[under_test(), under_test(), under_test()], settings);
    for (index, priority) in [10, 0, 20].into_iter().enumerate() {
        ensemble.change_settings(index, |settings| settings.line("ringkeeper.leaderPriority", priority));
        ensemble.spawn(index);
    }

    transfer(&ensemble, 1, 2);
    ensemble.wait_for_agreement();
    let via = ensemble.address(1);
    let all = [0, 1, 2].map(|index| ensemble.address(index).to_string()).join(",");
    let table = run_against(&all, "status --all").expect_success("status").stdout;
    let after_version =
        |line| str::split_whitespace(line).skip_while(|word| !word.contains("ringkeeper") && *word != "version");
    let column: Vec<&str> = table.lines().filter_map(|line| after_version(line).nth(1)).collect();
    assert_eq!(column, ["priority", "10", "0", "20"]);
    assert_eq!(json(&run_against(via, "status --json"))["leader_priority"], 0);

    // The leader has the highest priority, so any successor would hand leadership back.
    let refused = run_as_super(&ensemble, via, "transfer-leader");
    for part in [
        "member 1 would hand over to member 3",
        "`ringkeeper drain`",
        "ringkeeper.leaderPriority",
    ] {
        assert_refused(&refused, part);
    }

    // A draining member reports the priority -1, which leaves member 1 with the highest.
    ringkeeper(&["drain", "--force", &ensemble.admin_address(2).to_string()], None).expect_success("drain");
    let report = "zk_member_3_leader_priority\t-1\n";
    ensemble.wait_for(report, |_| {
        let metrics = ask(ensemble.address(0), "mntr").ok()?;
        metrics.contains(report).then_some(())
    });
    ensemble.wait_for_agreement();
    let refused = run_as_super(&ensemble, via, "transfer-leader --to 2");
    assert_refused(&refused, "member 2 would hand over to member 1");
}

#[test]
fn a_transfer_needs_no_connection_to_a_leader_that_serves_no_clients() {
    let ensemble = start_ensemble(settings().line("leaderServes", "no"));
    let follower = (ensemble.wait_for_agreement() + 1) % 3;
    transfer(&ensemble, follower, follower);
    assert_eq!(ensemble.wait_for_agreement(), follower);
}

#[test]
fn the_documented_transfer_works() {
    let ensemble = start_ensemble(settings());
    transfer(&ensemble, 0, 2);
    let mut transcript = Transcript::section(BINARY, "operating/ensembles.md", "Moving leadership").on(&ensemble);
    transcript.repeat_next();
    transcript.repeat_next();
    transcript.repeat_next();
    transcript.finish();
}

//! Shows that a fault excuses a violation only for as long as it can cause one.

use std::path::PathBuf;

use super::*;
use crate::check::event::Chore;
use crate::check::exits::EXIT_TIME;
use crate::check::progress::STEADY;
use crate::faults::Crash;
use crate::faults::lasting::BEGUN_BY;
use crate::network::only;

const SEGMENT: &str = "/data0/log/segment.0000000000000001";
const SNAPSHOT: &str = "/data0/snapshots/snapshot.0000000000000005";
const SNAPSHOT_ZXID: Zxid = 5;

/// A vote that an empty disk does not support.
const WRONG_VOTE: CheckEvent = CheckEvent::Votes { last: FIRST_ZXID };

/// Returns the checks of five voters that have these faults.
fn checks_with(faults: Vec<PlannedFault>) -> Checks {
    Checks::new(Rules {
        servers: 5,
        members: members(&[1, 2, 3, 4, 5]),
        plan: FaultPlan::new(faults, STEADY.end),
        ..Rules::default()
    })
}

fn pass(checks: &mut Checks, events: impl IntoIterator<Item = CheckEvent>) -> Result<(), String> {
    pass_from(FOLLOWER, START, checks, events)
}

fn pass_from(
    server: NodeId,
    now: Micros,
    checks: &mut Checks,
    events: impl IntoIterator<Item = CheckEvent>,
) -> Result<(), String> {
    for event in events {
        checks.on_event(now, server, event)?;
    }
    Ok(())
}

/// Returns the checks of a run that has damaged this file of [`FOLLOWER`].
fn with_damaged(path: &str) -> Checks {
    let mut checks = checks_with(Vec::new());
    damage(&mut checks, path);
    checks
}

/// Damages this file of [`FOLLOWER`].
fn damage(checks: &mut Checks, path: &str) {
    let fault = Fault::Damage {
        node: FOLLOWER,
        damage: Damage::WrongEarlierByte { byte_choice: 0 },
    };
    checks.rules.plan.add(START, START + 1, fault);
    checks.on_damaged(FOLLOWER, &[PathBuf::from(path)]);
}

/// Returns the checks of a run in which the volume of [`FOLLOWER`] is full for a second, by its own files or by a fault.
fn after_full_volume() -> [Checks; 2] {
    let mut by_files = checks_with(Vec::new());
    pass(&mut by_files, [CheckEvent::FreeSpace(0)]).unwrap();
    by_files
        .on_event(SECOND, FOLLOWER, CheckEvent::FreeSpace(1 << 20))
        .unwrap();

    let fault = PlannedFault::new(START, SECOND, Fault::FullDisk { node: FOLLOWER });
    [by_files, checks_with(vec![fault])]
}

fn in_generation(generation: u64, snapshots: [Zxid; 3]) -> CheckEvent {
    let mut disk = OnDisk {
        snapshots,
        ..OnDisk::default()
    };
    disk.durable.epochs.generation = generation;
    CheckEvent::OnDisk(disk)
}

fn new_state() -> CheckEvent {
    in_generation(1, [0; 3])
}

fn recovered() -> CheckEvent {
    CheckEvent::Recovered(Stored::default())
}

#[test]
fn votes_are_checked_again_once_a_member_has_healed() {
    let ways_to_heal = [
        vec![new_state()],
        vec![CheckEvent::Healed { needs_repair: false }],
        vec![CheckEvent::Starts, recovered()],
    ];
    for healing in ways_to_heal {
        let checks = &mut with_damaged(SEGMENT);
        assert_eq!(pass(checks, [WRONG_VOTE]), Ok(()));
        pass(checks, healing).unwrap();
        assert!(pass(checks, [WRONG_VOTE]).unwrap_err().contains("votes with"));
    }
}

#[test]
fn votes_stay_unchecked_while_a_restart_may_need_a_damaged_file() {
    let healed = CheckEvent::Healed { needs_repair: false };
    let cases = [
        ("/data0/history-1/segment.0000000000000001", vec![new_state()]),
        (SEGMENT, vec![healed, CheckEvent::Truncates(EMPTY)]),
        // The damage has happened during recovery.
        (SEGMENT, vec![recovered()]),
    ];
    for (path, events) in cases {
        let checks = &mut with_damaged(path);
        pass(checks, events).unwrap();
        assert_eq!(pass(checks, [WRONG_VOTE]), Ok(()));
    }
}

#[test]
fn damage_excuses_only_the_snapshot_that_it_has_hit() {
    let publish_broken = |zxid| {
        let disk = OnDisk {
            broken_snapshot: Some(zxid),
            ..OnDisk::default()
        };
        pass(&mut with_damaged(SNAPSHOT), [CheckEvent::OnDisk(disk)])
    };
    assert_eq!(publish_broken(SNAPSHOT_ZXID), Ok(()));
    assert!(publish_broken(SNAPSHOT_ZXID + 1).unwrap_err().contains("not intact"));
}

#[test]
fn a_member_with_a_new_state_retains_its_snapshots() {
    let purge_in = |generation| {
        let before = in_generation(generation, [30, 20, 10]);
        let after = in_generation(generation, [30, 0, 0]);
        pass(&mut with_damaged(SEGMENT), [CheckEvent::Idle, before, after])
    };
    assert_eq!(purge_in(0), Ok(()));
    assert!(purge_in(1).unwrap_err().starts_with("housekeeping"));
}

#[test]
fn a_loss_counts_towards_a_quorum_only_until_the_member_has_healed() {
    let healed_with = |last| {
        let CheckEvent::OnDisk(mut disk) = logged_on_disk(last) else {
            unreachable!("it reports a disk");
        };
        disk.durable.epochs.generation = 1;
        CheckEvent::OnDisk(disk)
    };
    let checks = &mut in_first_epoch();
    for (node, event) in commit_on(&[LEADER, FOLLOWER], Change::Nothing) {
        checks.on_event(START, node, event).unwrap();
    }

    damage(checks, SEGMENT);
    assert_eq!(pass(checks, [logged_on_disk(EMPTY), healed_with(FIRST_ZXID)]), Ok(()));
    assert!(pass(checks, [healed_with(EMPTY)]).unwrap_err().starts_with("quorum"));
}

#[test]
fn a_full_volume_explains_errors_and_removals_only_on_that_server_and_at_that_time() {
    let failed_snapshot = || vec![CheckEvent::LoggedError("cannot write a snapshot".to_owned())];
    let purge = || {
        vec![
            CheckEvent::Idle,
            in_generation(0, [30, 20, 10]),
            in_generation(0, [30, 0, 0]),
        ]
    };
    let cases = [
        (FOLLOWER, SECOND, true),
        (LEADER, SECOND, false),
        (FOLLOWER, 3 * SECOND, false),
    ];
    for (server, now, is_explained) in cases {
        for events in [failed_snapshot(), purge()] {
            for mut checks in after_full_volume() {
                let result = pass_from(server, now, &mut checks, events.clone());
                assert_eq!(result.is_ok(), is_explained, "n{server} at {now}: {result:?}");
            }
        }
    }
}

#[test]
fn a_full_volume_postpones_only_the_work_that_needs_space() {
    let check_at = |now, chore, free_bytes| {
        let mut checks = serving_with(Vec::new());
        let need = CheckEvent::Needs { chore, is_needed: true };
        pass(&mut checks, [CheckEvent::FreeSpace(0), need]).unwrap();
        checks.on_event(SECOND, FOLLOWER, CheckEvent::FreeSpace(free_bytes))?;
        checks.on_event(now, LEADER, CheckEvent::Dialed)
    };

    assert!(
        check_at(2 * SECOND, Chore::Purge, 0)
            .unwrap_err()
            .starts_with("housekeeping")
    );
    assert_eq!(check_at(10 * SECOND, Chore::Repair, 0), Ok(()));
    assert_eq!(check_at(5 * SECOND, Chore::Repair, 1 << 20), Ok(()));
    assert!(
        check_at(10 * SECOND, Chore::Repair, 1 << 20)
            .unwrap_err()
            .starts_with("scrubbing")
    );
}

#[test]
fn a_server_exits_after_a_failed_sync_as_soon_as_it_can_run() {
    let after_failed_sync = |faults| {
        let mut checks = checks_with(faults);
        pass(&mut checks, [CheckEvent::SyncFailed]).unwrap();
        checks
    };
    // Any event makes the checks look at their deadlines.
    let check_at = |checks: &mut Checks, now| checks.on_event(now, LEADER, CheckEvent::Dialed);

    let running = &mut after_failed_sync(Vec::new());
    assert_eq!(check_at(running, EXIT_TIME), Ok(()));
    assert!(check_at(running, 2 * EXIT_TIME).unwrap_err().starts_with("exits"));

    let exited = &mut after_failed_sync(Vec::new());
    exited.on_crash(SECOND, FOLLOWER, Crash::Process);
    assert_eq!(check_at(exited, 2 * EXIT_TIME), Ok(()));

    let pause = PlannedFault::new(START, 2 * EXIT_TIME, Fault::Pause { node: FOLLOWER });
    let paused = &mut after_failed_sync(vec![pause]);
    assert_eq!(check_at(paused, 2 * EXIT_TIME), Ok(()));
    assert!(check_at(paused, 4 * EXIT_TIME).is_err());
}

#[test]
fn no_leader_is_excused_only_if_a_winner_needs_the_member_that_cannot_follow() {
    let [hub, one, other, hung, down] = [0, 1, 2, 3, 4];
    let faults = [
        Fault::Partition {
            one: only(one),
            other: only(other),
        },
        Fault::Stall {
            node: hung,
            role: "log",
        },
        Fault::crash(down, Crash::Process),
    ];
    // The function `elector` returns the member that reports the win of a winner.
    let without_leader = |wins: &[(Micros, NodeId)], elector: &dyn Fn(NodeId) -> NodeId| -> Result<(), String> {
        let lasting = |fault| PlannedFault::new(START, STEADY.end, fault);
        let mut checks = checks_with(faults.clone().map(lasting).into());
        checks.rules.has_lasting_faults = true;
        for member in [hub, one, other, hung, down] {
            checks.on_event(START, member, logged_on_disk(FIRST_ZXID))?;
        }
        for &(at, winner) in wins {
            checks.on_event(at, elector(winner), CheckEvent::Elects(winner))?;
        }
        checks.on_event(STEADY.end - SECOND, hub, CheckEvent::Dialed)?;
        checks.on_event(STEADY.end, hub, CheckEvent::Dialed)
    };

    // Regression: `one` never received a quorum of votes, while the others kept electing it.
    let by_hub = |_| hub;
    assert_eq!(without_leader(&[(STEADY.start, one)], &by_hub), Ok(()));
    for win in [(STEADY.start - 1, one), (STEADY.start, hung)] {
        assert!(without_leader(&[win], &by_hub).unwrap_err().starts_with("progress"));
    }

    let without_leader_after = |wins: &[(Micros, NodeId)]| without_leader(wins, &|winner| winner);
    assert_eq!(without_leader_after(&[(START, one)]), Ok(()));
    assert_eq!(without_leader_after(&[(BEGUN_BY, one), (STEADY.start, hub)]), Ok(()));
    for wins in [[(START, one), (SECOND, hub)], [(BEGUN_BY, hung), (STEADY.start, hub)]] {
        assert!(without_leader_after(&wins).unwrap_err().starts_with("progress"));
    }
}

/// Returns the checks of five voters that have these faults, and serve under [`LEADER`] from the start.
fn serving_with(faults: Vec<PlannedFault>) -> Checks {
    let mut checks = checks_with(faults);
    for member in 0..checks.rules.servers {
        let leads = member == LEADER;
        checks
            .roles
            .set(START, member, Role::Serving { epoch: 1, leads })
            .unwrap();
    }
    checks
}

#[test]
fn a_leader_without_space_may_stay_only_if_the_members_with_space_are_no_quorum() {
    let check_at = |now, full: &[NodeId]| {
        let mut checks = serving_with(Vec::new());
        for &member in full {
            checks.on_event(SECOND, member, CheckEvent::LacksSpace)?;
        }
        checks.on_event(now, LEADER, CheckEvent::Dialed)
    };

    assert_eq!(check_at(2 * SECOND, &[LEADER]), Ok(()));
    assert!(
        check_at(4 * SECOND, &[LEADER, FOLLOWER])
            .unwrap_err()
            .starts_with("succession")
    );
    assert_eq!(check_at(4 * SECOND, &[LEADER, FOLLOWER, CANDIDATE]), Ok(()));
}

#[test]
fn a_successor_must_be_reachable_unless_the_link_has_only_just_failed() {
    let now = 5 * SECOND;
    let hand_over = |cut_at, successor| {
        let cut = Fault::Partition {
            one: only(FOLLOWER),
            other: only(CANDIDATE),
        };
        let mut checks = serving_with(vec![PlannedFault::new(cut_at, 2 * now, cut)]);
        checks.on_event(now, LEADER, CheckEvent::ChoosesSuccessor(successor))
    };

    assert!(hand_over(now - SECOND, FOLLOWER).unwrap_err().starts_with("succession"));
    assert_eq!(hand_over(now - SECOND, OUTSIDER), Ok(()));
    assert_eq!(hand_over(now - SECOND / 2, FOLLOWER), Ok(()));
}

#[test]
fn a_healthy_quorum_must_commit_while_the_leaders_disk_hangs() {
    let check_after = |wait| {
        let hang = Fault::Stall {
            node: LEADER,
            role: "log",
        };
        let mut checks = serving_with(vec![PlannedFault::new(START, STEADY.end, hang)]);
        checks.rules.has_lasting_faults = true;
        for member in 0..checks.rules.servers {
            checks.on_event(START, member, logged_on_disk(FIRST_ZXID))?;
        }
        checks.on_event(BEGUN_BY, LEADER, proposal(Change::Nothing))?;
        checks.on_event(BEGUN_BY + wait, FOLLOWER, CheckEvent::Dialed)
    };

    assert_eq!(check_after(3 * SECOND), Ok(()));
    assert!(check_after(4 * SECOND).unwrap_err().contains("has not committed"));
}

//! Shows that a fault excuses a violation only for as long as it can cause one.

use std::path::PathBuf;

use super::*;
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
    for event in events {
        checks.on_event(START, FOLLOWER, event)?;
    }
    Ok(())
}

/// Returns the checks of a run that has damaged this file of [`FOLLOWER`].
fn with_damaged(path: &str) -> Checks {
    let fault = Fault::Damage {
        node: FOLLOWER,
        damage: Damage::WrongEarlierByte { byte_choice: 0 },
    };
    let mut checks = checks_with(vec![PlannedFault::new(START, START + 1, fault)]);
    checks.on_damaged(FOLLOWER, &[PathBuf::from(path)]);
    checks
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
    let without_leader_after = |wins: &[(Micros, NodeId)]| -> Result<(), String> {
        let lasting = |fault| PlannedFault::new(START, STEADY.end, fault);
        let mut checks = checks_with(faults.clone().map(lasting).into());
        checks.rules.has_lasting_faults = true;
        for member in [hub, one, other, hung, down] {
            checks.on_event(START, member, logged_on_disk(FIRST_ZXID))?;
        }
        for &(at, winner) in wins {
            checks.on_event(at, winner, CheckEvent::Wins)?;
        }
        checks.on_event(STEADY.end - SECOND, hub, CheckEvent::Dialed)?;
        checks.on_event(STEADY.end, hub, CheckEvent::Dialed)
    };

    assert_eq!(without_leader_after(&[(START, one)]), Ok(()));
    assert_eq!(without_leader_after(&[(BEGUN_BY, one), (STEADY.start, hub)]), Ok(()));
    for wins in [[(START, one), (SECOND, hub)], [(BEGUN_BY, hung), (STEADY.start, hub)]] {
        assert!(without_leader_after(&wins).unwrap_err().starts_with("progress"));
    }
}

//! Feeds the checks with small histories that break one rule each.

mod faults;
mod operators;

use std::rc::Rc;

use super::event::{Adoption, Change, CheckEvent, ListVersions, Position, Promise, Txn};
use super::history::History;
use super::members::MemberList;
use super::progress::check_silent_leader;
use super::roles::{Role, Roles};
use super::rules::{Rules, Timing};
use super::{Checks, Facts};
use crate::faults::damage::Damage;
use crate::faults::{Fault, FaultPlan, PlannedFault};
use crate::files::{Epochs, OnDisk, RecordedEnd, Stored};
use crate::model::Zxid;
use crate::model::state::Stamp;
use crate::network::{NodeId, set_of};
use crate::schedule::{Micros, SECOND};
use crate::stream::StreamId;
use crate::world::Traffic;

/// The first transaction of the first epoch.
const FIRST_ZXID: Zxid = 1 << 32 | 1;

/// Returns the list in which the servers with these ids vote. A server's id is its node plus one.
fn members(ids: &[usize]) -> Rc<MemberList> {
    let lines: String = ids
        .iter()
        .map(|id| format!("server.{id}=host:1:2:participant\n"))
        .collect();
    Rc::new(MemberList::parse(&lines))
}

/// The time of most events. The checks under test do not depend on it.
const START: Micros = 0;
/// The leader of the first epoch.
const LEADER: NodeId = 0;
/// The voter that follows [`LEADER`].
const FOLLOWER: NodeId = 1;
/// The voter that has missed the first election, and leads the second epoch in some tests.
const CANDIDATE: NodeId = 2;
/// A server that is not in the first member list.
const OUTSIDER: NodeId = 3;
/// The end of an empty log.
const EMPTY: Zxid = 0;

/// Reports a disk that has promised `epoch` but adopted none, and has an empty log.
fn promised_on_disk(epoch: u32) -> CheckEvent {
    on_disk(epoch, 0, EMPTY)
}

/// Reports a disk that has adopted the first epoch, and has a log up to `last`.
fn logged_on_disk(last: Zxid) -> CheckEvent {
    on_disk(1, 1, last)
}

/// Reports a disk with these accepted and current epochs in both slots, and a log up to `last`.
fn on_disk(accepted: u32, current: u32, last: Zxid) -> CheckEvent {
    let stored = Stored {
        epochs: Epochs {
            accepted,
            current,
            generation: 0,
        },
        last,
    };
    CheckEvent::OnDisk(OnDisk {
        durable: stored,
        registered: stored,
        fallback: stored.epochs,
        ..OnDisk::default()
    })
}

fn promise(epoch: u32, leader: NodeId) -> CheckEvent {
    CheckEvent::Promised(Promise {
        epoch,
        leader,
        last: 0,
        is_new: true,
    })
}

fn adoption(epoch: u32) -> CheckEvent {
    CheckEvent::AdoptsEpoch(Adoption {
        epoch,
        last: 0,
        is_state_new: false,
        members: members(&[1, 2, 3]),
    })
}

fn proposal(change: Change) -> CheckEvent {
    let txn = Txn {
        stamp: Stamp {
            zxid: FIRST_ZXID,
            ..Stamp::default()
        },
        change,
        ..Txn::default()
    };
    CheckEvent::Proposed {
        txn: Rc::new(txn),
        prev: 0,
        applied: 0,
    }
}

fn commit() -> CheckEvent {
    CheckEvent::Applied {
        position: Position {
            zxid: FIRST_ZXID,
            digest: 0,
        },
        payload: 0,
        is_committed: true,
    }
}

/// Returns the checks after [`LEADER`] and [`FOLLOWER`] have established the first epoch.
fn in_first_epoch() -> Checks {
    let mut checks = Checks::new(Rules {
        servers: 5,
        members: members(&[1, 2, 3]),
        ..Rules::default()
    });
    let serving = CheckEvent::Serving {
        position: Position::default(),
        epoch: 1,
        leads: true,
    };
    let election = [
        (LEADER, promised_on_disk(1)),
        (FOLLOWER, promised_on_disk(1)),
        (FOLLOWER, promise(1, LEADER)),
        (LEADER, adoption(1)),
        (LEADER, logged_on_disk(EMPTY)),
        (FOLLOWER, logged_on_disk(EMPTY)),
        (LEADER, serving),
    ];
    for (node, event) in election {
        checks.on_event(START, node, event).unwrap();
    }
    checks
}

/// Passes `events` to the checks [in the first epoch](in_first_epoch). Returns the name of the first check that fails.
fn failed_check(events: impl IntoIterator<Item = (NodeId, CheckEvent)>) -> Option<String> {
    let mut checks = in_first_epoch();
    for (node, event) in events {
        if let Err(failure) = checks.on_event(START, node, event) {
            let (check, _) = failure.split_once(':').unwrap();
            return Some(check.to_owned());
        }
    }
    None
}

/// Returns the events in which the leader proposes a transaction, `holders` store it, and the leader commits it.
fn commit_on(holders: &[NodeId], change: Change) -> Vec<(NodeId, CheckEvent)> {
    let mut events = vec![(LEADER, proposal(change))];
    for holder in holders {
        events.push((*holder, logged_on_disk(FIRST_ZXID)));
    }
    events.push((LEADER, commit()));
    events
}

/// Passes the reports of [`LEADER`] to the checks of a run that damages one byte of its files.
fn check_damaged_member(events: impl IntoIterator<Item = CheckEvent>) -> Result<(), String> {
    let fault = Fault::Damage {
        node: LEADER,
        damage: Damage::WrongByte {
            file_choice: 0,
            byte_choice: 0,
        },
    };
    let planned = PlannedFault {
        begin: 0,
        end: 1,
        fault,
    };
    let plan = FaultPlan {
        faults: vec![planned],
        quiet_from: 1,
    };
    let mut checks = Checks::new(Rules {
        servers: 3,
        plan,
        ..Rules::default()
    });

    for event in events {
        checks.on_event(START, LEADER, event)?;
    }
    Ok(())
}

#[test]
fn a_commit_needs_the_disks_of_a_quorum_and_keeps_them() {
    assert_eq!(failed_check(commit_on(&[LEADER, FOLLOWER], Change::Nothing)), None);
    assert_eq!(
        failed_check(commit_on(&[LEADER, OUTSIDER], Change::Nothing)).unwrap(),
        "quorum"
    );

    let mut dropped = commit_on(&[LEADER, FOLLOWER], Change::Nothing);
    dropped.push((FOLLOWER, logged_on_disk(EMPTY)));
    assert_eq!(failed_check(dropped).unwrap(), "quorum");
}

#[test]
fn a_returning_follower_may_drop_only_what_neither_it_nor_its_leader_has_committed() {
    let truncation_after_commit_by = |member| {
        [
            (LEADER, proposal(Change::Nothing)),
            (LEADER, logged_on_disk(FIRST_ZXID)),
            (FOLLOWER, logged_on_disk(FIRST_ZXID)),
            (CANDIDATE, logged_on_disk(FIRST_ZXID)),
            (CANDIDATE, CheckEvent::Acknowledged(FIRST_ZXID)),
            (member, commit()),
            (CANDIDATE, promise(1, LEADER)),
            (CANDIDATE, CheckEvent::Truncates(EMPTY)),
            (CANDIDATE, logged_on_disk(EMPTY)),
        ]
    };
    assert_eq!(failed_check(truncation_after_commit_by(FOLLOWER)), None);
    assert_eq!(failed_check(truncation_after_commit_by(LEADER)).unwrap(), "promises");
    assert_eq!(failed_check(truncation_after_commit_by(CANDIDATE)).unwrap(), "promises");
}

#[test]
fn a_reconfig_needs_a_quorum_of_both_lists() {
    // The new list keeps only the leader, and adds the outsider and one more server.
    let change = || Change::Members(members(&[1, 4, 5]));
    assert_eq!(failed_check(commit_on(&[LEADER, FOLLOWER, OUTSIDER], change())), None);
    assert_eq!(
        failed_check(commit_on(&[LEADER, FOLLOWER], change())).unwrap(),
        "quorum"
    );
    assert_eq!(
        failed_check(commit_on(&[LEADER, OUTSIDER], change())).unwrap(),
        "quorum"
    );
}

#[test]
fn a_learner_sends_only_what_its_disk_has() {
    let claims = [
        promise(2, LEADER),
        CheckEvent::Acknowledged(FIRST_ZXID),
        CheckEvent::Votes { last: FIRST_ZXID },
    ];
    for claim in claims {
        assert_eq!(failed_check([(FOLLOWER, claim)]).unwrap(), "durability");
    }
}

#[test]
fn a_promise_needs_both_slots_of_the_register() {
    let stored = Stored {
        epochs: Epochs {
            accepted: 2,
            current: 1,
            generation: 0,
        },
        last: 0,
    };
    let fallback = Epochs {
        accepted: 1,
        ..stored.epochs
    };
    let one_slot = CheckEvent::OnDisk(OnDisk {
        durable: stored,
        registered: stored,
        fallback,
        ..OnDisk::default()
    });

    let both_slots = on_disk(stored.epochs.accepted, stored.epochs.current, EMPTY);

    assert_eq!(
        failed_check([(FOLLOWER, both_slots), (FOLLOWER, promise(2, CANDIDATE))]),
        None
    );
    assert_eq!(
        failed_check([(FOLLOWER, one_slot), (FOLLOWER, promise(2, CANDIDATE))]).unwrap(),
        "durability"
    );
}

/// Reports a disk whose log ends at `log_end`, with a snapshot and a recorded end.
fn ends_on_disk(log_end: Zxid, snapshot: Zxid, reached: Zxid) -> (NodeId, CheckEvent) {
    let CheckEvent::OnDisk(mut disk) = logged_on_disk(log_end.max(snapshot)) else {
        unreachable!("it reports a disk")
    };
    disk.snapshots[0] = snapshot;
    disk.log_end = Some(log_end);
    disk.recorded_end = Some(RecordedEnd {
        generation: 0,
        salt: 1,
        reached,
    });
    (LEADER, CheckEvent::OnDisk(disk))
}

#[test]
fn neither_a_snapshot_nor_the_recorded_end_may_be_ahead_of_the_log() {
    let check = |disk| failed_check([(LEADER, proposal(Change::Nothing)), disk]);
    assert_eq!(check(ends_on_disk(FIRST_ZXID, FIRST_ZXID, FIRST_ZXID)), None);
    assert_eq!(check(ends_on_disk(EMPTY, FIRST_ZXID, EMPTY)).unwrap(), "durability");
    assert_eq!(check(ends_on_disk(EMPTY, EMPTY, FIRST_ZXID)).unwrap(), "durability");
}

#[test]
fn only_a_truncation_lowers_the_recorded_end() {
    let proposed = || (LEADER, proposal(Change::Nothing));
    let recorded = || ends_on_disk(FIRST_ZXID, EMPTY, FIRST_ZXID);
    let lowered = || ends_on_disk(FIRST_ZXID, EMPTY, EMPTY);
    let truncation = (LEADER, CheckEvent::Truncates(EMPTY));

    assert_eq!(failed_check([proposed(), recorded(), truncation, lowered()]), None);
    assert_eq!(failed_check([proposed(), recorded(), lowered()]).unwrap(), "durability");
}

/// Reports a disk with these snapshots, and a log that begins after `log_begin`.
fn retained_on_disk(snapshots: [Zxid; 3], log_begin: Zxid) -> (NodeId, CheckEvent) {
    let CheckEvent::OnDisk(mut disk) = logged_on_disk(FIRST_ZXID) else {
        unreachable!("it reports a disk")
    };
    disk.snapshots = snapshots;
    disk.log_begin = Some(log_begin);
    (LEADER, CheckEvent::OnDisk(disk))
}

#[test]
fn a_purge_keeps_three_snapshots_and_their_log() {
    let purge = |snapshots, log_begin| {
        failed_check([
            retained_on_disk([30, 20, 10], 10),
            retained_on_disk(snapshots, log_begin),
        ])
    };
    assert_eq!(purge([40, 30, 20], 20), None);
    assert_eq!(purge([40, 30, 0], 20).unwrap(), "housekeeping");
    assert_eq!(purge([40, 30, 20], 21).unwrap(), "housekeeping");
}

#[test]
fn a_truncation_removes_only_later_snapshots() {
    let truncate = |snapshots| {
        failed_check([
            retained_on_disk([30, 20, 10], 10),
            (LEADER, CheckEvent::Truncates(20)),
            retained_on_disk(snapshots, 10),
        ])
    };
    assert_eq!(truncate([20, 10, 0]), None);
    assert_eq!(truncate([10, 0, 0]).unwrap(), "housekeeping");

    let later_purge = [
        retained_on_disk([20, 10, 0], 10),
        (LEADER, CheckEvent::Truncates(20)),
        retained_on_disk([FIRST_ZXID + 1, 20, 10], 10),
        retained_on_disk([20, 10, 0], 10),
    ];
    assert_eq!(failed_check(later_purge).unwrap(), "housekeeping");
}

#[test]
fn only_a_stall_excuses_the_silence_of_a_leader() {
    let follow_during = |fault| {
        let timing = Timing {
            suspect_after: SECOND,
            sync_limit: 10 * SECOND,
            ..Timing::default()
        };
        let plan = FaultPlan::new(vec![PlannedFault::new(SECOND, 4 * SECOND, fault)], 4 * SECOND);
        let rules = Rules {
            servers: 2,
            timing,
            plan,
            ..Rules::default()
        };
        let mut roles = Roles::new(rules.servers);
        for member in [LEADER, FOLLOWER] {
            let leads = member == LEADER;
            roles.set(START, member, Role::Serving { epoch: 1, leads }).unwrap();
        }
        check_silent_leader(FOLLOWER, Facts::new(3 * SECOND, &rules, &History::default(), &roles))
    };
    assert!(
        follow_during(Fault::Stall {
            node: LEADER,
            role: "replica"
        })
        .is_ok()
    );
    assert!(follow_during(Fault::Pause { node: LEADER }).is_err());
}

#[test]
fn a_member_uses_the_list_that_it_has_applied() {
    let uses = |committed| {
        let mut events = commit_on(&[LEADER, FOLLOWER], Change::Members(members(&[1, 2])));
        let versions = ListVersions {
            committed,
            proposed: None,
        };
        events.push((LEADER, CheckEvent::UsesLists(versions)));
        failed_check(events)
    };
    assert_eq!(uses(FIRST_ZXID), None);
    assert_eq!(uses(0).unwrap(), "member lists");
}

#[test]
fn a_leader_recovers_what_it_has_stored_and_committed() {
    let recovers = |last| {
        let epochs = Epochs {
            accepted: 1,
            current: 1,
            generation: 0,
        };
        // The other two are a quorum, so only the leader's own duty is at stake.
        let mut events = commit_on(&[LEADER, FOLLOWER, CANDIDATE], Change::Nothing);
        events.push((LEADER, logged_on_disk(last)));
        events.push((LEADER, CheckEvent::Recovered(Stored { epochs, last })));
        failed_check(events)
    };
    assert_eq!(recovers(FIRST_ZXID), None);
    assert_eq!(recovers(EMPTY).unwrap(), "promises");
}

#[test]
fn the_promise_of_a_damaged_member_must_not_count() {
    let check = |is_new| {
        let promise = Promise {
            epoch: 1,
            leader: CANDIDATE,
            last: EMPTY,
            is_new,
        };
        let events = [
            promised_on_disk(1),
            CheckEvent::FoundDamage,
            CheckEvent::Promised(promise),
        ];
        check_damaged_member(events)
    };
    assert_eq!(check(false), Ok(()));
    assert!(check(true).unwrap_err().contains("is damaged"));
}

#[test]
fn a_member_that_has_healed_needs_no_damaged_file() {
    let healed = |needs_repair| CheckEvent::Healed { needs_repair };
    assert!(check_damaged_member([CheckEvent::FoundDamage, healed(false)]).is_ok());
    assert!(check_damaged_member([healed(true)]).is_err());
    assert!(check_damaged_member([healed(false), CheckEvent::FoundDamage]).is_err());
}

#[test]
fn a_connection_without_a_handshake_must_be_closed() {
    let timing = Timing {
        handshake_timeout: SECOND,
        sync_limit: SECOND,
        ..Timing::default()
    };
    let rules = Rules {
        servers: 1,
        members: members(&[1]),
        is_standalone: true,
        timing,
        ..Rules::default()
    };
    let mut checks = Checks::new(rules);
    let serving = CheckEvent::Serving {
        position: Position::default(),
        epoch: 0,
        leads: true,
    };
    checks.on_event(START, LEADER, serving).unwrap();

    let client = 1;
    checks
        .on_traffic(START, client, StreamId(0), Traffic::Dialed(LEADER))
        .unwrap();

    // Any later event makes the checks look at their deadlines. The server has a little more than two timeouts.
    assert_eq!(checks.on_event(2 * SECOND, LEADER, CheckEvent::Dialed), Ok(()));
    let failure = checks.on_event(3 * SECOND, LEADER, CheckEvent::Dialed).unwrap_err();
    assert!(failure.starts_with("eviction"));
}

#[test]
fn the_promise_of_a_wiped_member_does_not_count() {
    let election = || {
        [
            (CANDIDATE, promised_on_disk(2)),
            (FOLLOWER, promised_on_disk(2)),
            (FOLLOWER, promise(2, CANDIDATE)),
            (CANDIDATE, adoption(2)),
        ]
    };
    let wiped = [(FOLLOWER, CheckEvent::Wiped)].into_iter().chain(election());
    assert_eq!(failed_check(election()), None);
    assert_eq!(failed_check(wiped).unwrap(), "election");
}

#[test]
fn a_storm_of_connections_is_found() {
    assert_eq!(failed_check(vec![(FOLLOWER, CheckEvent::Dialed); 10]), None);
    assert_eq!(
        failed_check(vec![(FOLLOWER, CheckEvent::Dialed); 1000]).unwrap(),
        "storm"
    );
}

#[test]
fn groups_need_most_of_the_weight_in_most_groups_that_have_any() {
    let servers: String = (1..=6).map(|id| format!("server.{id}=host:1:2\n")).collect();
    let list = MemberList::parse(&(servers + "group.1=1:2:3\ngroup.2=4:5\ngroup.3=6\nweight.1=3\nweight.6=0"));

    let has_quorum = |ids: &[usize]| list.has_quorum(set_of(ids.iter().map(|id| id - 1)));
    assert!(has_quorum(&[1, 4, 5]));
    assert!(
        !has_quorum(&[2, 3, 4, 5, 6]),
        "server 1 has most of the weight in group 1"
    );
    assert!(!has_quorum(&[1, 2, 3, 4, 6]), "half of group 2 is not enough");
}

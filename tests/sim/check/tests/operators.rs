//! Shows what the checks require of an older copy, of strangers and of replaced members.

use super::*;
use crate::check::outsiders::{LEADERLESS_MAX, NOTICE_TIME};
use crate::faults::Crash;
use crate::faults::operators::{Intervention, Outsider};
use crate::faults::timeline::AFTERMATH;
use crate::network::only;
use crate::run::check_of;

/// The machine of the outsider.
const HOST: NodeId = 9;
const REPLACED: Outsider = Outsider::Replaced { member: CANDIDATE };

fn serving() -> CheckEvent {
    CheckEvent::Serving {
        position: Position::default(),
        epoch: 1,
        leads: false,
    }
}

/// Lets an older copy replace the files of [`FOLLOWER`] while all members are down. After the members of `started` have
/// run, the follower's promise completes the quorum of [`CANDIDATE`].
fn elect_with_older_copy(started: &[NodeId]) -> Result<(), String> {
    let mut checks = in_first_epoch();
    checks.on_event(START, CANDIDATE, logged_on_disk(EMPTY))?;
    let stored = checks.quorums.stored(FOLLOWER);
    checks.on_intervention(FOLLOWER, Intervention::Copy);
    checks.on_event(START, LEADER, proposal(Change::Nothing))?;
    checks.on_event(START, FOLLOWER, logged_on_disk(FIRST_ZXID))?;
    checks.on_crash(START, LEADER, Crash::Process);
    checks.on_intervention(FOLLOWER, Intervention::PutBack);

    checks.on_event(START, FOLLOWER, logged_on_disk(EMPTY))?;
    for member in started {
        checks.on_event(START, *member, CheckEvent::Recovered(stored))?;
    }
    for member in [FOLLOWER, CANDIDATE] {
        checks.on_event(START, member, on_disk(2, 1, EMPTY))?;
    }
    checks.on_event(START, FOLLOWER, promise(2, CANDIDATE))?;
    checks.on_event(START, CANDIDATE, adoption(2))
}

#[test]
fn an_older_copy_counts_only_if_all_voters_have_run() {
    let failure = elect_with_older_copy(&[FOLLOWER, CANDIDATE]).unwrap_err();
    assert_eq!(check_of(&failure), "election");
    assert_eq!(elect_with_older_copy(&[LEADER, FOLLOWER, CANDIDATE]), Ok(()));
}

/// Returns the checks [in the first epoch](in_first_epoch), after `outsider` has started.
fn with_outsider(outsider: Outsider) -> Checks {
    let mut checks = in_first_epoch();
    checks.rules.outsiders = only(HOST);
    let fault = Fault::Outsider { node: HOST, outsider };
    checks.rules.plan.add(START, STAYS_UNTIL, fault);
    checks.on_event(START, HOST, CheckEvent::Starts).unwrap();
    checks
}

/// The time at which the outsider leaves. No test runs that long.
const STAYS_UNTIL: Micros = 60 * SECOND;

/// Returns the failure of the checks of outsiders at the time `now`.
fn failure_at(checks: &Checks, now: Micros) -> Option<String> {
    checks.outsiders.check(checks.facts(now)).err()
}

#[test]
fn an_impostor_neither_votes_nor_joins() {
    for event in [CheckEvent::SendsVote, promise(1, LEADER), adoption(1)] {
        let mut checks = with_outsider(Outsider::Impostor { member: CANDIDATE });
        let failure = checks.on_event(START, HOST, event).unwrap_err();
        assert_eq!(check_of(&failure), "strangers");
    }
}

#[test]
fn a_member_promises_nothing_to_an_outsider() {
    let mut checks = with_outsider(REPLACED);
    let failure = checks.on_event(START, FOLLOWER, promise(2, HOST)).unwrap_err();
    assert_eq!(check_of(&failure), "strangers");
}

#[test]
fn a_replaced_member_does_not_begin_to_serve_beside_a_recovered_one() {
    let failure = with_outsider(REPLACED).on_event(START, HOST, serving()).unwrap_err();
    assert_eq!(check_of(&failure), "replaced members");
}

#[test]
fn a_replaced_member_stops_serving_soon_after_a_partition() {
    let mut checks = with_outsider(REPLACED);
    let partition = Fault::Partition {
        one: only(HOST),
        other: only(LEADER),
    };
    checks.rules.plan.add(START, SECOND, partition);
    checks.on_event(START, HOST, serving()).unwrap();

    let due_at = SECOND + AFTERMATH + NOTICE_TIME;
    assert_eq!(failure_at(&checks, due_at - 1), None);
    assert_eq!(check_of(&failure_at(&checks, due_at).unwrap()), "replaced members");

    checks.on_event(START, HOST, CheckEvent::Idle).unwrap();
    assert_eq!(failure_at(&checks, due_at), None);
}

#[test]
fn an_outsider_does_not_stop_a_healthy_quorum() {
    let mut checks = with_outsider(Outsider::UnlistedObserver);
    checks.on_event(START, FOLLOWER, serving()).unwrap();
    for member in [LEADER, FOLLOWER] {
        checks.on_event(START, member, CheckEvent::Idle).unwrap();
    }
    assert_eq!(failure_at(&checks, LEADERLESS_MAX - 1), None);
    assert_eq!(check_of(&failure_at(&checks, LEADERLESS_MAX).unwrap()), "strangers");

    checks.on_intervention(FOLLOWER, Intervention::Move);
    assert_eq!(failure_at(&checks, LEADERLESS_MAX), None);
}

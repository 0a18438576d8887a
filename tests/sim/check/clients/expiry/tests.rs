//! Shows which faults excuse the early or late end of a session, and which do not.

use std::rc::Rc;

use super::*;
use crate::check::event::Txn;
use crate::check::history::start_of_epoch;
use crate::check::roles::{Role, Roles};
use crate::check::rules::Rules;

/// Checks an expiry that member 0 proposes in the first epoch, although member 1 has answered a request in `epoch`
/// every second.
fn check_expiry_despite_contacts(epoch: u32, has_reached_leader: bool) -> Result<(), String> {
    let now = 5 * SECOND;
    let mut lifetime = Lifetime::default();
    lifetime.on_requested(4 * SECOND);
    for at in (1..=5).map(|second| second * SECOND) {
        lifetime.on_contact(Contact {
            sent_at: at,
            answered_at: at,
            server: Some(1),
            has_reached_leader,
        });
    }

    let rules = Rules {
        servers: 3,
        ..Rules::default()
    };
    let mut roles = Roles::new(rules.servers);
    roles.set(MILLI, 1, Role::Serving { epoch, leads: false })?;
    lifetime.check_early(&proposed_at(now), Facts::new(now, &rules, &History::default(), &roles))
}

/// Returns a transaction that member 0 proposes in the first epoch.
fn proposed_at(now: Micros) -> Entry {
    let mut txn = Txn::default();
    txn.stamp.zxid = start_of_epoch(1) + 1;
    let mut entry = Entry::default();
    entry.txn = Rc::new(txn);
    entry.proposal.at = now;
    entry
}

/// Regression: `recover` kept the proposal of a leader that was cut off. The check required that leader to know the
/// contacts of its successor.
#[test]
fn a_leader_must_know_only_the_contacts_of_its_own_epoch() {
    for has_reached_leader in [true, false] {
        assert!(check_expiry_despite_contacts(1, has_reached_leader).is_err());
        assert_eq!(check_expiry_despite_contacts(2, has_reached_leader), Ok(()));
    }
}

#[test]
fn a_short_stall_does_not_hide_a_contact_from_the_leader() {
    let mut rules = Rules::default();
    rules.timing.suspect_after = SECOND;
    let stall = Fault::Stall {
        node: 0,
        role: "replica",
    };
    rules.plan.add(SECOND, 1400 * MILLI, stall);
    let mut roles = Roles::new(2);
    roles.set(0, 1, Role::Serving { epoch: 1, leads: false }).unwrap();

    let contact = Contact {
        sent_at: SECOND,
        answered_at: SECOND,
        server: Some(1),
        has_reached_leader: false,
    };
    let now = 1500 * MILLI;
    let history = History::default();
    assert!(is_known(
        &contact,
        &proposed_at(now),
        Facts::new(now, &rules, &history, &roles)
    ));
}

#[test]
fn a_lack_of_space_excuses_a_late_close_and_an_unlogged_end_only_while_it_lasts() {
    let rules = Rules::default();
    let history = History::default();
    let mut roles = Roles::new(1);
    roles.shortages_mut().begin(0, 0);
    roles.shortages_mut().end(0, SECOND);

    for (resumed_at, is_excused) in [(SECOND, true), (5 * SECOND, false)] {
        let now = resumed_at + MILLI;
        let facts = Facts::new(now, &rules, &history, &roles);
        let silent = Lifetime {
            opened_at: Some(0),
            ..Lifetime::default()
        };
        assert_eq!(silent.may_have_ended_at(now, facts), is_excused);

        let resumed = Lifetime {
            granted_at: resumed_at,
            close_request: CloseRequest::Superseded(resumed_at),
            ..silent
        };
        assert_eq!(resumed.is_close_late(&proposed_at(now), facts), !is_excused);
    }
}

#[test]
fn an_election_does_not_explain_the_expiry_of_an_active_session() {
    let timeout = 2 * SECOND;
    let active_at = 5 * timeout;
    let mut lifetime = Lifetime {
        opened_at: Some(0),
        ..Lifetime::default()
    };
    lifetime.on_requested(timeout);
    lifetime.on_contact(Contact {
        sent_at: active_at,
        answered_at: active_at,
        server: Some(0),
        has_reached_leader: true,
    });

    let rules = Rules {
        servers: 3,
        ..Rules::default()
    };
    let history = History::default();
    let without_leader = Roles::new(rules.servers);
    let at = |now| Facts::new(now, &rules, &history, &without_leader);
    assert!(!lifetime.may_have_expired(at(active_at + timeout / 2)));
    assert!(lifetime.may_have_expired(at(active_at + timeout)));
}

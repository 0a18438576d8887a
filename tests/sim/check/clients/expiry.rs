//! Checks the time within which a session may and must expire.
//!
//! A *contact* is a request of the session that a server has answered. A session may expire one timeout after the last
//! contact that the leader has learned of. The leader knows the contacts that it has handled itself, and gives every
//! session its full timeout when it begins to serve. The client's member reports any other contact to the leader within
//! a heartbeat, unless a fault delays the report.
//!
//! A leader that has been replaced learns of no contact in a later epoch. Its last proposals are committed only if that
//! epoch is lost, as when `recover` runs on that leader.
//!
//! A session must expire within one tick after its timeout has elapsed. For this upper bound, the timeout starts again
//! after each fault and with each new leader. A cut between members does not restart it if the leader stays, and already
//! knows the session's last contact.
//!
//! A client may request another timeout when it resumes its session. A leader knows the new timeout once it has learned
//! of a contact after the resume.

#[cfg(test)]
mod tests;

use super::Route;
use crate::check::event::Change;
use crate::check::history::{Entry, History, Proposal, epoch_of};
use crate::check::{Facts, ms};
use crate::faults::Fault;
use crate::model::Zxid;
use crate::network::{NodeId, NodeSet, only};
use crate::schedule::{MILLI, Micros, SECOND};

/// The most time that a server's threads may need to pass something on.
const PROCESSING_TIME: Micros = 150 * MILLI;
/// The most time between the start of a server's turn, when it reads the clock, and its report.
const TURN_TIME: Micros = 10 * MILLI;
/// A member reports at most this many contacts per timeout, and drops the others.
const REPORTS_PER_TIMEOUT: Micros = 64;
/// The longest time for which a failing member can answer requests without reporting them to the leader.
const UNREPORTED_MAX: Micros = SECOND;
/// Without injected drift, a server's clock gains or loses at most 1/`CLOCK_ERROR_DIVISOR` of a timeout.
const CLOCK_ERROR_DIVISOR: Micros = 1000;
/// In a run in which clocks drift, a server's clock gains or loses at most 1/`DRIFT_ERROR_DIVISOR` of a timeout.
const DRIFT_ERROR_DIVISOR: Micros = 8;

/// The timeouts and contacts of one session, from which the checks derive when the session may and must expire.
#[derive(Debug, Default)]
pub struct Lifetime {
    /// The timeout of its latest connection.
    timeout: Micros,
    /// When the handshake of that connection was sent.
    granted_at: Micros,
    /// The shortest and the longest timeout that it may ever have had.
    timeouts: Option<Timeouts>,
    /// Whether a handshake with another timeout may still reach a leader.
    is_timeout_contested: bool,
    /// When its client last sent anything.
    last_sent_at: Micros,
    /// Until when its server may wait for another member's reply to a request of this session.
    held_until: Option<Micros>,
    contacts: Vec<Contact>,
    /// When a leader proposed to open it.
    opened_at: Option<Micros>,
    /// When a leader first proposed to close it.
    closing_at: Option<Micros>,
    /// The committed transaction that has closed it.
    close_zxid: Option<Zxid>,
    /// Whether the session is local and has ended, which no transaction records. Either its client has closed it, or
    /// the client has been silent for so long that the session must have expired.
    has_ended_locally: bool,
    /// Whether the client has used a proxy. A proxy renews the session whenever it moves the session to another member.
    is_proxied: bool,
    /// Whether the session may end at any time. This is the case once an operator has asked to close it, or its client
    /// has tried to resume it after seeing a write that was never committed.
    may_end_early: bool,
    close_request: CloseRequest,
}

/// The last request of a session's own client to close it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CloseRequest {
    #[default]
    NotSent,
    Sent,
    /// The client has resumed the session afterwards, at this time.
    Superseded(Micros),
}

/// The range of the timeouts that a leader may apply.
#[derive(Clone, Copy, Debug, Default)]
struct Timeouts {
    shortest: Micros,
    longest: Micros,
}

impl Timeouts {
    fn exactly(timeout: Micros) -> Timeouts {
        Timeouts {
            shortest: timeout,
            longest: timeout,
        }
    }
}

/// A request that was answered.
#[derive(Clone, Copy, Debug)]
pub struct Contact {
    /// When it was sent.
    pub sent_at: Micros,
    /// When its reply arrived.
    pub answered_at: Micros,
    /// The server that has answered it, or `None` behind a proxy.
    pub server: Option<NodeId>,
    /// Whether the leader has handled it.
    pub has_reached_leader: bool,
}

impl Lifetime {
    /// Records that the client sends something.
    pub fn on_sent(&mut self, route: Route, facts: Facts<'_>) {
        // No transaction records the expiry of a local session, so it is inferred from the silence before this request.
        let is_local = !self.was_opened() && !self.contacts.is_empty();
        let is_overdue = |since| self.check_overdue(since, facts).is_err();
        if is_local && facts.healthy_since().is_some_and(is_overdue) {
            self.has_ended_locally = true;
        }
        self.last_sent_at = facts.now;
        self.is_proxied |= route.server.is_none();
    }

    /// Records that a handshake requests a timeout.
    pub fn on_requested(&mut self, timeout: Micros) {
        let timeouts = self.timeouts.get_or_insert(Timeouts::exactly(timeout));
        timeouts.shortest = timeouts.shortest.min(timeout);
        timeouts.longest = timeouts.longest.max(timeout);
        self.is_timeout_contested = true;
    }

    /// Records that a handshake is accepted. `is_contested` is whether an earlier handshake with another timeout is
    /// still unanswered.
    pub fn on_granted(&mut self, route: Route, timeout: Micros, is_contested: bool, sent_at: Micros, facts: Facts<'_>) {
        self.on_requested(timeout);
        self.timeout = timeout;
        self.granted_at = sent_at;
        if self.close_request == CloseRequest::Sent {
            self.close_request = CloseRequest::Superseded(facts.now);
        }
        self.is_timeout_contested = is_contested;
        self.on_sent(route, facts);
        self.on_contact(Contact {
            sent_at,
            answered_at: facts.now,
            server: route.server,
            has_reached_leader: true,
        });
    }

    /// Records that a request is answered.
    pub fn on_contact(&mut self, contact: Contact) {
        self.contacts.push(contact);
    }

    /// Records until when its server may keep it alive without a contact, or that it may not.
    pub fn set_held_until(&mut self, end: Option<Micros>) {
        self.held_until = end;
    }

    /// Records that its client asks to close it.
    pub fn on_close_sent(&mut self) {
        self.close_request = CloseRequest::Sent;
    }

    /// Records that its client's close has been answered.
    pub fn on_closed(&mut self) {
        self.has_ended_locally |= !self.was_opened();
    }

    /// Records that the session may be closed at any time.
    pub fn allow_early_end(&mut self) {
        self.may_end_early = true;
    }

    /// Records that a leader proposes to close the session.
    pub fn on_closing(&mut self, now: Micros) {
        self.closing_at.get_or_insert(now);
    }

    /// Handles a committed transaction that opens or closes the session.
    ///
    /// # Errors
    /// If it expires too early, or is closed by a connection that it has left.
    pub fn on_committed(&mut self, entry: &Entry, facts: Facts<'_>) -> Result<(), String> {
        let session = entry.txn.stamp.session;
        let was_open = facts.history.entry(entry.prev).state.session(session).is_some();
        match entry.txn.change {
            Change::OpenSession { timeout_ms, .. } => {
                if self.timeouts.is_none() {
                    self.on_requested(timeout_ms as Micros * MILLI);
                }
                self.opened_at = Some(entry.proposal.at);
            }
            Change::CloseSession { is_requested } if was_open => {
                self.close_zxid = Some(entry.zxid());
                if is_requested && self.is_close_late(entry, facts) {
                    return Err(format!(
                        "late write: session {session:#x} is closed by a connection that it has left"
                    ));
                }
                if !is_requested && !self.may_be_closed() {
                    let checked = self.check_early(entry, facts);
                    checked.map_err(|problem| format!("expiry: session {session:#x} {problem}"))?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks an open session whose timeout no fault has restarted after `healthy_since`.
    ///
    /// # Errors
    /// If it should have expired.
    pub fn check_overdue(&self, healthy_since: Micros, facts: Facts<'_>) -> Result<(), String> {
        let Facts { now, rules, .. } = facts;
        // A server that is still working through the client's requests keeps its session alive.
        let answered_at = self.contacts.last().map_or(0, |contact| contact.answered_at);
        let active_at = self.last_sent_at.max(answered_at).max(self.opened_at.unwrap_or(0));
        let silent_since = active_at.max(healthy_since).max(self.held_until.unwrap_or(0));

        let has_reached_leader = |contact: &Contact| contact.has_reached_leader;
        let timeout = self
            .timeouts_since(facts.roles.last_change(), has_reached_leader)
            .longest;
        // A proxy renews a session when it moves the session, which it may do up to two thirds of a timeout after the
        // client's last request. The session can therefore live that much longer.
        let renewal = if self.is_proxied { timeout * 2 / 3 } else { 0 };
        let lifetime = renewal + timeout + self.clock_error(facts) + rules.timing.tick;
        let delay = report_time(facts) + PROCESSING_TIME + rules.round_trips(1);

        if now > silent_since + lifetime + delay {
            let silence = ms(now - silent_since);
            let timeout = ms(timeout);
            return Err(format!(
                "is open after {silence} of silence, but its timeout is {timeout}"
            ));
        }
        Ok(())
    }

    /// Returns since when the session has been silent under one leader that knows its last contact, if only cuts between
    /// the members have happened meanwhile. That leader must close the session in time, however often a member rejoins it.
    pub fn silent_under_one_leader_since(&self, facts: Facts<'_>) -> Option<Micros> {
        let Facts { now, rules, roles, .. } = facts;
        let last = self.contacts.last()?;
        let is_excused = self.is_proxied || rules.is_overloaded || roles.shortages().during(last.sent_at, now) != 0;
        if is_excused || self.closing_at.is_some() || self.last_sent_at > last.sent_at {
            return None;
        }

        let reported_at = last.answered_at + report_time(facts);
        let epoch = roles.steady_epoch(last.server?, last.sent_at, reported_at)?;
        let has_same_leader = roles.steady_epoch(roles.leader_of(epoch)?, last.sent_at, now) == Some(epoch);
        let is_cut_between_members = |fault: &Fault| match *fault {
            Fault::OneWay { from: one, to: other } | Fault::Partition { one, other } => {
                (one | other) & !rules.all_servers() == 0
            }
            _ => false,
        };
        let plan = &rules.plan;
        let was_reported = plan.is_undisturbed(NodeSet::MAX, last.sent_at, reported_at);
        let has_only_cuts = plan.is_undisturbed_but(is_cut_between_members, NodeSet::MAX, last.sent_at, now);
        (has_same_leader && was_reported && has_only_cuts).then_some(last.sent_at)
    }

    /// Returns the timeout of its latest connection.
    pub fn granted_timeout(&self) -> Micros {
        self.timeout
    }

    /// Returns the shortest timeout that it may have.
    pub fn shortest_timeout(&self) -> Micros {
        self.timeouts.map_or(0, |timeouts| timeouts.shortest)
    }

    /// Returns whether a committed transaction has opened it.
    pub fn was_opened(&self) -> bool {
        self.opened_at.is_some()
    }

    /// Returns whether the committed history up to `zxid` closes it, or it has ended without a transaction.
    pub fn has_ended_by(&self, zxid: Zxid, history: &History) -> bool {
        let closes = |close_zxid: Zxid| close_zxid <= zxid && history.is_committed(close_zxid);
        self.has_ended_locally || self.close_zxid.is_some_and(closes)
    }

    /// Returns whether a server may have begun to end the session by the time `at`.
    pub fn may_have_ended_at(&self, at: Micros, facts: Facts<'_>) -> bool {
        let is_closing = self
            .closing_at
            .is_some_and(|closing_at| closing_at <= at + PROCESSING_TIME);
        if self.may_be_closed() || is_closing {
            return true;
        }

        // A local session ends without a transaction. While the disk is full, a global session also ends before its
        // transaction is logged.
        let rules = facts.rules;
        let lacks_space = facts.roles.shortages().during(at, at + PROCESSING_TIME) != 0;
        let may_end_unlogged = rules.service.has_local_sessions || lacks_space || !self.was_opened();
        may_end_unlogged && self.may_have_timed_out_at(at, facts)
    }

    /// Returns whether a leader may regard the session as expired, even if no transaction has closed it yet.
    pub fn may_have_expired(&self, facts: Facts<'_>) -> bool {
        let now = facts.now;
        // If many sessions expire together, the leader proposes their closes in several turns.
        let may_await_close = self.may_have_timed_out_at(now, facts);
        self.may_have_ended_at(now, facts) || may_await_close
    }

    /// Returns whether the session may end before its timeout.
    fn may_be_closed(&self) -> bool {
        self.may_end_early || self.close_request != CloseRequest::NotSent
    }

    /// Returns whether the leader has ordered the close in `entry` after it has let the client resume the session.
    fn is_close_late(&self, entry: &Entry, facts: Facts<'_>) -> bool {
        let CloseRequest::Superseded(resumed_at) = self.close_request else {
            return false;
        };
        // With a full disk, the leader cannot log the resume.
        let resume_sent_at = self.granted_at.min(resumed_at);
        let lacks_space = facts.roles.shortages().during(resume_sent_at, entry.proposal.at) != 0;
        let is_excused = self.may_end_early || self.is_proxied || lacks_space;
        !is_excused && resumed_at < entry.proposal.at
    }

    /// Returns whether a server may have had no contact for a whole timeout at the time `at`.
    fn may_have_timed_out_at(&self, at: Micros, facts: Facts<'_>) -> bool {
        // A frontend may answer a request while the replica is already expiring the session. A contact therefore
        // prevents the expiry only after the replica has had the time to process it.
        let is_processed = |contact: &&Contact| contact.answered_at + PROCESSING_TIME <= at;
        let last_processed = self.contacts.iter().rfind(is_processed);
        let Some(last) = last_processed.or(self.contacts.first()) else {
            return true;
        };
        at + self.tolerance(facts) + report_time(facts) >= last.sent_at + self.shortest_timeout()
    }

    /// Checks that the leader has waited for a whole timeout before it proposed the expiry in `entry`.
    fn check_early(&self, entry: &Entry, facts: Facts<'_>) -> Result<(), String> {
        let Proposal { at, term_began, .. } = entry.proposal;
        let was_known = |contact: &Contact| contact.answered_at <= at && is_known(contact, entry, facts);
        let last_known = self.contacts.iter().rfind(|contact| was_known(contact));
        let known_at = last_known.map_or(0, |contact| contact.sent_at);
        let reported_at = self.last_reported(entry, facts).map_or(0, |contact| contact.sent_at);
        let last_contact_at = known_at.max(reported_at);

        // The timeout starts again with the leader's term, with the opening of the session, and with each contact.
        let timer_began = term_began.max(self.opened_at.unwrap_or(0));
        let silent_since = timer_began.max(last_contact_at);

        let timeout = self.timeouts_since(term_began, was_known).shortest;
        if at + self.tolerance(facts) < silent_since + timeout {
            let silence = ms(at - silent_since);
            let timeout = ms(timeout);
            return Err(format!(
                "expires at {} after {silence} of silence, but its timeout is {timeout}",
                ms(at)
            ));
        }
        Ok(())
    }

    /// Returns the last contact that must have been reported before `entry` was proposed, even if there were faults.
    ///
    /// A member that cannot report contacts stops serving within [`UNREPORTED_MAX`]. If a member answers a request,
    /// that member must therefore have reported every contact that is at least [`UNREPORTED_MAX`] older than the
    /// request. The report is allowed about the same time again to reach the leader.
    fn last_reported(&self, entry: &Entry, facts: Facts<'_>) -> Option<&Contact> {
        let report_delay = UNREPORTED_MAX + self.longest_timeout() / 20;
        let implies_report = |contact: &&Contact| {
            let is_old_enough = contact.answered_at + report_delay <= entry.proposal.at;
            is_old_enough && !follows_pause(contact, facts) && !is_in_later_epoch(contact, entry, facts)
        };
        let later_contact = self.contacts.iter().rfind(implies_report)?;
        self.contacts
            .iter()
            .rfind(|contact| contact.sent_at + UNREPORTED_MAX <= later_contact.sent_at)
    }

    /// Returns the shortest and the longest timeout that a leader may apply, if it has served since the time `since`.
    /// The range narrows to the latest timeout once the leader knows a contact after the resume, as `is_known` decides.
    fn timeouts_since(&self, since: Micros, is_known: impl Fn(&Contact) -> bool) -> Timeouts {
        let since = since.max(self.granted_at);
        let mut contacts = self.contacts.iter().filter(|contact| contact.sent_at >= since);
        if !self.is_timeout_contested && contacts.any(is_known) {
            return Timeouts::exactly(self.timeout);
        }
        self.timeouts.unwrap_or_default()
    }

    fn longest_timeout(&self) -> Micros {
        self.timeouts.map_or(0, |timeouts| timeouts.longest)
    }

    /// Returns by how much the session may expire too early, even if the leader knows its last contact. The causes are
    /// dropped reports, the leader's clock, and the length of a turn.
    fn tolerance(&self, facts: Facts<'_>) -> Micros {
        self.longest_timeout() / REPORTS_PER_TIMEOUT + self.clock_error(facts) + TURN_TIME
    }

    /// Returns how far a server's clock may be off within a timeout.
    fn clock_error(&self, facts: Facts<'_>) -> Micros {
        let divisor = if facts.rules.has_clock_drift() {
            DRIFT_ERROR_DIVISOR
        } else {
            CLOCK_ERROR_DIVISOR
        };
        self.longest_timeout() / divisor
    }
}

/// Returns whether the leader that has proposed `entry` must have learned of a contact by then.
fn is_known(contact: &Contact, entry: &Entry, facts: Facts<'_>) -> bool {
    if contact.has_reached_leader {
        return !is_in_later_epoch(contact, entry, facts);
    }

    let Facts { rules, roles, .. } = facts;
    let Proposal { leader, at, .. } = entry.proposal;
    let from = contact.sent_at;
    let to = contact.answered_at + report_time(facts);
    if to > at {
        return false;
    }

    let epoch = epoch_of(entry.zxid());
    let is_in_term = |member| rules.is_standalone || roles.steady_epoch(member, from, to) == Some(epoch);
    let Some(member) = contact.server else {
        // A proxy may have used any member.
        return (0..rules.servers).all(is_in_term) && rules.plan.is_undisturbed(rules.all_servers(), from, to);
    };
    if !is_in_term(member) {
        return false;
    }
    let members = only(member) | only(leader);
    if rules.plan.is_undisturbed(members, from, to) {
        return true;
    }

    // A stall of the leader's replica or link does not excuse an early expiry, because the leader waits for the reports
    // of its learners afterwards.
    let is_harmless = |fault: &Fault| {
        member != leader && matches!(fault, Fault::Stall { node, role: "replica" | "link" } if *node == leader)
    };
    let stays_in_term = roles.steady_epoch(member, from, at).is_some();
    stays_in_term && rules.plan.is_undisturbed_but(is_harmless, members, from, at)
}

/// Returns whether the member that has answered a contact had left the leader that proposed `entry` for a later one.
fn is_in_later_epoch(contact: &Contact, entry: &Entry, facts: Facts<'_>) -> bool {
    let epoch = Some(epoch_of(entry.zxid()));
    let period = entry.proposal.term_began + 1..=contact.answered_at;
    let has_left = |member| {
        let mut roles = facts.roles.of(member).iter();
        roles.any(|(since, role)| period.contains(since) && role.epoch() > epoch)
    };
    match contact.server {
        Some(member) => has_left(member),
        // A proxy may have used any member.
        None => (0..facts.rules.servers).any(has_left),
    }
}

/// Returns whether the member that has answered a contact may have been paused shortly before.
fn follows_pause(contact: &Contact, facts: Facts<'_>) -> bool {
    let rules = facts.rules;
    let members = contact.server.map_or(rules.all_servers(), only);
    let is_no_pause = |fault: &Fault| !matches!(fault, Fault::Pause { .. });
    let Contact {
        sent_at, answered_at, ..
    } = *contact;
    !rules
        .plan
        .is_undisturbed_but(is_no_pause, members, sent_at, answered_at)
}

/// Returns the time within which a healthy member reports a contact: the leader's next ping must arrive, and then the
/// answer.
fn report_time(facts: Facts<'_>) -> Micros {
    let rules = facts.rules;
    rules.timing.heartbeat + PROCESSING_TIME + rules.round_trips(1)
}

//! The checks of every run of an ensemble. They see what members report and what clients send and receive, and perform
//! no I/O.
//!
//! - [`event`] has the reports, and [`rules`] what the run's settings and faults allow.
//! - [`history`]: all members have the same transactions, and the [model](crate::model) gives the state after each.
//! - [`quorums`]: each commit and each epoch rests on the disks of a quorum of the [`members`].
//! - [`promises`]: what a member sends to its leader is on its disk, and survives its crashes.
//! - [`log_ends`]: a restart can tell an intact log from one that has lost its end.
//! - [`retention`]: a server keeps the snapshots and the log that a restart may fall back to.
//! - [`list_versions`]: a serving member uses the member lists of its own history.
//! - [`roles`]: each epoch has one leader. [`progress`]: the ensemble serves while faults last, and causes no storm.
//! - [`contact`]: a member answers only within `syncLimit` after it has heard a leader or a quorum.
//! - [`succession`]: a full leader is replaced, and a successor is reachable.
//! - [`shortages`] has the times at which servers refuse writes, and [`volumes`] those at which their volumes are full.
//! - [`clients`]: every reply, event, closed connection and expired session is one that the model allows.
//! - [`fences`]: the log records each resume of a session, and no proxy takes a session back.
//! - [`alarms`]: no member reports a protocol violation, or a problem of a disk that has none.
//! - [`findings`]: a scrubber reports damage, and no intact file. [`damage`] knows which members have healed.
//! - [`outsiders`]: servers that do not belong to the ensemble get nothing from it, and do not stop it.
//! - [`exits`]: a server exits after a failed sync.
//! - [`contents`] and [`housekeeping`]: whole trees match the model, and servers delete and repair what is due.
//!
//! Invariant: events arrive in the order of the simulation's true time, whatever the nodes' clocks show. Most rules are
//! checked at the moment at which they apply. The rules that depend on later events are checked by [`Checks::finish`].

pub mod alarms;
pub mod clients;
pub mod contact;
pub mod contents;
pub mod damage;
pub mod event;
pub mod exits;
pub mod fences;
pub mod findings;
pub mod history;
pub mod housekeeping;
pub mod list_versions;
pub mod log_ends;
pub mod members;
mod operators;
pub mod outsiders;
pub mod progress;
pub mod promises;
pub mod quorums;
pub mod retention;
pub mod roles;
pub mod rules;
pub mod shortages;
pub mod succession;
#[cfg(test)]
mod tests;
pub mod volumes;

use std::path::PathBuf;
use std::rc::Rc;

use crate::faults::{Crash, Fault};
use crate::files::{OnDisk, Stored};
use crate::model::Zxid;
use crate::network::{NodeId, contains};
use crate::schedule::{MILLI, Micros};
use crate::stream::StreamId;
use crate::world::Traffic;
use clients::Clients;
use damage::{Condition, Damages};
use event::{Adoption, CheckEvent, Chore, Position, Promise, ProxyEvent, Txn};
use exits::Exits;
use fences::Moves;
use findings::Findings;
use history::{History, Proposal};
use housekeeping::Chores;
use log_ends::LogEnds;
use outsiders::Outsiders;
use progress::{Activity, Progress};
use promises::Promises;
use quorums::Quorums;
use retention::Retention;
use roles::{Role, Roles};
use rules::Rules;
use volumes::Volumes;

/// The interval at which the checks look for things that should have happened.
const DEADLINE_INTERVAL: Micros = 50 * MILLI;

/// All checks.
pub struct Checks {
    rules: Rules,
    history: History,
    roles: Roles,
    quorums: Quorums,
    promises: Promises,
    log_ends: LogEnds,
    retention: Retention,
    progress: Progress,
    chores: Chores,
    findings: Findings,
    damages: Damages,
    volumes: Volumes,
    exits: Exits,
    clients: Clients,
    moves: Moves,
    outsiders: Outsiders,
    /// When the deadlines are checked next.
    deadlines_at: Micros,
}

/// What is known about the servers at one moment.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// The time.
    pub now: Micros,
    /// The run's settings and faults.
    pub rules: &'a Rules,
    /// The transactions so far.
    pub history: &'a History,
    /// The members' roles so far.
    pub roles: &'a Roles,
}

impl<'a> Facts<'a> {
    /// Collects the facts from single fields of [`Checks`], so that another field can be borrowed mutably meanwhile.
    fn new(now: Micros, rules: &'a Rules, history: &'a History, roles: &'a Roles) -> Facts<'a> {
        Facts {
            now,
            rules,
            history,
            roles,
        }
    }
}

impl Checks {
    /// Creates the checks of a run.
    pub fn new(rules: Rules) -> Checks {
        Checks {
            history: History::default(),
            roles: Roles::new(rules.servers),
            quorums: Quorums::new(&rules),
            promises: Promises::default(),
            log_ends: LogEnds::default(),
            retention: Retention::default(),
            progress: Progress::default(),
            chores: Chores::default(),
            findings: Findings::default(),
            damages: Damages::default(),
            volumes: Volumes::default(),
            exits: Exits::default(),
            clients: Clients::default(),
            moves: Moves::default(),
            outsiders: Outsiders::default(),
            deadlines_at: 0,
            rules,
        }
    }

    /// Returns the transactions so far.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Returns the members' roles so far.
    pub fn roles(&self) -> &Roles {
        &self.roles
    }

    /// Returns the last transaction on a member's disk.
    pub fn last_stored(&self, member: NodeId) -> Zxid {
        self.quorums.stored(member).last
    }

    /// Returns whether a server has yet to report or repair its damaged files, or to exit.
    pub fn awaits_server(&self) -> bool {
        self.chores.awaits_scrubber() || self.exits.is_pending()
    }

    /// Handles the report of a server or a proxy.
    ///
    /// # Errors
    /// If it reveals a violation.
    pub fn on_event(&mut self, now: Micros, node: NodeId, event: CheckEvent) -> Result<(), String> {
        self.check_deadlines(now)?;
        let facts = Facts::new(now, &self.rules, &self.history, &self.roles);
        if contains(self.rules.outsiders, node) {
            return self.outsiders.on_outsider_event(node, &event, facts);
        }
        self.outsiders.on_member_event(node, &event, facts)?;
        // A foreign member holds the data of an ensemble that has been replaced, so its reports about that history are
        // ignored. Only a report that it serves is checked, because that is a violation.
        if self.quorums.is_foreign(node) && !matches!(event, CheckEvent::Serving { .. }) {
            return Ok(());
        }
        self.check_event(now, node, event)
    }

    /// Passes a report to the checks that it concerns.
    fn check_event(&mut self, now: Micros, node: NodeId, event: CheckEvent) -> Result<(), String> {
        match event {
            CheckEvent::Proposed { txn, prev, applied } => self.on_proposed(now, node, txn, prev, applied)?,
            CheckEvent::Applied {
                position,
                payload,
                is_committed,
            } => {
                self.history.check_applied(node, position, payload)?;
                if is_committed {
                    self.commit(now, node, position.zxid)?;
                }
            }
            // The zxid that begins an epoch is no transaction, so no quorum needs to have it.
            CheckEvent::CatchesUp(zxid) if self.history.get(zxid).is_some() => {
                self.quorums.check_commit(zxid, &self.history)?;
            }
            CheckEvent::CatchesUp(_) => {}
            CheckEvent::Loaded(position) => {
                self.roles.set(now, node, Role::Loading)?;
                self.history.on_loaded(node, position)?;
            }
            CheckEvent::Contents(contents) => contents.check(node, &self.history)?,
            CheckEvent::Serving { position, epoch, leads } => self.on_serving(now, node, position, epoch, leads)?,
            CheckEvent::FollowsSilentLeader => progress::check_silent_leader(node, self.facts(now))?,
            CheckEvent::LacksSpace => self.roles.shortages_mut().begin(node, now),
            CheckEvent::HasSpace => self.roles.shortages_mut().end(node, now),
            CheckEvent::FreeSpace(bytes) => self.volumes.on_free_space(now, node, bytes),
            CheckEvent::ChoosesSuccessor(successor) => succession::check_successor(node, successor, self.facts(now))?,
            CheckEvent::Idle => {
                progress::check_lost_leader(node, self.facts(now))?;
                self.roles.set(now, node, Role::Idle)?;
            }
            CheckEvent::ReusesZxids(last) => self.history.forget_after(last)?,
            CheckEvent::Rewound(last) => self.rewind(now, last)?,
            CheckEvent::OnDisk(disk) => self.on_disk(now, node, disk)?,
            CheckEvent::AdoptsEpoch(adoption) => self.on_adoption(now, node, &adoption)?,
            CheckEvent::Promised(promise) => self.on_promise(now, node, promise)?,
            // A member learns of damage only when it reads its files, so its vote may differ from its damaged disk.
            CheckEvent::Votes { .. } if self.condition(now, node) == Condition::Damaged => {}
            // With `forceSync=no`, it syncs its log only with its next promise.
            CheckEvent::Votes { .. } if self.rules.commits_unsynced => {}
            CheckEvent::Votes { last } => self.promises.on_vote(node, last)?,
            CheckEvent::Elects(winner) => self.progress.on_elected(now, node, winner),
            CheckEvent::SendsVote => self.quorums.check_vote(node, self.facts(now))?,
            CheckEvent::Acknowledged(zxid) => self.on_acknowledged(now, node, zxid)?,
            CheckEvent::Confirms => self.roles.on_confirmation(now, node),
            CheckEvent::LogsMembers { zxid, committed } => {
                self.promises.on_logs_members(node, zxid, committed, &self.history);
            }
            CheckEvent::UsesLists(versions) => list_versions::check(node, versions, self.facts(now))?,
            CheckEvent::Truncates(last) => self.on_truncation(node, last)?,
            CheckEvent::Starts => self.damages.on_start(node),
            CheckEvent::Recovered(stored) => self.on_recovered(node, stored)?,
            CheckEvent::FoundDamage => self.on_damage(now, node)?,
            CheckEvent::Healed { needs_repair } => self.on_healed(node, needs_repair)?,
            CheckEvent::SyncFailed => self.exits.on_failed_sync(now, node),
            CheckEvent::Needs { chore, is_needed } => self.on_inspection(now, node, chore, is_needed),
            CheckEvent::Wiped => self.on_wiped(node),
            CheckEvent::Dialed => self.progress.count(now, node, Activity::Connection, 1)?,
            CheckEvent::Logged(lines) => self.progress.count(now, node, Activity::LogLine, lines)?,
            CheckEvent::LoggedError(text) => self.on_error(now, node, &text)?,
            CheckEvent::RequestsMove { session, seen } => self.moves.on_requested(session, seen),
            CheckEvent::Proxied(conn, event) => self.on_proxy_event(now, node, conn, event)?,
        }
        Ok(())
    }

    /// Handles the traffic of a client.
    ///
    /// # Errors
    /// If it reveals a violation.
    pub fn on_traffic(&mut self, now: Micros, client: NodeId, conn: StreamId, traffic: Traffic) -> Result<(), String> {
        self.check_deadlines(now)?;
        let facts = Facts::new(now, &self.rules, &self.history, &self.roles);
        self.clients.on_traffic(client, conn, traffic, facts)
    }

    /// Handles the end of any process.
    pub fn on_crash(&mut self, now: Micros, node: NodeId, how: Crash) {
        if contains(self.rules.outsiders, node) {
            return self.outsiders.on_crash(node);
        }
        let is_server = node < self.rules.servers;
        if !is_server {
            self.clients.on_crash(node, &self.rules);
            return;
        }

        self.roles.set(now, node, Role::Down).expect("any member may be down");
        self.roles.shortages_mut().end(node, now);
        self.history.on_crash(node);
        self.chores.on_crash(node);
        self.exits.on_crash(node);
        self.findings.forget_reports(node);
        if how == Crash::Wiped {
            self.on_wiped(node);
        }
    }

    /// Updates the fault plan when a fault that targets "the leader" begins. The planned fault at `index` is replaced
    /// with `fault`, which names the member that is actually hit.
    pub fn on_aimed(&mut self, now: Micros, index: usize, fault: Fault) {
        let planned = &mut self.rules.plan.faults[index];
        planned.fault = fault;
        planned.begin = now;
    }

    /// Records that a fault has changed or deleted these files of a server.
    pub fn on_damaged(&mut self, member: NodeId, paths: &[PathBuf]) {
        self.findings.on_damaged(member, paths);
        self.damages.on_damaged(member, paths);
    }

    /// Runs the checks that depend on what has happened later. Call it when the run is over.
    ///
    /// # Errors
    /// If one fails.
    pub fn finish(&self, now: Micros) -> Result<(), String> {
        self.clients.finish(self.facts(now))
    }

    fn facts(&self, now: Micros) -> Facts<'_> {
        Facts::new(now, &self.rules, &self.history, &self.roles)
    }

    /// Returns the state of a member's files. Damage to redundant data is bypassed from the start.
    fn condition(&self, now: Micros, member: NodeId) -> Condition {
        match self.damages.condition(member) {
            Condition::Damaged if !contains(self.rules.plan.damaged_disks(now), member) => Condition::Bypassed,
            condition => condition,
        }
    }

    fn check_deadlines(&mut self, now: Micros) -> Result<(), String> {
        if now < self.deadlines_at || self.rules.is_scripted {
            return Ok(());
        }
        self.deadlines_at = now + DEADLINE_INTERVAL;

        let facts = Facts::new(now, &self.rules, &self.history, &self.roles);
        self.progress.check_lasting_faults(facts, &self.quorums)?;
        progress::check_deposed(facts)?;
        succession::check_full_leader(facts)?;
        self.clients.check_deadlines(facts)?;
        self.chores.check(&self.volumes, facts)?;
        self.exits.check(facts)?;
        self.outsiders.check(facts)?;
        housekeeping::check_reaped(facts)
    }

    fn on_proposed(
        &mut self,
        now: Micros,
        leader: NodeId,
        txn: Rc<Txn>,
        prev: Zxid,
        applied: Zxid,
    ) -> Result<(), String> {
        let proposal = Proposal {
            leader,
            at: now,
            term_began: self.roles.last_change_of(leader),
            applied,
        };
        self.clients.on_proposed(&txn, now);
        self.progress.on_proposed(now, leader);
        let zxid = txn.stamp.zxid;
        self.history.propose(txn, prev, proposal, &self.rules)?;
        // A script sends the handshakes of a proxy itself.
        if self.rules.is_scripted {
            return Ok(());
        }
        self.moves.check(zxid, &self.history)
    }

    fn on_proxy_event(&mut self, now: Micros, proxy: NodeId, conn: StreamId, event: ProxyEvent) -> Result<(), String> {
        let facts = Facts::new(now, &self.rules, &self.history, &self.roles);
        self.clients.on_proxy_event(proxy, conn, event, facts)
    }

    /// Records that `member` regards the history up to `zxid` as committed.
    fn commit(&mut self, now: Micros, member: NodeId, zxid: Zxid) -> Result<(), String> {
        self.promises.on_committed(member, zxid);
        if self.roles.current(member).leads() {
            self.promises.on_leader_commit(member, zxid);
        }
        for zxid in self.history.commit(member, zxid)? {
            self.quorums.check_commit(zxid, &self.history)?;
            let facts = Facts::new(now, &self.rules, &self.history, &self.roles);
            self.clients.on_committed(self.history.entry(zxid), facts)?;
        }
        self.volumes.on_commit(self.history.committed_state().memory().bytes);
        Ok(())
    }

    fn on_serving(&mut self, now: Micros, member: NodeId, at: Position, epoch: u32, leads: bool) -> Result<(), String> {
        if self.quorums.is_founding() {
            self.end_founding(now, epoch)?;
        }
        self.quorums.check_lineage(member)?;
        self.history.on_loaded(member, at)?;
        let establishes_epoch = leads && !self.roles.has_had_leader(epoch);
        if establishes_epoch && !self.rules.is_standalone {
            self.quorums.check_established(member, epoch, at.zxid, &self.history)?;
        }
        self.roles.set(now, member, Role::Serving { epoch, leads })?;
        self.commit(now, member, at.zxid)
    }

    fn on_disk(&mut self, now: Micros, member: NodeId, disk: OnDisk) -> Result<(), String> {
        // The change that replaces the damaged files is still compared with them.
        let condition = self.condition(now, member);
        self.damages.on_generation(member, disk.durable.epochs.generation);

        housekeeping::check_snapshots(member, disk, &self.damages, &self.rules)?;
        let facts = Facts::new(now, &self.rules, &self.history, &self.roles);
        self.chores.on_disk(member, disk, facts);
        self.log_ends.on_disk(member, disk, condition, facts)?;
        self.retention.on_disk(member, disk, condition, &self.volumes, facts)?;

        self.promises.on_disk(member, disk)?;
        self.promises.check_snapshot(member, &self.history)?;
        // The checks do not learn when a script damages files.
        let files = if self.rules.is_scripted {
            Condition::Damaged
        } else {
            condition
        };
        if files != Condition::Damaged {
            self.promises.check_kept(member, &self.history)?;
        }
        self.quorums.on_disk(member, disk, files, &self.history)
    }

    fn on_truncation(&mut self, member: NodeId, last: Zxid) -> Result<(), String> {
        self.chores.on_truncation(member);
        self.findings.on_truncation(member);
        self.damages.on_truncation(member);
        self.log_ends.on_truncation(member, last);
        self.retention.on_truncation(member, last);
        self.promises.on_truncation(member, last)
    }

    fn on_adoption(&mut self, now: Micros, member: NodeId, adoption: &Adoption) -> Result<(), String> {
        if self.quorums.is_founding_again(member, adoption, &self.history) {
            self.quorums.check_founding(member, adoption.epoch, self.facts(now))?;
            self.quorums.begin_founding(&self.history);
            self.promises.forget_epochs();
        }
        // The leader adopts its epoch before any other member does, so the first adoption of an epoch is the leader's.
        if !self.promises.has_begun(adoption.epoch) {
            self.progress.count(now, member, Activity::Promise, 1)?;
            self.check_new_epoch(now, member, adoption)?;
        }
        self.promises.on_adoption(member, adoption);
        Ok(())
    }

    /// Checks a leader that adopts its epoch.
    fn check_new_epoch(&mut self, now: Micros, leader: NodeId, adoption: &Adoption) -> Result<(), String> {
        if self.quorums.is_founding() {
            if adoption.last == 0 {
                return self.quorums.check_founders_epoch(leader, adoption);
            }
            self.return_to_survivor(now, adoption)?;
        }
        self.quorums.check_elected(leader, adoption, &self.history)
    }

    fn on_promise(&mut self, now: Micros, member: NodeId, promise: Promise) -> Result<(), String> {
        let new_promises = u32::from(promise.is_new);
        self.progress.count(now, member, Activity::Promise, new_promises)?;
        // A follower that rejoins its leader acknowledges its whole log with its promise.
        if !promise.is_new && self.roles.has_had_leader(promise.epoch) {
            self.roles.on_confirmation(now, member);
        }
        self.quorums.on_promise(member, promise);
        // With `forceSync=no`, that acknowledgement needs no sync, like any other.
        if self.rules.commits_unsynced && !promise.is_new {
            return Ok(());
        }
        self.promises.on_promise(member, promise, &self.history)
    }

    fn on_acknowledged(&mut self, now: Micros, member: NodeId, zxid: Zxid) -> Result<(), String> {
        self.roles.on_confirmation(now, member);
        self.quorums.on_synchronized(member);
        let is_of_epoch = zxid == history::start_of_epoch(history::epoch_of(zxid));
        if self.rules.commits_unsynced && !is_of_epoch {
            return Ok(());
        }
        self.promises.on_acknowledged(member, zxid)
    }

    fn on_recovered(&mut self, member: NodeId, stored: Stored) -> Result<(), String> {
        // Damage that the server has bypassed can still mislead the checks' own reader.
        if stored.last == self.last_stored(member) {
            self.damages.on_recovered(member);
        }
        self.findings.on_start(member);
        self.quorums.on_recovered(member);
        self.promises.on_recovered(member, stored, &self.history)
    }

    fn on_healed(&mut self, member: NodeId, needs_repair: bool) -> Result<(), String> {
        self.chores.on_healed(member, needs_repair, &self.rules)?;
        if self.chores.has_healed(member) {
            self.damages.on_repaired(member);
        }
        Ok(())
    }

    fn on_damage(&mut self, now: Micros, member: NodeId) -> Result<(), String> {
        self.chores.check_scrubbed(member, &self.volumes, self.facts(now))?;
        self.chores.on_damage(member)?;
        self.findings.on_start(member);
        self.quorums.on_damage(member);
        self.promises.on_damage(member);
        Ok(())
    }

    fn on_inspection(&mut self, now: Micros, member: NodeId, chore: Chore, is_needed: bool) {
        let is_owed = chore != Chore::Report || self.findings.owes_report(member);
        self.chores.set(member, chore, is_needed && is_owed, now, &self.rules);
    }

    fn on_error(&mut self, now: Micros, node: NodeId, text: &str) -> Result<(), String> {
        alarms::check(node, text, &self.volumes, self.facts(now))?;
        if text.contains(alarms::FAILED_SNAPSHOT) {
            self.chores.on_failed_snapshot(node);
        }
        // The checks do not learn which files a script damages.
        if text.contains(alarms::SCRUBBER_FINDING) && !self.rules.is_scripted {
            self.findings.on_finding(node, text)?;
        }
        Ok(())
    }

    fn on_wiped(&mut self, member: NodeId) {
        self.quorums.on_wiped(member);
        self.promises.on_wiped(member);
        self.outsiders.on_files_changed(member);
    }

    /// Continues with the history up to `last`, which `recover` or `restore` has kept. The last transactions of that
    /// history may never have been committed.
    fn rewind(&mut self, now: Micros, last: Zxid) -> Result<(), String> {
        self.finish(now)?;
        self.history.rewind(last);
        self.quorums.on_rewound();
        self.keep_only_sole_survivor();
        self.clients.on_rewound();
        Ok(())
    }

    /// Continues with the history of a member that has kept its data, and for which the founders have given up. That
    /// member may have missed transactions and epochs of the wiped majority.
    fn return_to_survivor(&mut self, now: Micros, adoption: &Adoption) -> Result<(), String> {
        self.finish(now)?;
        self.history.rewind(adoption.last);
        self.history.forget_after(history::start_of_epoch(adoption.epoch))?;
        self.roles.forget_epochs_from(adoption.epoch);
        self.clients.on_rewound();
        Ok(())
    }

    /// Handles the first member that serves after wiped members have begun to found an ensemble. If `epoch` is theirs,
    /// the checks continue with an empty history, whose epochs and zxids start again.
    fn end_founding(&mut self, now: Micros, epoch: u32) -> Result<(), String> {
        let is_new_ensemble = self.quorums.end_founding(epoch, &self.history);
        if !is_new_ensemble {
            return Ok(());
        }
        self.finish(now)?;
        self.history.clear();
        self.roles.forget_epochs_from(0);
        self.clients.forget_sessions();
        Ok(())
    }
}

/// Formats a time for a message.
fn ms(time: Micros) -> String {
    format!("{} ms", time / MILLI)
}

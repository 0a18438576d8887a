//! Passes the nodes' reports and traffic to the checks, decides when a run is complete, and checks its end.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::server::Server;
use super::{Process, Report, Setup, convert};
use crate::check::Checks;
use crate::check::event::CheckEvent;
use crate::check::history::History;
use crate::check::rules::Rules;
use crate::faults::damage::has_adopted_epoch;
use crate::faults::operators::Intervention;
use crate::faults::{Crash, Fault, Profile};
use crate::network::{NodeId, contains, nodes_of, set_of};
use crate::run::check_of;
use crate::schedule::{MILLI, Micros, SECOND};
use crate::stream::StreamId;
use crate::world::{Checker, Traffic, World, WorldConfig};

/// The time after the last fault within which there must be a leader. An exited process restarts within 1.5 s, an
/// unanswered connect times out after 0.5 s, and a leader without enough learners gives up after 2 s.
const LEADER_BOUND: Micros = 10 * SECOND;
/// The time after the last fault within which all clients must finish and all members must be in sync.
const FINISH_BOUND: Micros = 30 * SECOND;

/// The checker of every run of an ensemble. It adds the checker `C` of a protocol.
pub struct EnsembleChecker<C = NoProtocolChecker> {
    checks: Checks,
    servers: usize,
    quiet_from: Micros,
    /// Whether a majority loses its disks. The ensemble may then wait for an operator.
    has_wipes: bool,
    /// The clients that report when they have finished.
    clients: BTreeSet<NodeId>,
    /// The clients that have finished since their last crash.
    finished: BTreeSet<NodeId>,
    /// The protocol's own checker.
    pub protocol_checker: C,
}

impl<C: Checker<Process>> EnsembleChecker<C> {
    /// Creates the checker of a run under `profile`.
    pub fn new(config: &WorldConfig<Setup>, profile: Profile, protocol_checker: C) -> EnsembleChecker<C> {
        let WorldConfig { setup, plan, .. } = config;
        EnsembleChecker {
            checks: Checks::new(rules(config, profile)),
            servers: setup.servers,
            quiet_from: plan.quiet_from,
            has_wipes: profile == Profile::Wipes && plan.has(Fault::is_wipe),
            clients: random_clients(config),
            finished: BTreeSet::new(),
            protocol_checker,
        }
    }

    /// Runs the world to its end, with all checks.
    ///
    /// # Errors
    /// If a check fails.
    pub fn run(&mut self, world: &mut World<Process>) -> Result<(), String> {
        match world.run(self, FINISH_BOUND) {
            // After a majority was wiped, the ensemble need not have a leader or agree on a tree.
            Ok(()) if self.has_wipes => {}
            Ok(()) => self.check_end(world)?,
            Err(failure) if check_of(&failure) == "liveness" && self.may_stay_unavailable(world) => {}
            Err(failure) => return Err(failure),
        }
        self.checks.finish(world.now())
    }

    /// Returns the transactions so far.
    pub fn history(&self) -> &History {
        self.checks.history()
    }

    /// Returns whether the ensemble is right to wait for an operator, so that the run cannot finish.
    fn may_stay_unavailable(&self, world: &mut World<Process>) -> bool {
        self.lacks_intact_quorum(world) || self.needs_operator(world)
    }

    /// Checks that a leader was elected in time, and passes each server's final tree to the checks.
    fn check_end(&mut self, world: &World<Process>) -> Result<(), String> {
        let leaderless = self.checks.roles().leaderless_longest(self.quiet_from, world.now());
        if leaderless > LEADER_BOUND {
            return Err(format!(
                "leadership: there was no leader for {} ms after the last fault",
                leaderless / MILLI
            ));
        }

        for node in nodes_of(self.checks.servers_in_use()) {
            let server = world
                .node(node)
                .and_then(Process::server)
                .ok_or("a server is not running at the end")?;
            let contents = server.inspect(|tree| {
                tree.check();
                convert::contents(tree)
            });
            let contents = contents.ok_or("a server has no tree at the end")?;
            self.checks
                .on_event(world.now(), node, CheckEvent::Contents(contents))?;
        }
        Ok(())
    }

    /// Returns whether the intact members with data are no quorum, because a member is damaged.
    ///
    /// The ensemble must then wait, because a member that has never joined looks like one whose disk was wiped.
    fn lacks_intact_quorum(&self, world: &mut World<Process>) -> bool {
        let members = convert::members(&world.setup_mut().config);
        let mut damaged_count = 0;
        let mut intact = Vec::new();
        for node in 0..self.servers {
            let server = world.node(node).and_then(Process::server);
            if server.is_some_and(Server::is_damaged) {
                damaged_count += 1;
            } else if world.with_files(node, has_adopted_epoch) {
                intact.push(node);
            }
        }

        damaged_count == 1 && !members.has_quorum(set_of(intact))
    }

    /// Returns whether the ensemble waits for an operator to edit a member list. That is so in two cases:
    ///
    /// - There is no leader, and a removed server was added again too early or a reconfig was interrupted.
    /// - The clients have finished, and each server that does not serve may have missed a change of ports.
    fn needs_operator(&self, world: &mut World<Process>) -> bool {
        let Some(operator) = &world.setup_mut().operator else {
            return false;
        };
        let operator = operator.borrow();
        let has_leader = (0..self.servers).any(|node| self.checks.roles().current(node).leads());
        let last_stored = |node| self.checks.last_stored(node);
        if !has_leader && (operator.has_edited_too_early() || operator.has_joiner_ahead(last_stored)) {
            return true;
        }

        let is_idle = |node: &NodeId| self.checks.roles().current(*node).epoch().is_none();
        let idle: Vec<NodeId> = (0..self.servers).filter(is_idle).collect();
        let have_all_missed_move = idle.iter().all(|&node| operator.may_have_missed_move(node));
        self.finished == self.clients && !idle.is_empty() && have_all_missed_move
    }

    fn are_members_in_sync(&self) -> bool {
        let history = self.checks.history();
        let roles = self.checks.roles();
        let is_in_sync =
            |member| roles.current(member).epoch().is_some() && history.applied_by(member) == history.last();
        let leads = |member| roles.current(member).leads();
        nodes_of(self.checks.servers_in_use()).all(is_in_sync) && (0..self.servers).any(leads)
    }
}

impl<C: Checker<Process>> Checker<Process> for EnsembleChecker<C> {
    fn on_report(&mut self, at: Micros, node: NodeId, report: Report) -> Result<(), String> {
        self.protocol_checker.on_report(at, node, report.clone())?;
        match report {
            Report::Check(event) => return self.checks.on_event(at, node, event),
            Report::Finished => _ = self.finished.insert(node),
            // A server checks its own exit.
            Report::Recipe(_) | Report::Exits(_) => {}
        }
        Ok(())
    }

    fn on_traffic(&mut self, at: Micros, node: NodeId, conn: StreamId, traffic: Traffic) -> Result<(), String> {
        self.checks.on_traffic(at, node, conn, traffic)
    }

    fn on_crash(&mut self, at: Micros, node: NodeId, how: Crash) {
        self.protocol_checker.on_crash(at, node, how);
        self.checks.on_crash(at, node, how);
        self.finished.remove(&node);
    }

    fn on_aimed(&mut self, at: Micros, index: usize, fault: Fault) {
        self.checks.on_aimed(at, index, fault);
    }

    fn on_damaged(&mut self, node: NodeId, paths: &[PathBuf]) {
        self.checks.on_damaged(node, paths);
    }

    fn on_intervention(&mut self, node: NodeId, intervention: Intervention) {
        self.checks.on_intervention(node, intervention);
    }

    fn is_done(&self) -> bool {
        let have_clients_finished = self.finished == self.clients && self.protocol_checker.is_done();
        self.has_wipes || (have_clients_finished && self.are_members_in_sync() && !self.checks.awaits_server())
    }

    fn missing(&self) -> String {
        if !self.protocol_checker.is_done() {
            return self.protocol_checker.missing();
        }
        let unfinished: Vec<_> = self.clients.difference(&self.finished).collect();
        let roles = self.checks.roles();
        let history = self.checks.history();
        let describe = |member| (roles.current(member), history.applied_by(member));
        let members: Vec<_> = (0..self.servers).map(describe).collect();
        format!("liveness: the clients {unfinished:?} did not finish in time; servers: {members:x?}")
    }
}

/// The protocol checker of a run that needs only the checks of the ensemble.
pub struct NoProtocolChecker;

impl Checker<Process> for NoProtocolChecker {
    fn on_report(&mut self, _at: Micros, _node: NodeId, _report: Report) -> Result<(), String> {
        Ok(())
    }

    fn is_done(&self) -> bool {
        true
    }

    fn missing(&self) -> String {
        unreachable!("it is always done")
    }
}

/// Returns the clients that send random requests, and that a run waits for.
fn random_clients(config: &WorldConfig<Setup>) -> BTreeSet<NodeId> {
    let setup = &config.setup;
    if setup.recipes.is_some() || setup.burst.is_some() {
        return BTreeSet::new();
    }

    let end = match &setup.proxies {
        Some(proxies) => proxies.nodes.start,
        None => config.nodes,
    };
    (setup.servers..end)
        .filter(|node| setup.visitor != Some(*node) && !contains(setup.outsiders, *node))
        .collect()
}

/// Describes a run to the checks.
fn rules(config: &WorldConfig<Setup>, profile: Profile) -> Rules {
    let WorldConfig {
        setup, plan, quality, ..
    } = config;
    let deployment = &setup.deployment;
    Rules {
        servers: setup.servers,
        outsiders: setup.outsiders,
        members: convert::members(&setup.config),
        is_standalone: deployment.is_standalone,
        is_dynamic: setup.operator.is_some(),
        commits_unsynced: deployment.commits_unsynced(),
        is_scripted: setup.is_scripted,
        bootstrap_needs_all: deployment.bootstrap_needs_all(),
        has_proxies: setup.proxies.is_some(),
        is_seamless: matches!(profile, Profile::Calm | Profile::Rolling),
        keeps_all_connections: setup.keeps_all_connections,
        is_calm: profile == Profile::Calm && plan.faults.is_empty() && !setup.is_scripted,
        has_lasting_faults: profile == Profile::Lasting,
        is_overloaded: setup.burst.is_some(),
        has_slow_work: setup.has_slow_work,
        plan: plan.clone(),
        latency_max: quality.latency_max(),
        service: deployment.service(),
        timing: deployment.timing(),
        snap_count: deployment.snap_count(),
        segment_bytes: u64::from(deployment.segment_kib) << 10,
    }
}

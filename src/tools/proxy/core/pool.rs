//! The members behind the proxy: their health, their sessions, and the choice of a member for a session.
//!
//! A member is *silent* if its health check is overdue, and *steady* if it has recently answered every check promptly.
//! A silent member counts as *failed*, so that its sessions move, unless one of the following holds:
//!
//! - No other member is steady. During an election all members are silent, and moving sessions would gain nothing.
//! - The member is still answering the requests of sessions that are moving to it, and its check is queued after those
//!   requests. Moving the sessions again would only delay the next member's check in the same way.
//!
//! Invariant: a session is counted on exactly the member to which it has a connection.

mod capacity;
mod ensemble;
mod sessions;
mod successor;

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use client::balance::Balancer;
use ids::Millis;
use proto::keeper::Extensions;
use proto::record::{ProxyEnsemble, ProxyLimit};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::health::{HealthCheck, MemberInfo, Output, Status};
use super::{SessionKey, Settings, Stats, Target};
pub(crate) use capacity::Capacity;
pub use ensemble::EnsembleChoice;
use ensemble::InitialCheck;
use successor::Succession;

/// A member is steady if its answers have been prompt for this many check intervals.
const STEADY_INTERVALS: i64 = 2;
/// The credit that one planned move uses up. Each tick earns the moves per second times the tick's length in ms, so
/// 1,000 credits correspond to one move.
const MOVE_COST: u64 = 1000;

/// What the driver must do for the pool. Members are named by their client address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Open a health connection, replacing any earlier one. The driver reports a refused connection, but does not give
    /// up on a slow one, because the pool detects a silent member by itself.
    Connect(Rc<str>),
    /// Send a frame, given without its length prefix, on the health connection once that is established.
    Send(Rc<str>, Vec<u8>),
    /// Close the health connection, and report nothing more from it.
    Disconnect(Rc<str>),
    /// Call [`Session::on_wake`](super::Session::on_wake), if the session still exists.
    Wake(SessionKey),
    /// A member has reported the ensemble's configuration, as the text of `/zookeeper/config`.
    Config(Rc<str>, String),
    /// Forget the configurations reported so far. The pool has switched to another ensemble, whose configuration may
    /// have a lower version and would otherwise be ignored as outdated.
    ForgetConfig,
}

/// The state of a member, for metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberReport {
    /// Its client address.
    pub name: String,
    /// The result of its health checks.
    pub status: Status,
    /// The number of its sessions.
    pub sessions: usize,
}

/// Why a member closed a session's connection.
pub(super) enum Verdict {
    /// The member still serves, so it meant to end this connection.
    Deliberate,
    /// The member does not serve.
    Failure,
}

/// One member, and the sessions that it serves.
pub(super) struct Member {
    pub name: Rc<str>,
    /// The member's weight in the load balancing. It is 0 for a member that was removed from the list but still has
    /// sessions.
    weight: u32,
    check: HealthCheck,
    /// Whether the member is silent while another answers, so that its sessions must leave.
    has_failed: bool,
    /// When the member last answered a request of a session that is moving to it, if that move was queued before the
    /// current health check. A recent answer shows that an overdue check is only delayed.
    answered_move_at: Option<Millis>,
    /// No move to this member is planned before this time.
    avoided_until: Millis,
    sessions: BTreeSet<SessionKey>,
    /// The sessions whose connection the member has closed, and that wait for a health check to give a [`Verdict`].
    in_doubt: BTreeSet<SessionKey>,
    /// The sessions that were connected when the member last closed its health connection. If the member has restarted,
    /// their connections are dead too, even if the proxy has not noticed that yet.
    suspects: BTreeSet<SessionKey>,
    /// The suspects that wait for a reply which is not overdue yet.
    waiting_suspects: BTreeSet<SessionKey>,
    /// Whether the member has Ringkeeper's proxy extension, as shown by a `ProxyWelcome` in its last handshake. `None`
    /// before the first handshake.
    has_extension: Option<bool>,
    /// Whether the member keeps recent results and events.
    pub replays: bool,
    /// The ClickHouse Keeper extensions that the member is set to offer.
    pub extensions: Extensions,
    /// The port on which the member accepts a PROXY protocol header, if it has reported one.
    pub proxy_protocol_port: Option<u16>,
    /// The `maxClientCnxns` that the member reported in its last handshake, or `None` if it reported none.
    limit: Option<ProxyLimit>,
    /// Whether a proxy has answered at this address, and no member since.
    is_proxy: bool,
    /// The ensemble that the member named in its last handshake. `None` before the first.
    ensemble: Option<ProxyEnsemble>,
    /// Whether the member belongs to another ensemble than the proxy's, or may do so.
    is_foreign: bool,
    /// Whether this is a fallback: an address from `--server` that is not in the derived member list, and is tried only
    /// because no listed member is in step.
    is_fallback: bool,
    /// The ensemble configuration that the member has reported. It is held here until the pool knows whether the member
    /// is foreign, and is then passed on or dropped.
    config: Option<String>,
}

/// The members of an ensemble, as one thread of the proxy sees them.
pub struct Pool {
    pub(super) settings: Settings,
    pub(super) stats: Stats,
    members: Vec<Member>,
    choice: EnsembleChoice,
    /// The wait for the members' first handshakes, which holds back new sessions. `None` once that wait has ended.
    initial_check: Option<InitialCheck>,
    succession: Succession,
    balancer: Balancer,
    random: SmallRng,
    /// The credit that limits the rate of planned moves. Each tick adds to it, and each move costs [`MOVE_COST`].
    move_credit: u64,
    actions: VecDeque<Action>,
}

impl Pool {
    /// Creates a pool without members. `seed` must differ between runs, because it determines the xids of writes.
    pub fn new(settings: Settings, seed: u64) -> Pool {
        Pool {
            balancer: Balancer::new(settings.policy),
            settings,
            stats: Stats::default(),
            members: Vec::new(),
            choice: EnsembleChoice::default(),
            initial_check: Some(InitialCheck::default()),
            succession: Succession::default(),
            random: SmallRng::seed_from_u64(seed),
            move_credit: 0,
            actions: VecDeque::new(),
        }
    }

    /// Returns the next action. The driver calls this after every call to the pool or to one of its sessions.
    pub fn next_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Replaces the settings. Existing sessions continue.
    pub(crate) fn set_settings(&mut self, settings: Settings) {
        self.balancer.set_policy(settings.policy);
        self.settings = settings;
    }

    /// Replaces the list of members, given as client addresses with weights. The sessions of other members move away
    /// gradually.
    pub(crate) fn set_members(&mut self, list: &[(&str, u32)], now: Millis) {
        for member in &mut self.members {
            member.weight = 0;
        }
        for &(name, weight) in list {
            match self.member_mut(name) {
                Some(member) => member.weight = weight,
                None => self.members.push(Member::new(name, weight, now)),
            }
        }
        self.list_in_balancer();
        self.on_tick(now);
    }

    /// Runs the health checks. The driver calls this every [`Settings::check_interval_ms`].
    pub fn on_tick(&mut self, now: Millis) {
        let rate = u64::from(self.settings.moves_per_second);
        let earned = rate * self.settings.check_interval_ms.unsigned_abs();
        // At most one second's moves are saved up.
        let credit_max = rate * MOVE_COST;
        self.move_credit = (self.move_credit + earned).min(credit_max);

        self.drop_removed_members();
        let timeout_ms = self.settings.check_timeout_ms;
        for index in 0..self.members.len() {
            self.wake_suspects(index, now);
            self.update_check(index, now, |check, out| check.on_tick(now, timeout_ms, out));
        }
    }

    /// Handles a frame from a member's health connection.
    pub(crate) fn on_check_frame(&mut self, name: &str, frame: &[u8], now: Millis) {
        let Some(index) = self.index_of(name) else { return };
        let prompt_ms = prompt_ms(&self.settings);
        self.update_check(index, now, |check, out| check.on_frame(frame, prompt_ms, now, out));
    }

    /// Handles the end of a health connection, or the failure to establish it.
    pub(crate) fn on_check_closed(&mut self, name: &str, now: Millis) {
        let Some(index) = self.index_of(name) else { return };
        self.update_check(index, now, |check, _| check.on_closed(now));
    }

    /// Returns whether a member that is in step with a leader can take new sessions.
    pub fn is_ready(&self) -> bool {
        self.initial_check.is_none() && self.has_member(Member::is_in_step)
    }

    /// Returns a member for a connection without a session, such as a four-letter command.
    pub(crate) fn any_member(&mut self) -> Option<Target> {
        let usable = self.members.iter().filter(|member| member.is_usable(&self.settings));
        // Members that are in step come first, and chance decides among them.
        let chosen = usable.min_by_key(|member| (!member.is_in_step(), self.random.random::<u32>()))?;
        Some(chosen.target())
    }

    /// Returns the state of each member.
    pub fn members(&self) -> impl Iterator<Item = MemberReport> {
        self.members.iter().map(|member| MemberReport {
            name: member.name.to_string(),
            status: member.check.status,
            sessions: member.sessions.len(),
        })
    }

    /// Returns the totals of all sessions.
    pub fn stats(&self) -> &Stats {
        &self.stats
    }

    /// Wakes a member's suspects if their requests may have become overdue. That is all of them while the member does
    /// not answer its new health connection. It counts as silent only after the retry pause and the check timeout,
    /// which together are longer than a client with a short session timeout can wait.
    ///
    /// It wakes none unless a member is steady, because their connections may only be waiting for an election.
    fn wake_suspects(&mut self, index: usize, now: Millis) {
        if !self.has_steady_member(now) {
            return;
        }

        let member = &mut self.members[index];
        let waiting = std::mem::take(&mut member.waiting_suspects);
        let woken = if member.check.awaits_first_answer() {
            &member.suspects
        } else {
            &waiting
        };
        self.actions.extend(woken.iter().copied().map(Action::Wake));
    }

    /// Calls `update` on the health check of a member, and acts on what it outputs and on the member's new status.
    fn update_check<T>(
        &mut self,
        index: usize,
        now: Millis,
        update: impl FnOnce(&mut HealthCheck, &mut Vec<Output>) -> T,
    ) -> T {
        let name = Rc::clone(&self.members[index].name);
        let before = self.members[index].check.status;
        let mut outputs = Vec::new();
        let result = update(&mut self.members[index].check, &mut outputs);

        for output in outputs {
            let name = Rc::clone(&name);
            match output {
                Output::Connect => self.actions.push_back(Action::Connect(name)),
                Output::Send(frame) => self.actions.push_back(Action::Send(name, frame)),
                Output::Disconnect => self.actions.push_back(Action::Disconnect(name)),
                Output::Config(text) => self.members[index].config = Some(text),
                Output::NotAMember => self.members[index].mark_as_proxy(),
                Output::Welcome(info) => self.on_member_info(index, &name, info),
            }
        }
        self.apply_status(index, before, now);
        self.review_ensemble(now);
        result
    }

    fn on_member_info(&mut self, index: usize, name: &str, info: MemberInfo) {
        let member = &mut self.members[index];
        member.extensions = info.extensions;
        member.limit = info.limit;
        member.is_proxy = false;
        member.ensemble = Some(info.ensemble.unwrap_or(ProxyEnsemble::UNKNOWN));
        self.on_welcome(name, info.welcome);
    }

    /// Updates a member's failure state and its health in the balancer, and wakes the sessions that this affects.
    /// `before` is its previous status.
    fn apply_status(&mut self, index: usize, before: Status, now: Millis) {
        let has_alternative = self.has_steady_member(now);
        let member = &mut self.members[index];
        let status = member.check.status;
        if status != before {
            member.log_status();
            // If the member has closed its health connection, its sessions' connections may be dead too. Moving a
            // session on that suspicion alone could take it away from a client that has reconnected elsewhere. Only
            // Ringkeeper refuses such a move, so only its sessions become suspects.
            if status == Status::Refusing && member.has_extension == Some(true) {
                member.suspects.clone_from(&member.sessions);
            }
            self.actions.extend(member.suspects.iter().copied().map(Action::Wake));
        }

        // A member that is still answering queued moves is only slow, and has not failed.
        let is_busy = member
            .answered_move_at
            .is_some_and(|answered| now < answered.plus(self.settings.check_timeout_ms));
        let has_failed = status == Status::Silent && has_alternative && !is_busy;
        if has_failed && !member.has_failed {
            self.actions.extend(member.sessions.iter().copied().map(Action::Wake));
        }
        member.has_failed = has_failed;

        // The sessions that wait for a verdict ask for it again.
        let in_doubt = std::mem::take(&mut member.in_doubt);
        self.actions.extend(in_doubt.into_iter().map(Action::Wake));

        // A usable member that is merely silent keeps its state in the balancer. During an election all members are
        // silent, and marking them down would make each one ramp up from a small share afterwards.
        let is_up = member.is_usable(&self.settings) && status != Status::Refusing;
        let keeps_health = is_up && status == Status::Silent;
        if !keeps_health {
            self.balancer.mark(&member.name, is_up, now);
        }
    }

    fn has_steady_member(&self, now: Millis) -> bool {
        self.has_member(|member| member.is_steady(&self.settings, now))
    }

    fn drop_removed_members(&mut self) {
        let count_before = self.members.len();
        let is_unused = |member: &mut Member| member.weight == 0 && member.sessions.is_empty();
        for member in self.members.extract_if(.., is_unused) {
            self.actions.push_back(Action::Disconnect(member.name));
        }
        if self.members.len() < count_before {
            self.list_in_balancer();
        }
    }

    /// Passes the members to the balancer. A removed member stays listed, and down, so that the balancer keeps counting
    /// its sessions.
    fn list_in_balancer(&mut self) {
        let list: Vec<_> = self
            .members
            .iter()
            .map(|member| (&*member.name, member.weight.max(1)))
            .collect();
        self.balancer.replace(&list);
    }

    fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|member| *member.name == *name)
    }

    fn member_mut(&mut self, name: &str) -> Option<&mut Member> {
        self.members.iter_mut().find(|member| *member.name == *name)
    }

    fn index_of(&self, name: &str) -> Option<usize> {
        self.members.iter().position(|member| *member.name == *name)
    }
}

impl Member {
    fn new(name: &str, weight: u32, now: Millis) -> Member {
        Member {
            name: name.into(),
            weight,
            check: HealthCheck::new(now),
            has_failed: false,
            answered_move_at: None,
            avoided_until: now,
            sessions: BTreeSet::new(),
            in_doubt: BTreeSet::new(),
            suspects: BTreeSet::new(),
            waiting_suspects: BTreeSet::new(),
            has_extension: None,
            replays: false,
            extensions: Extensions::Off,
            proxy_protocol_port: None,
            limit: None,
            is_proxy: false,
            ensemble: None,
            is_foreign: false,
            is_fallback: false,
            config: None,
        }
    }

    /// Returns whether the member's health checks show it in step with a leader.
    pub(crate) fn is_in_step(&self) -> bool {
        self.check.status == Status::InStep
    }

    fn is_steady(&self, settings: &Settings, now: Millis) -> bool {
        let duration_ms = STEADY_INTERVALS * settings.check_interval_ms;
        self.check.is_steady(prompt_ms(settings), duration_ms, now)
    }

    /// Returns whether the member may get sessions, regardless of whether it is in step at the moment.
    fn is_usable(&self, settings: &Settings) -> bool {
        let may_be_foreign = self.is_foreign || (self.is_fallback && self.ensemble.is_none());
        let lacks_extension = settings.requires_extension && self.has_extension == Some(false);
        self.weight > 0 && !self.has_failed && !may_be_foreign && !lacks_extension && !self.is_proxy
    }

    fn target(&self) -> Target {
        Target {
            name: Rc::clone(&self.name),
            proxy_protocol_port: self.proxy_protocol_port,
        }
    }

    fn mark_as_proxy(&mut self) {
        if !self.is_proxy {
            self.is_proxy = true;
            tracing::error!(
                member = &*self.name,
                "not using an address that leads to a proxy, because only one proxy can move a session; list the \
                 members themselves in --server"
            );
        }
    }

    fn log_status(&self) {
        let member = &*self.name;
        let sessions = self.sessions.len();
        match self.check.status {
            _ if self.is_foreign || self.is_proxy => {}
            Status::Unknown => {}
            Status::InStep => tracing::info!(member, "member is in step with a leader"),
            Status::Refusing => tracing::warn!(member, sessions, "member is down, has no leader, or is being drained"),
            Status::Silent => tracing::warn!(member, sessions, "member does not answer health checks"),
        }
    }
}

/// Returns the time within which an answer counts as prompt.
fn prompt_ms(settings: &Settings) -> i64 {
    settings.check_timeout_ms / 2
}

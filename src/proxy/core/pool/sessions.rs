//! What sessions ask of the pool: where to connect, when to move, and why a member has closed a connection.

use std::net::IpAddr;
use std::rc::Rc;

use ids::Millis;
use proto::record::ProxyWelcome;
use rand::RngExt as _;

use super::{Member, Pool, Verdict, prompt_ms};
use crate::core::{SessionKey, Status, Target};

/// How long no move is planned to a member that has turned one away, for example at its connection limit.
const AVOID_MS: i64 = 5_000;

impl Pool {
    pub(in crate::core) fn random(&mut self) -> u32 {
        self.random.random()
    }

    /// Returns whether a usable member fulfils a condition.
    pub(in crate::core) fn has_member(&self, condition: impl Fn(&Member) -> bool) -> bool {
        self.members
            .iter()
            .any(|member| member.is_usable(&self.settings) && condition(member))
    }

    pub(in crate::core) fn has_failed(&self, name: &str) -> bool {
        self.index_of(name).is_some_and(|at| self.members[at].has_failed)
    }

    /// Returns whether a session that has waited this long for a reply is probably connected to a process that has ended.
    pub(in crate::core) fn is_stranded(&self, name: &str, key: SessionKey, waited_ms: i64) -> bool {
        waited_ms >= prompt_ms(&self.settings)
            && self
                .index_of(name)
                .is_some_and(|at| self.members[at].suspects.contains(&key))
    }

    /// Chooses a member by the policy, and counts the session on it. If no allowed member is in step, it chooses
    /// another, which may have just recovered or may serve read-only clients.
    pub(in crate::core) fn place(
        &mut self,
        (key, client): (SessionKey, IpAddr),
        now: Millis,
        is_allowed: impl Fn(&Member) -> bool,
    ) -> Option<Target> {
        let candidates = || {
            self.members
                .iter()
                .filter(|member| member.is_usable(&self.settings) && is_allowed(member))
        };
        let is_healthy = |name: &str| candidates().any(|member| member.is_in_step() && *member.name == *name);
        let name: Rc<str> =
            match self
                .balancer
                .pick_among(client.to_string().as_bytes(), now, &mut self.random, is_healthy)
            {
                Some(name) => name.into(),
                None => {
                    let rank = |member: &&Member| (member.check.status == Status::Silent, member.sessions.len());
                    let name = Rc::clone(&candidates().min_by_key(rank)?.name);
                    self.balancer.acquire(&name);
                    name
                }
            };
        let at = self.index_of(&name)?;
        self.members[at].sessions.insert(key);
        Some(self.members[at].target())
    }

    pub(in crate::core) fn release(&mut self, name: &str, key: SessionKey) {
        let Some(at) = self.index_of(name) else { return };
        self.members[at].sessions.remove(&key);
        self.members[at].in_doubt.remove(&key);
        self.members[at].suspects.remove(&key);
        self.balancer.release(name);
    }

    /// Returns the member to which a session should move to even out the load, if the rate limit allows a move.
    pub(in crate::core) fn plan_move(
        &mut self,
        from: &str,
        client: IpAddr,
        now: Millis,
        is_allowed: impl Fn(&Member) -> bool,
    ) -> Option<Rc<str>> {
        let credit = self.move_credit.checked_sub(1000)?;
        let is_candidate = |name: &str| {
            let member = self.members.iter().find(|member| *member.name == *name);
            member.is_some_and(|member| {
                member.is_steady(&self.settings, now) && now >= member.avoided_until && is_allowed(member)
            })
        };
        let to = self
            .balancer
            .move_target(from, client.to_string().as_bytes(), now, is_candidate)?
            .into();
        self.move_credit = credit;
        Some(to)
    }

    /// Records that a member has answered a session, whose connection has therefore outlived any earlier trouble.
    pub(in crate::core) fn clear_suspicion(&mut self, name: &str, key: SessionKey) {
        let Some(at) = self.index_of(name).filter(|at| self.members[*at].is_in_step()) else {
            return;
        };
        self.members[at].suspects.remove(&key);
    }

    /// Records that a member has answered a step of a move, for which the proxy connected to it at `connected_at`. A move that
    /// began a whole interval after the health check cannot be what delays it.
    pub(in crate::core) fn on_move_answered(&mut self, name: &str, connected_at: Millis, now: Millis) {
        let Some(at) = self.index_of(name) else { return };
        if !self.members[at]
            .check
            .is_waiting_for(self.settings.check_interval_ms, connected_at)
        {
            self.members[at].answered_move_at = Some(now);
        }
    }

    /// Pauses the planned moves to a member.
    pub(in crate::core) fn avoid(&mut self, name: &str, now: Millis) {
        let Some(at) = self.index_of(name) else { return };
        self.members[at].avoided_until = now.plus(AVOID_MS);
    }

    pub(in crate::core) fn is_ringkeeper(&self, name: &str) -> bool {
        self.index_of(name)
            .is_some_and(|at| self.members[at].has_extension == Some(true))
    }

    /// Returns a zxid that a member has applied.
    pub(in crate::core) fn applied_zxid(&self, name: &str) -> i64 {
        self.index_of(name).map_or(0, |at| self.members[at].check.zxid)
    }

    /// Starts a health check for [`Pool::verdict`], and returns its number.
    pub(in crate::core) fn request_check(&mut self, name: &str, now: Millis) -> u64 {
        let Some(at) = self.index_of(name) else { return 0 };
        let mut outputs = Vec::new();
        let check = self.members[at].check.request(now, &mut outputs);
        if !outputs.is_empty() {
            self.update_check(at, now, |_, out| *out = outputs);
        }
        check
    }

    /// Decides why a member closed a session's connection. If that is still open, the session is woken later.
    pub(in crate::core) fn verdict(&mut self, name: &str, check: u64, key: SessionKey) -> Option<Verdict> {
        let Some(at) = self.index_of(name) else {
            return Some(Verdict::Failure);
        };
        let member = &mut self.members[at];
        if member.suspects.contains(&key) {
            Some(Verdict::Failure)
        } else if member.check.has_answered(check) {
            Some(Verdict::Deliberate)
        } else if matches!(member.check.status, Status::Refusing | Status::Silent) {
            Some(Verdict::Failure)
        } else {
            member.in_doubt.insert(key);
            None
        }
    }

    /// Records that a member has accepted a session, so that a later close is not explained by an earlier refusal.
    pub(in crate::core) fn on_session_accepted(&mut self, name: &str) {
        let Some(at) = self.index_of(name) else { return };
        self.members[at].check.on_session_accepted();
    }

    /// Records what a member said about itself in a handshake.
    pub(in crate::core) fn on_welcome(&mut self, name: &str, welcome: Option<ProxyWelcome>) {
        let Some(at) = self.index_of(name) else { return };
        let member = &mut self.members[at];
        member.replays = welcome.is_some_and(|welcome| welcome.replays_after != i64::MAX);
        member.proxy_protocol_port = welcome
            .and_then(|welcome| u16::try_from(welcome.proxy_protocol_port).ok())
            .filter(|port| *port != 0);
        if member.has_extension.replace(welcome.is_some()) == Some(false) || welcome.is_some() {
            return;
        }
        if self.settings.requires_extension {
            tracing::warn!(
                member = name,
                "not using a member that would give clients the proxy's certificate"
            );
        } else {
            tracing::warn!(
                member = name,
                "this member applies ip ACLs and maxClientCnxns to the proxy's address"
            );
        }
    }
}

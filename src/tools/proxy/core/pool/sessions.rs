//! What sessions ask of the pool: where to connect, when to move, and why a member has closed a connection.

use std::net::IpAddr;
use std::rc::Rc;

use ids::Millis;
use proto::record::ProxyWelcome;
use rand::RngExt as _;

use super::{MOVE_COST, Member, Pool, Verdict, prompt_ms};
use crate::core::frames::NO_HISTORY;
use crate::core::{SessionKey, Status, Target};

/// How long no move is planned to a member that has turned one away, for example at its connection limit.
const AVOID_MS: i64 = 5_000;

impl Pool {
    /// Draws 32 bits from the pool's seeded generator.
    pub(in crate::core) fn random(&mut self) -> u32 {
        self.random.random()
    }

    /// Returns whether a usable member fulfils a condition.
    pub(in crate::core) fn has_member(&self, condition: impl Fn(&Member) -> bool) -> bool {
        self.members
            .iter()
            .any(|member| member.is_usable(&self.settings) && condition(member))
    }

    /// Returns whether a member is silent while another answers, so that its sessions must leave.
    pub(in crate::core) fn has_failed(&self, name: &str) -> bool {
        self.member(name).is_some_and(|member| member.has_failed)
    }

    /// Returns whether a session is probably connected to a process that has ended. That is the case if the member has
    /// closed its health connection since the session connected, and the session's wait of `waited_ms` for a reply is
    /// too long to count as prompt. If only the wait is too short, the session is woken later, and asks again.
    pub(in crate::core) fn check_stranded(&mut self, name: &str, key: SessionKey, waited_ms: i64) -> bool {
        let is_overdue = waited_ms >= prompt_ms(&self.settings);
        let Some(member) = self.member_mut(name) else {
            return false;
        };
        let is_suspect = member.suspects.contains(&key);
        if is_suspect && !is_overdue {
            member.waiting_suspects.insert(key);
        }
        is_suspect && is_overdue
    }

    /// Chooses a member by the policy, and counts the session on it. If no allowed member is in step, it chooses
    /// another, which may have just recovered or may serve read-only clients.
    pub(in crate::core) fn assign_member(
        &mut self,
        key: SessionKey,
        client: IpAddr,
        now: Millis,
        is_allowed: impl Fn(&Member) -> bool,
    ) -> Option<Target> {
        let candidates = || {
            self.members
                .iter()
                .filter(|member| member.is_usable(&self.settings) && is_allowed(member))
        };
        let is_healthy = |name: &str| candidates().any(|member| member.is_in_step() && *member.name == *name);
        let hash_key = client.to_string();
        let picked = self
            .balancer
            .pick_among(hash_key.as_bytes(), now, &mut self.random, is_healthy);
        let name: Rc<str> = match picked {
            Some(name) => name.into(),
            None => {
                // Prefer a member that is not silent, and then the one with the fewest sessions.
                let rank = |member: &&Member| (member.check.status == Status::Silent, member.sessions.len());
                let fallback = candidates().min_by_key(rank)?;
                self.balancer.acquire(&fallback.name);
                Rc::clone(&fallback.name)
            }
        };

        let member = self.member_mut(&name)?;
        member.sessions.insert(key);
        Some(member.target())
    }

    /// Stops counting a session on a member, after its connection to it has ended.
    pub(in crate::core) fn release(&mut self, name: &str, key: SessionKey) {
        let Some(member) = self.member_mut(name) else { return };
        member.sessions.remove(&key);
        member.in_doubt.remove(&key);
        member.waiting_suspects.remove(&key);
        member.suspects.remove(&key);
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
        let credit = self.move_credit.checked_sub(MOVE_COST)?;
        let is_ready = |member: &Member| member.is_steady(&self.settings, now) && now >= member.avoided_until;
        let is_candidate = |name: &str| {
            let member = self.members.iter().find(|member| *member.name == *name);
            member.is_some_and(|member| is_ready(member) && is_allowed(member))
        };

        let hash_key = client.to_string();
        let target = self
            .balancer
            .move_target(from, hash_key.as_bytes(), now, is_candidate)?;
        self.move_credit = credit;
        Some(target.into())
    }

    /// Records that a member has answered a session, whose connection has therefore outlived any earlier failure.
    pub(in crate::core) fn clear_suspicion(&mut self, name: &str, key: SessionKey) {
        if let Some(member) = self.member_mut(name)
            && member.is_in_step()
        {
            member.suspects.remove(&key);
        }
    }

    /// Records that a member has answered a step of a move, for which the proxy connected at `connected_at`.
    ///
    /// The member's health check may be queued after that move, so the answer keeps the member from counting as failed
    /// for now. The answer is ignored if the check had already waited for a whole interval at `connected_at`, because
    /// the move then cannot be what delays the check.
    pub(in crate::core) fn on_move_answered(&mut self, name: &str, connected_at: Millis, now: Millis) {
        let interval_ms = self.settings.check_interval_ms;
        let Some(member) = self.member_mut(name) else { return };
        if !member.check.is_waiting_for(interval_ms, connected_at) {
            member.answered_move_at = Some(now);
        }
    }

    /// Pauses the planned moves to a member.
    pub(in crate::core) fn avoid(&mut self, name: &str, now: Millis) {
        if let Some(member) = self.member_mut(name) {
            member.avoided_until = now.plus(AVOID_MS);
        }
    }

    /// Returns whether a member's last handshake had Ringkeeper's extension.
    pub(in crate::core) fn is_ringkeeper(&self, name: &str) -> bool {
        self.member(name)
            .is_some_and(|member| member.has_extension == Some(true))
    }

    /// Returns a zxid that a member is known to have applied, from its last health check, or 0 if none is known.
    pub(in crate::core) fn applied_zxid(&self, name: &str) -> i64 {
        self.member(name).map_or(0, |member| member.check.zxid)
    }

    /// Starts a health check for [`Pool::verdict`], and returns its number.
    pub(in crate::core) fn request_check(&mut self, name: &str, now: Millis) -> u64 {
        let Some(index) = self.index_of(name) else { return 0 };
        let mut outputs = Vec::new();
        let check = self.members[index].check.request(now, &mut outputs);
        if !outputs.is_empty() {
            self.update_check(index, now, |_, out| *out = outputs);
        }
        check
    }

    /// Decides why a member closed a session's connection. `check` is the number of a health check that started after
    /// the close. If the member answers that check, it still serves, so the close was deliberate. The close was a
    /// failure if the member refuses or is silent, or has closed its health connection too.
    ///
    /// Returns `None` while the check is unanswered. The session is then woken later, and asks again.
    pub(in crate::core) fn verdict(&mut self, name: &str, check: u64, key: SessionKey) -> Option<Verdict> {
        let Some(member) = self.member_mut(name) else {
            return Some(Verdict::Failure);
        };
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

    /// Records that a member has accepted a session, for which the proxy connected at `connected_at`. An earlier
    /// refusal then does not explain a later close, and a health check on a dead connection is soon repeated.
    pub(in crate::core) fn on_session_accepted(&mut self, name: &str, connected_at: Millis) {
        if let Some(member) = self.member_mut(name) {
            member.check.on_session_accepted(connected_at);
        }
    }

    /// Records what a member has reported about itself in a handshake.
    pub(in crate::core) fn on_welcome(&mut self, name: &str, welcome: Option<ProxyWelcome>) {
        let Some(member) = self.member_mut(name) else { return };
        member.replays = welcome.is_some_and(|welcome| welcome.replays_after != NO_HISTORY);
        member.proxy_protocol_port = welcome
            .and_then(|welcome| u16::try_from(welcome.proxy_protocol_port).ok())
            .filter(|port| *port != 0);
        let has_warned = member.has_extension == Some(false);
        member.has_extension = Some(welcome.is_some());

        if welcome.is_some() || has_warned {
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

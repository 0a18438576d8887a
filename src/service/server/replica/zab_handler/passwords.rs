//! Agrees on the kind of password that new sessions get. The leader decides, and reports that to its learners.
//!
//! A client may move to any member, so passwords are secret only while every listed member can check them. The leader
//! knows that from a member's connection, or else from its last notification. A member that it has not heard changes
//! nothing: it neither ends secret passwords, nor lets them begin. After a restart, the kind is the one in the tree.
//!
//! Invariant: a learner has the leader's decision before it serves, because PASSWORDS precedes UPTODATE.

use codec::quorum::PeerPacket;
use proto::quorum::payload::Capabilities;
use tree::password::PasswordKind;
use zab::message::LinkId;

use crate::replica::database::Database;
use crate::replica::member::Member;

/// The handler of a member's decisions about passwords.
pub(super) struct Passwords<'a> {
    pub member: &'a mut Member,
    pub db: &'a Database,
}

impl Passwords<'_> {
    /// Decides as the leader, and reports a change to the learners that serve.
    pub(super) fn decide(&mut self) {
        let kind = self.kind_for_members().unwrap_or_else(|| self.kind());
        let has_changed = self.adopt(kind);
        if !has_changed {
            return;
        }

        let serving = self
            .member
            .peer()
            .handlers()
            .filter(|(_, learner)| learner.is_serving());
        let links: Vec<LinkId> = serving.map(|(link, _)| link).collect();
        for link in links {
            self.report(link);
        }
    }

    /// Sends this leader's decision to the learner on `link`, unless that gives out computed passwords anyway.
    pub(super) fn report(&mut self, link: LinkId) {
        if self.is_capable(link) {
            let packet = PeerPacket::Passwords(self.kind());
            self.member.connections.send(link, &packet);
        }
    }

    /// Handles the first packet of a leader. One without the capability sends no decision.
    pub(super) fn on_leader_info(&self, link: LinkId) {
        if !self.is_capable(link) {
            self.adopt(PasswordKind::Computed);
        }
    }

    /// Makes this member give out `kind`, and returns whether that is a change.
    pub(super) fn adopt(&self, kind: PasswordKind) -> bool {
        let before = self.kind();
        let policy = &self.db.shared().passwords;
        let is_first = !policy.is_decided();
        policy.decide(kind);
        let after = self.kind();
        let has_changed = after != before;
        match after {
            PasswordKind::Secret if has_changed => tracing::info!("new sessions get secret passwords"),
            PasswordKind::Computed if has_changed || is_first => tracing::info!(
                "new sessions get passwords that any client can compute, because a listed member has not been heard \
                 yet, runs ZooKeeper or an earlier version, or has ringkeeper.sessionPasswords=computed"
            ),
            PasswordKind::Secret | PasswordKind::Computed => {}
        }
        has_changed
    }

    /// Returns the kind that suits all members, or `None` if that depends on one that has not been heard.
    fn kind_for_members(&self) -> Option<PasswordKind> {
        let member = &*self.member;
        // The peer may not have heard yet that a link has closed, and such a link has no capabilities.
        let links = || member.peer().handlers().map(|(link, _)| link);
        let is_open = |link| member.connections.socket_of(link).is_some();

        let has_incapable_learner = links().any(|link| is_open(link) && !self.is_capable(link));
        let is_disabled = self.db.shared().passwords.configured() == PasswordKind::Computed;
        if is_disabled || has_incapable_learner || member.has_java_members() {
            return Some(PasswordKind::Computed);
        }
        let has_allowed = |sid| member.has_allowed_secret_passwords(sid);
        let are_all_known = links().all(is_open) && member.disconnected_members().all(has_allowed);
        are_all_known.then_some(PasswordKind::Secret)
    }

    fn is_capable(&self, link: LinkId) -> bool {
        self.member.connections.supports(link, Capabilities::SECRET_PASSWORDS)
    }

    fn kind(&self) -> PasswordKind {
        self.db.shared().passwords.kind(&self.db.tree().borrow())
    }
}

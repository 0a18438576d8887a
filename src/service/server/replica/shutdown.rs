//! The replica's steps of a planned stop, in the order in which `executor/shutdown.rs` takes them.
//!
//! Invariant: `End` is the last message to each role.

use runtime::clock::Now;

use super::Replica;
use crate::link::messages::ToLink;
use crate::mailbox::Outlet;
use crate::mailbox::messages::{ToFrontend, ToLog};

impl Replica {
    /// Gives up leadership before a planned stop, handing it over if another member can take it. Local requests are
    /// held meanwhile, and then forwarded to the new leader.
    pub fn leave(&mut self, now: Now) {
        self.with_zab(now, |zab| zab.leave());
    }

    /// Whether client requests are waiting for a new leader.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.state.is_paused() || (!self.state.leads() && !self.clients.held.is_empty())
    }

    /// Stops accepting writes for shutdown. Held writes are refused too, in slices.
    pub(crate) fn stop_accepting(&mut self, now: Now) {
        self.db.stop_accepting();
        self.with_requests(now, |requests, _| requests.handle_held());
        self.backlog().notify();
    }

    /// Whether local clients are waiting for results that are expected soon. False for a member that lost its leader,
    /// because its logged transactions may never commit.
    pub fn is_busy(&self) -> bool {
        if self.can_resume_held() {
            return true;
        }
        if self.state.leads() {
            return self.outstanding() > 0 || self.state.is_preparing();
        }
        // A former leader has forwarded its clients' requests to its successor.
        let has_left = self
            .ensemble
            .as_ref()
            .is_some_and(|ensemble| ensemble.zab.is_stopping());
        has_left && !(self.clients.forwarded.is_empty() && self.clients.syncs.is_empty())
    }

    /// Leaves the ensemble, and sends `End` to every frontend, the link and the log, after all other messages.
    pub fn end(&mut self, now: Now) {
        self.with_zab(now, |zab| zab.resign());
        self.clients.frontends.post_to_all(|| ToFrontend::End);
        if let Some(member) = self.member() {
            member.link().post(ToLink::End);
        }
        self.dispatch(now);
        self.db.log().post(ToLog::End);
        self.db.log().dispatch();
    }

    /// Whether all posted messages have been sent.
    pub fn is_drained(&self) -> bool {
        self.db.log().is_drained()
            && self.clients.frontends.outlets().all(Outlet::is_drained)
            && self.member().is_none_or(|member| member.link().is_drained())
    }
}

//! Dynamic reconfiguration: validates a reconfig request on the leader, and applies a new configuration on every
//! member.
//!
//! `next_config` computes the text of the new configuration, which is then committed like any other transaction. When
//! Zab reports that it has taken effect, `set_config` updates the connections, the output of `conf`, and the
//! files for the next start.
//!
//! Invariant: the committed configuration is durable before a later one is logged or adopted in a snapshot. After a
//! restart, the member therefore knows both configurations that may be in effect.
//!
//! Invariant: requests are rejected with the same errors, and in the same order, as in ZooKeeper's
//! `PrepRequestProcessor`.
//!
//! A change to this member's addresses takes effect at once. `executor/listed_ports.rs` moves its client ports.

use std::sync::Arc;

use codec::election::encode_introduction;
use ids::{Sid, Zxid};
use proto::record::{ANY_LIST_VERSION, ReconfigRequest};
use tree::code::Code;
use zab::change::{ChangeError, MembershipChange};
use zab::config::{EnsembleConfig, MemberAddress, MemberSpec};
use zab::outbox::ServingState;

use super::Member;
use crate::link::messages::{ObserverRelay, ObserverRoute, ToLink};
use crate::mailbox::messages::ToLog;
use crate::replica::log_port::LogPort;

/// What the log does if the disk has no room for the committed configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SaveUrgency {
    /// It waits for space, because a later configuration may follow.
    Required,
    /// It skips the save.
    IfRoom,
}

impl Member {
    /// Returns the configuration in effect.
    pub(crate) fn config(&self) -> &EnsembleConfig {
        &self.config
    }

    /// Returns the configuration in effect, as it is stored in `/zookeeper/config`.
    pub(crate) fn config_text(&self) -> &Arc<str> {
        &self.config_text
    }

    /// Returns this member's line in the last configuration that had one.
    pub(crate) fn own_spec(&self) -> &MemberSpec {
        &self.own
    }

    /// Encodes the initial message of an election connection, with `sid` and this member's addresses.
    pub(crate) fn introduce_as(&self, sid: Sid, out: &mut Vec<u8>) {
        encode_introduction(sid, &self.own, out);
    }

    /// Validates a reconfig request, and returns the text of the new configuration. `prepared` is the last zxid so far.
    ///
    /// # Errors
    /// The error code for the client.
    pub(crate) fn next_config(
        &self,
        request: &ReconfigRequest<'_>,
        is_enabled: bool,
        prepared: Zxid,
    ) -> Result<String, Code> {
        if !is_enabled {
            return Err(Code::ReconfigDisabled);
        }
        let version = prepared.next().ok_or(Code::SystemError)?;
        let electorate = self.peer.electorate();
        if electorate.proposed().is_some() {
            return Err(Code::ReconfigInProgress);
        }

        let current = electorate.committed();
        if request.cur_config_id != ANY_LIST_VERSION && request.cur_config_id != current.version().cast_signed() {
            return Err(Code::BadVersion);
        }

        let change = MembershipChange {
            joining: request.joining_servers.as_deref(),
            leaving: request.leaving_servers.as_deref(),
            members: request.new_members.as_deref(),
        };
        let next = change
            .apply(current, version.to_u64(), self.voters_min)
            .map_err(|error| refuse(&error))?;
        if !self.peer.has_quorum_of(&next) {
            tracing::warn!("reconfig rejected: no quorum of the new configuration is connected and up to date");
            return Err(Code::NewConfigNoQuorum);
        }
        Ok(next.to_text())
    }

    /// Tells the log to store the committed configuration, if reconfiguration is enabled.
    pub(crate) fn save_committed_config(&self, log: &LogPort, urgency: SaveUrgency) {
        if self.peer.electorate().is_dynamic() {
            log.post(ToLog::SaveMembers {
                list: Arc::clone(self.peer.electorate().committed()),
                is_required: urgency == SaveUrgency::Required,
            });
        }
    }

    /// Applies the committed configuration, if it has changed.
    pub(crate) fn set_config(&mut self, committed: &Arc<EnsembleConfig>) {
        if committed.version() != self.config.version() {
            self.log_config_change(committed);
            self.config = Arc::clone(committed);
            self.config_text = committed.to_text().into();
            self.connections.hints.retain_members(committed);
            self.send_hosts_to_link();
            self.rebind_if_moved();
            self.route_observers();
            self.config_changed.notify();
        }
    }

    /// Returns the configuration text to save for the next start.
    pub(crate) fn config_to_save(&self) -> Arc<str> {
        Arc::clone(&self.config_text)
    }

    /// Sends the hosts of the current members to the link role.
    pub(crate) fn send_hosts_to_link(&self) {
        let addresses = self.config.members().values().flat_map(|member| &member.addresses);
        let hosts = addresses.map(|address| address.host.clone()).collect();
        self.link().post(ToLink::Hosts(hosts));
    }

    /// Sends the link role the route of the observer master port, which depends on the member list and the leader.
    pub(super) fn route_observers(&self) {
        let route = match self.serving_state {
            _ if self.config.member(self.me()).is_none_or(|own| own.is_observer) => ObserverRoute::PortClosed,
            ServingState::Idle | ServingState::HandingOver => ObserverRoute::Refuse,
            ServingState::Leading { .. } => ObserverRoute::Serve,
            ServingState::Learning { leader, .. } => match self.address_of(leader) {
                Some(address) => ObserverRoute::Relay(Box::new(self.relay_to(address))),
                None => ObserverRoute::Refuse,
            },
        };
        self.link().post(ToLink::RouteObservers(route));
    }

    fn relay_to(&self, leader: &MemberAddress) -> ObserverRelay {
        let is_static = !self.peer.electorate().is_dynamic();
        ObserverRelay {
            leader: leader.clone(),
            listed: is_static.then(|| self.config.members().keys().copied().collect()),
        }
    }

    /// Logs a configuration change.
    fn log_config_change(&self, next: &EnsembleConfig) {
        let sids = |config: &EnsembleConfig| -> Vec<u64> { config.members().keys().map(|sid| sid.to_u64()).collect() };
        let version = Zxid::from_u64(next.version());
        tracing::info!(%version, members = ?sids(next), voters = next.voters().len(), "a new member list is in effect");

        let has_left = self.config.member(self.me()).is_some() && next.member(self.me()).is_none();
        if !has_left {
            return;
        }
        match self.config.version() {
            0 => tracing::info!("this server is not a member: it follows without a vote until reconfig adds it"),
            _ => tracing::warn!("this member was removed: it follows without a vote, and may be stopped"),
        }
    }

    /// Moves the quorum and election ports if the configuration has changed this member's address.
    fn rebind_if_moved(&mut self) {
        let Some(own) = self.config.member(self.me()) else {
            return;
        };
        if own.addresses != self.own.addresses
            && let Some(address) = own.addresses.first()
        {
            self.link().post(ToLink::Rebind(Box::new(address.clone())));
            self.own = own.clone();
        }
    }
}

fn refuse(error: &ChangeError) -> Code {
    tracing::warn!("reconfig rejected: {error}");
    Code::BadArguments
}

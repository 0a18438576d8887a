//! Admission of learners. A learner receives all data, and its leader trusts the identities in its requests.
//!
//! Invariant: without `reconfigEnabled`, a leader has only learners whose ids a voter lists. With it, any id is admitted,
//! because a server must follow before `reconfig` can add it.
//!
//! The other voters' lists count too, and their notifications report them. While a rolling restart adds members, those
//! thus get the data after the first restart, before any leader needs their votes.
//!
//! A ZooKeeper voter with such a longer list joins only a leader that a quorum of that list follows. The new members need
//! the same, so after a refusal each would wait for the other. The leader then starts an election, in which that voter's
//! own vote counts.
//!
//! A refusal only closes the connection. The refused server infers the reason from its leader's list.
//!
//! This stops mistakes. Only TLS or SASL stops a server that claims a listed id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ids::Sid;
use output::logging::log_throttle::LogThrottle;
use zab::config::EnsembleConfig;
use zab::message::LinkId;
use zab::outbox::ZabEvent;
use zab::peer::Peer;
use zab::vote::{Notification, PeerState};

use crate::replica::member::Member;

/// The lists of the other voters, and the refusals that follow from them.
pub(super) struct Admission {
    lists: BTreeMap<Sid, ReportedList>,
    /// The leader that does not list this server, and keeps closing its connections without a reply.
    refused_by: Option<Sid>,
    /// A ZooKeeper voter that can join this leader only through an election.
    stranded_voter: Option<Sid>,
    warnings: LogThrottle,
}

/// The member list in a voter's last notification.
struct ReportedList {
    text: Arc<str>,
    members: BTreeSet<Sid>,
}

impl Admission {
    /// Creates the state of a member that has heard no other.
    pub(super) fn new() -> Admission {
        Admission {
            lists: BTreeMap::new(),
            refused_by: None,
            stranded_voter: None,
            warnings: LogThrottle::of_members(),
        }
    }

    /// Records the member list in a notification, if that is from a voter of this ensemble.
    pub(super) fn on_notification(&mut self, member: &Member, from: Sid, notification: &Notification) {
        let voters = member.config().voters();
        if !voters.contains(&from) || member.peer().election().is_foreign(notification) {
            return;
        }
        let Some(text) = &notification.config else { return };
        if self.lists.get(&from).is_some_and(|list| list.text == *text) {
            return;
        }
        let Ok(config) = EnsembleConfig::parse(text) else {
            return;
        };

        let is_looking_zookeeper = !notification.is_ringkeeper && notification.state == PeerState::Looking;
        if is_looking_zookeeper && needs_election(member, from, &config) {
            self.stranded_voter = Some(from);
        }

        let list = ReportedList {
            text: Arc::clone(text),
            members: config.members().keys().copied().collect(),
        };
        self.lists.retain(|sid, _| voters.contains(sid));
        self.lists.insert(from, list);
    }

    /// Resigns if a voter needs an election to join. That happens at most once for each list that the voter reports.
    pub(super) fn resign_if_needed(&mut self, member: &mut Member) {
        if let Some(voter) = self.stranded_voter.take() {
            tracing::info!(
                voter = voter.to_u64(),
                "starting an election: a ZooKeeper voter has a longer member list, and cannot join otherwise"
            );
            member.input(Peer::resign);
        }
    }

    /// Returns whether the server `sid` may be a learner of this member.
    pub(super) fn admits(&self, member: &Member, sid: Sid) -> bool {
        member.peer().electorate().is_dynamic()
            || member.config().member(sid).is_some()
            || self.lists.values().any(|list| list.members.contains(&sid))
    }

    /// Returns the link of a learner that no voter lists any more.
    pub(super) fn find_unlisted(&self, member: &Member) -> Option<LinkId> {
        let mut learners = member.peer().handlers();
        let (link, _) = learners.find(|(_, learner)| !self.admits(member, learner.sid))?;
        Some(link)
    }

    /// Disconnects the server on `link`, which no voter lists, and logs that with throttling.
    pub(super) fn refuse(&mut self, member: &mut Member, link: LinkId) {
        let Some(connection) = member.connections.abort(link) else {
            return;
        };
        let Some(sid) = connection.sid.map(Sid::to_u64) else {
            return;
        };
        let address = &*connection.name;
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        if self.warnings.on_failed(host, &sid.to_string(), member.clock()) {
            tracing::warn!(
                address,
                "refusing server {sid}, because no voter lists it and reconfigEnabled is off. To admit it, add its line \
                 server.{sid} to the zoo.cfg of the voters, and restart them one at a time. Otherwise stop that server"
            );
        }
    }

    /// Called when `leader` has repeatedly closed this server's connection without a reply. Returns whether that is a
    /// refusal.
    pub(super) fn on_hangups(&mut self, me: Sid, leader: Sid) -> bool {
        let is_unlisted = self.lists.get(&leader).is_some_and(|list| !list.members.contains(&me));
        self.refused_by = is_unlisted.then_some(leader);
        is_unlisted
    }

    /// Called when a leader has replied to this server.
    pub(super) fn on_admitted(&mut self) {
        self.refused_by = None;
    }

    /// Forgets a refusal when another leader is elected.
    pub(super) fn on_event(&mut self, event: &ZabEvent) {
        if let ZabEvent::Elected { leader } = event {
            self.refused_by.take_if(|refuser| refuser != leader);
        }
    }

    /// Returns the leader that refuses this server.
    pub(super) fn refused_by(&self) -> Option<Sid> {
        self.refused_by
    }
}

/// Returns whether `member` leads without `reconfigEnabled`, and has a quorum of `list` only together with `voter`.
fn needs_election(member: &Member, voter: Sid, list: &EnsembleConfig) -> bool {
    let peer = member.peer();
    let leads = peer.leader() == Some(member.me());
    let follows = |sid: Sid| sid == member.me() || (sid != voter && member.learner_with_id(sid).is_some());
    let has_quorum = list.verifier().is_quorum(follows);
    let has_quorum_with_voter = list.verifier().is_quorum(|sid| sid == voter || follows(sid));
    leads && !peer.electorate().is_dynamic() && !has_quorum && has_quorum_with_voter
}

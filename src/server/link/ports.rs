//! The state of a member port: its address, and the handle that closes it. `listen` runs the port's task.

use std::rc::Rc;

use runtime::notify::Notify;

use super::messages::MemberPort;
use super::{Endpoint, LinkSettings};

/// A port on which this member listens, or will listen once the replica is ready.
pub(super) struct Port {
    pub(super) member_port: MemberPort,
    pub(super) at: Endpoint,
    /// Notified to end the port's task. `None` while there is no task.
    pub(super) shut: Option<Rc<Notify>>,
}

impl Port {
    /// Returns the configured ports.
    pub(super) fn all(settings: &LinkSettings) -> Vec<Port> {
        let election = settings.election.iter().map(|at| (MemberPort::Election, at));
        let quorum = settings.quorum.iter().map(|at| (MemberPort::Quorum, at));
        election
            .chain(quorum)
            .map(|(member_port, at)| Port {
                member_port,
                at: at.clone(),
                shut: None,
            })
            .collect()
    }

    /// Stops listening.
    pub(super) fn close(&mut self) {
        self.shut.take().inspect(|shut| shut.notify());
    }
}

//! The process of an [`Outsider`]: the production server with another id, member list or disk than a member has.
//!
//! Simulated clients never connect to an outsider. Its reports go only to the [checks of outsiders](crate::check::outsiders).

use std::sync::Arc;

use zab::config::EnsembleConfig;

use super::server::Server;
use super::{CLIENT_PORT, ELECTION_PORT, Process, QUORUM_PORT, Setup, host, line};
use crate::faults::Fault;
use crate::faults::operators::Outsider;
use crate::network::{NodeId, NodeSet, nodes_of};
use crate::schedule::SECOND;
use crate::stream::StreamId;
use crate::world::{Context, Event};

/// A server outside the ensemble.
pub struct OutsiderProcess {
    server: Server,
    founding_session: FoundingSession,
}

/// The session that gives an unrelated ensemble its first transaction. Each of its followers opens one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FoundingSession {
    /// It will be opened on this other member.
    Due(NodeId),
    Dialed(StreamId),
    Needless,
}

impl OutsiderProcess {
    /// Starts the outsider that a fault has put on this machine, if there is one.
    pub fn boot(setup: &Setup, context: &mut Context<'_, Process>) -> Option<OutsiderProcess> {
        let outsider = context.faults().iter().find_map(|fault| match fault {
            Fault::Outsider { outsider, .. } => Some(*outsider),
            _ => None,
        })?;
        let node = context.id();
        let founding_session = match outsider {
            Outsider::Unrelated { member, ids, .. } => {
                let next = nodes_of(ids).cycle().skip_while(|other| *other != member).nth(1);
                let other = next.filter(|next| *next != member);
                other.map_or(FoundingSession::Needless, |other| {
                    FoundingSession::Due(node - member + other)
                })
            }
            _ => FoundingSession::Needless,
        };

        Some(OutsiderProcess {
            server: Server::boot(&own_setup(setup, node, outsider), context),
            founding_session,
        })
    }

    /// Handles an event.
    pub fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        match event {
            Event::Opened { conn } if self.founding_session == FoundingSession::Dialed(conn) => {
                context.send(conn, connect_request());
            }
            Event::Closed { conn, .. } if self.founding_session == FoundingSession::Dialed(conn) => context.close(conn),
            event => self.server.on_event(event, context),
        }

        if let FoundingSession::Due(other) = self.founding_session
            && self.server.follows()
        {
            let conn = context.dial(other, CLIENT_PORT, SECOND);
            self.founding_session = FoundingSession::Dialed(conn);
        }
    }
}

/// Returns the setup with which `outsider` runs on `node`.
fn own_setup(setup: &Setup, node: NodeId, outsider: Outsider) -> Setup {
    let config = match outsider {
        Outsider::Impostor { .. } | Outsider::Replaced { .. } => Arc::clone(&setup.config),
        Outsider::UnlistedObserver => parse(&format!("{}\n{}", line(node, "observer"), setup.config.to_text())),
        Outsider::Unrelated { member, ids, .. } => parse(&unrelated_list(node - member, ids)),
    };

    let mut deployment = setup.deployment.clone();
    deployment.set("localSessionsEnabled=false");
    deployment.set("localSessionsUpgradingEnabled=false");
    if let Some(member) = outsider.namesake() {
        deployment.strangers = (node - member..=node).collect();
    }

    // The members must not stop an unrelated ensemble either.
    let is_unrelated = matches!(outsider, Outsider::Unrelated { .. });
    Setup {
        backup: setup.backup.frozen(),
        is_scripted: true,
        may_fail: if is_unrelated { 0 } else { NodeSet::MAX },
        outsiders: setup.outsiders,
        ..Setup::new(setup.servers, config, deployment)
    }
}

/// Returns the list of an ensemble that has the ids of the members `ids`, and whose nodes follow `offset` after those.
fn unrelated_list(offset: NodeId, ids: NodeSet) -> String {
    let mut text = String::new();
    for member in nodes_of(ids) {
        let host = host(offset + member);
        let id = member + 1;
        text += &format!("server.{id}={host}:{QUORUM_PORT}:{ELECTION_PORT}:participant;{CLIENT_PORT}\n");
    }
    text + "version=0"
}

fn parse(list: &str) -> Arc<EnsembleConfig> {
    Arc::new(EnsembleConfig::parse(list).expect("the generated configuration is valid"))
}

/// Returns the frame with which a client asks for a new session.
fn connect_request() -> Vec<u8> {
    const TIMEOUT_MS: i32 = 4000;
    const PASSWORD: [u8; 16] = [0; 16];

    let protocol_version = 0_i32.to_be_bytes();
    let last_zxid = 0_i64.to_be_bytes();
    let timeout = TIMEOUT_MS.to_be_bytes();
    let session = 0_i64.to_be_bytes();
    let password_len = (PASSWORD.len() as i32).to_be_bytes();
    let body = [
        &protocol_version[..],
        &last_zxid,
        &timeout,
        &session,
        &password_len,
        &PASSWORD,
    ]
    .concat();
    [&(body.len() as i32).to_be_bytes()[..], &body].concat()
}

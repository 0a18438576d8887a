//! An injected bug: the network forges the followers' answers to a leader's confirmation rounds. A deposed leader then
//! answers `sync`, which the checks must report. The server itself is unchanged.
//!
//! The forger sees only the bytes that its server receives. It guesses the next round ids from the last one that a
//! follower has echoed, and the leader ignores the wrong guesses.

use std::collections::BTreeMap;

use codec::quorum::{PeerPacket, encode};
use ids::Zxid;
use proto::quorum::kind;
use zab::leader::ROUND_MARK;

use super::quorum_tap::Packets;
use super::server::Server;
use super::{Process, QUORUM_PORT, Setup};
use crate::stream::StreamId;
use crate::world::{Context, Event};

/// How many rounds after the last echoed one are forged.
const GUESSES: u64 = 32;

/// A server that receives forged confirmations.
pub struct Forger {
    /// The server.
    pub server: Server,
    /// The connections from learners.
    learners: BTreeMap<StreamId, LearnerStream>,
}

struct LearnerStream {
    packets: Packets,
    /// The last round that the learner has echoed, or 0. `None` until it answers pings.
    echoed: Option<u64>,
}

impl Forger {
    /// Starts the server process.
    pub fn boot(setup: &Setup, context: &mut Context<'_, Process>) -> Forger {
        Forger {
            server: Server::boot(setup, context),
            learners: BTreeMap::new(),
        }
    }

    /// Passes an event to the server. If the event may have started a confirmation round, the server also receives
    /// forged answers.
    pub fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        let mut may_be_sync = false;
        match &event {
            Event::Accepted {
                conn,
                port: QUORUM_PORT,
                ..
            } => {
                let learner = LearnerStream {
                    packets: Packets::new(),
                    echoed: None,
                };
                self.learners.insert(*conn, learner);
            }
            Event::Closed { conn, .. } => {
                self.learners.remove(conn);
            }
            Event::Bytes { conn, bytes } => match self.learners.get_mut(conn) {
                Some(learner) => learner.receive(bytes),
                // Bytes on any other connection may be a client's `sync`.
                None => may_be_sync = true,
            },
            _ => {}
        }

        self.server.on_event(event, context);
        if !may_be_sync {
            return;
        }

        for (conn, learner) in &self.learners {
            if let Some(bytes) = learner.forge() {
                self.server.on_event(Event::Bytes { conn: *conn, bytes }, context);
            }
        }
    }
}

impl LearnerStream {
    fn receive(&mut self, bytes: &[u8]) {
        self.packets.received.extend_from_slice(bytes);
        while let Some(packet) = self.packets.next() {
            if packet.kind == kind::PING {
                match (packet.zxid as u64).checked_sub(ROUND_MARK) {
                    Some(round) => self.echoed = Some(round),
                    // A plain ping shows that the learner answers, but belongs to no round.
                    None => self.echoed = self.echoed.or(Some(0)),
                }
            }
        }
    }

    /// Returns answers to the next rounds, unless they would be inserted into a partly received packet.
    fn forge(&self) -> Option<Vec<u8>> {
        let echoed = self.echoed?;
        if !self.packets.received.is_empty() {
            return None;
        }

        let mut bytes = Vec::new();
        for round in echoed + 1..=echoed + GUESSES {
            let pong = PeerPacket::Pong {
                last: Zxid::from_u64(ROUND_MARK | round),
                touched: Vec::new(),
            };
            encode(&pong, &mut bytes);
        }
        Some(bytes)
    }
}

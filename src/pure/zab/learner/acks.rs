//! Decides when a follower acknowledges the proposals that are on its disk.
//!
//! If the COMMIT has arrived first, an ACK only reports progress. It is then *withheld*, so that it does not wake a
//! Ringkeeper leader, and the next ACK usually replaces it.
//!
//! Invariant: an ACK that can commit a proposal, or for which a handover can wait, is sent at once. A withheld one is
//! sent with the next pong, or at the next tick.

use ids::Zxid;

use crate::history::History;
use crate::message::{LinkId, Packet};
use crate::outbox::{Action, Outbox};

/// How a leader needs proposals to be acknowledged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AckStyle {
    /// One ACK per proposal, for a Java leader.
    Each,
    /// One cumulative ACK at once, for a leader that hands over.
    Prompt,
    /// One cumulative ACK, which is withheld if it only reports progress.
    Lazy,
}

/// What a follower has acknowledged on its link.
#[derive(Debug)]
pub(super) struct Acks {
    link: LinkId,
    /// The last proposal that is acknowledged, or whose ACK is withheld.
    acked: Zxid,
    is_withheld: bool,
}

impl Acks {
    /// Starts after `acked`, up to which the leader on `link` needs no ACK.
    pub(super) fn new(link: LinkId, acked: Zxid) -> Acks {
        Acks {
            link,
            acked,
            is_withheld: false,
        }
    }

    /// Acknowledges the durable proposals.
    pub(super) fn acknowledge(&mut self, history: &History, style: AckStyle, out: &mut Outbox) {
        let durable = history.durable();
        if durable <= self.acked {
            return;
        }

        if style == AckStyle::Each {
            for (zxid, _) in history.after(self.acked).take_while(|(zxid, _)| *zxid <= durable) {
                self.send(*zxid, out);
            }
        } else {
            self.is_withheld = style == AckStyle::Lazy && durable <= history.committed();
            if !self.is_withheld {
                self.send(durable, out);
            }
        }
        self.acked = durable;
    }

    /// Sends the withheld ACK, if there is one.
    pub(super) fn send_withheld(&mut self, out: &mut Outbox) {
        if self.is_withheld {
            self.is_withheld = false;
            self.send(self.acked, out);
        }
    }

    fn send(&self, zxid: Zxid, out: &mut Outbox) {
        out.push(Action::send(self.link, Packet::Ack { zxid }));
    }
}

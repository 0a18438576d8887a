//! Decides when a follower acknowledges the proposals that are on its disk.
//!
//! If the COMMIT has arrived first, an ACK only reports progress. It is then *withheld*, so that it does not wake a
//! Ringkeeper leader, and the next ACK usually replaces it.
//!
//! Invariant: an ACK that can commit a proposal, or for which a handover can wait, is sent at once. A withheld one is
//! sent with the next pong, or at the next tick.

use super::Learner;
use crate::history::History;
use crate::message::Packet;
use crate::outbox::Outbox;

impl Learner {
    /// Acknowledges durable proposals: one cumulative ACK to Ringkeeper, or one per proposal to Java.
    pub(super) fn acknowledge(&mut self, history: &History, out: &mut Outbox) {
        let durable = history.durable();
        if self.is_observer || durable <= self.acked {
            return;
        }

        if self.leader_is_ringkeeper {
            self.is_ack_withheld = durable <= history.committed() && !self.is_paused;
            if !self.is_ack_withheld {
                self.send(Packet::Ack { zxid: durable }, out);
            }
        } else {
            for (zxid, _) in history.after(self.acked).take_while(|(zxid, _)| *zxid <= durable) {
                self.send(Packet::Ack { zxid: *zxid }, out);
            }
        }
        self.acked = durable;
    }

    /// Sends the withheld ACK, if there is one.
    pub(super) fn send_withheld_ack(&mut self, out: &mut Outbox) {
        if self.is_ack_withheld {
            self.is_ack_withheld = false;
            self.send(Packet::Ack { zxid: self.acked }, out);
        }
    }
}

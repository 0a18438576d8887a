//! The calls that a server makes to its monitor in the middle of a turn, as it loads, logs, applies and answers.

use server::mailbox::messages::{ReplyTo, ToFrontend, ToLog, ToReplica};
use server::monitor::Monitor;
use status::roles::Mode;
use tree::tree::Tree;
use tree::txn::Txn;
use zab::outbox::Epochs;

use super::{Divergence, LogCommand, RequestKey, ServerMonitor, Term};
use crate::check::event::{CheckEvent, Position};
use crate::ensemble::convert;
use crate::ensemble::machine::Output;
use crate::files::{self, Stored};
use crate::model::Zxid;
use crate::world::Update;

impl ServerMonitor {
    /// Reports that a standalone server leads as soon as it has loaded its state, which ends at `last`.
    fn begin_standalone_term(&self, epoch: u32, last: Zxid) {
        let state = &mut *self.state.borrow_mut();
        state.is_serving = true;
        state.led_term = Some(Term {
            epoch,
            last_proposed: last,
        });

        self.report(CheckEvent::ReusesZxids(last));
        self.report(CheckEvent::Serving {
            position: state.position,
            epoch,
            leads: true,
        });
    }
}

impl Monitor for ServerMonitor {
    fn on_loaded(&self, tree: &Tree, epochs: Epochs, generation: u64, is_damaged: bool) {
        let member = self.machine.node;
        assert!(!self.has_lost_list, "member lists: n{member} starts without its list");
        self.on_tree_replaced(tree);
        if is_damaged {
            assert!(
                self.may_be_damaged,
                "promises: n{member} found its data damaged, although nothing damaged it"
            );
            self.state.borrow_mut().divergence = Divergence::Damaged;
            self.report(CheckEvent::FoundDamage);
            return;
        }

        let zxid = tree.last_zxid().to_u64();
        let epochs = files::Epochs {
            accepted: epochs.accepted.to_u32(),
            current: epochs.current.to_u32(),
            generation,
        };

        self.report(CheckEvent::Recovered(Stored { epochs, last: zxid }));
        if self.is_standalone {
            self.begin_standalone_term(epochs.current, zxid);
        }
        if zxid > 0 && self.machine.random_below(100) < self.divergence_percent {
            self.state.borrow_mut().divergence = Divergence::Planned;
        }
    }

    fn on_request(&self, message: &ToReplica) {
        let ReplyTo { origin, request_id } = match message {
            ToReplica::Write(write) => write.reply_to,
            ToReplica::Open { reply_to, .. } | ToReplica::Close { reply_to, .. } | ToReplica::Sync { reply_to, .. } => {
                *reply_to
            }
            _ => return,
        };
        let key = RequestKey::new(origin.frontend, origin.conn, request_id);
        self.state.borrow_mut().unanswered.insert(key);
    }

    fn on_reply(&self, frontend: u16, message: &ToFrontend) {
        let unanswered = &mut self.state.borrow_mut().unanswered;
        match message {
            ToFrontend::Committed(batch) => {
                for ReplyTo { origin, request_id } in batch.iter().filter_map(|committed| committed.reply_to) {
                    unanswered.remove(&RequestKey::new(origin.frontend, origin.conn, request_id));
                }
            }
            ToFrontend::Refused(conn, request_id, _)
            | ToFrontend::Dropped(conn, request_id)
            | ToFrontend::Closed(conn, request_id)
            | ToFrontend::Synced(conn, request_id) => {
                let was_outstanding = unanswered.remove(&RequestKey::new(frontend, *conn, *request_id));
                assert!(
                    was_outstanding,
                    "the replica answered request {request_id} of {conn:?}, which is not outstanding"
                );
            }
            _ => {}
        }
    }

    fn on_applied(&self, txn: &Txn, tree: &Tree) {
        assert_eq!(
            tree.last_zxid(),
            txn.zxid,
            "identical history: a frontend's tree is at another transaction"
        );
        self.state.borrow().check_digest(tree);
    }

    fn on_appended(&self, txn: &Txn) {
        let state = &mut *self.state.borrow_mut();
        state.check_log_is_open();
        self.report_proposal(txn, state);
    }

    fn on_log_command(&self, command: &ToLog) {
        let state = &mut *self.state.borrow_mut();
        match command {
            ToLog::Entry { zxid, bytes } => {
                state.check_log_is_open();
                state.commands.push(LogCommand::Entry(*zxid, bytes.clone()));
            }
            ToLog::End => state.has_log_ended = true,
            ToLog::Save { epochs, adopt } if epochs.current == epochs.accepted => {
                state.epoch = epochs.current.to_u32();
                state.commands.push(LogCommand::AdoptEpoch {
                    epoch: state.epoch,
                    is_state_new: *adopt,
                });
            }
            ToLog::Truncate { last, .. } => state.commands.push(LogCommand::Truncate(last.to_u64())),
            _ => {}
        }

        state.is_replacing_state |= matches!(command, ToLog::Truncate { .. } | ToLog::BeginState { .. });
        let update = match command {
            ToLog::Truncate { .. } => Update::Truncation,
            ToLog::Save { .. } | ToLog::BeginState { .. } | ToLog::EndState { .. } | ToLog::Reload => Update::Other,
            _ => return,
        };
        self.machine.output(Output::CriticalUpdate(update));
    }

    fn on_announced(&self, txn: &Txn) {
        let state = &mut *self.state.borrow_mut();
        // The transaction of a rejected request has no digest, and changes nothing.
        let position = Position {
            zxid: txn.zxid.to_u64(),
            digest: txn.digest.unwrap_or(state.position.digest),
        };

        state.position = position;
        state.digests.insert(position.zxid, position.digest);
        let is_committed = state.is_serving || state.is_suspended;
        self.report(CheckEvent::Applied {
            position,
            payload: convert::payload(txn),
            is_committed,
        });
    }

    fn on_broadcast(&self, message: &ToFrontend) {
        let state = &mut *self.state.borrow_mut();
        let mode = match message {
            ToFrontend::SetMode { mode, .. } => *mode,
            ToFrontend::Suspend => Mode::Idle,
            ToFrontend::Discard => {
                state.is_tree_discarded = true;
                return;
            }
            _ => return,
        };

        assert!(
            mode == Mode::Idle || !state.is_tree_discarded,
            "a member serves as {mode:?} without a tree"
        );
        assert!(
            mode != Mode::ReadOnly || state.divergence != Divergence::Damaged,
            "read-only: a damaged member serves"
        );

        state.is_serving = !matches!(mode, Mode::Idle | Mode::ReadOnly);
        state.is_suspended = matches!(message, ToFrontend::Suspend);
        state.is_replacing_state &= !state.is_serving;

        let position = state.position;
        let epoch = state.epoch;
        let leads = mode == Mode::Leader;
        if leads {
            state.led_term = Some(Term {
                epoch,
                last_proposed: position.zxid,
            });
        }

        let event = if state.is_serving {
            CheckEvent::Serving { position, epoch, leads }
        } else {
            CheckEvent::Idle
        };
        self.report(event);
    }

    fn on_successor_chosen(&self, successor: ids::Sid) {
        self.report(CheckEvent::ChoosesSuccessor(successor.to_u64() as usize - 1));
    }

    fn on_tree_replaced(&self, tree: &Tree) {
        let position = convert::position(tree);
        let state = &mut *self.state.borrow_mut();
        state.position = position;
        state.applied = position.zxid;
        state.is_tree_discarded = false;
        state.led_term = None;
        state.digests.insert(position.zxid, position.digest);
        self.report(CheckEvent::Loaded(position));
        if !self.is_scripted {
            self.report(CheckEvent::Contents(convert::contents(tree)));
        }
    }
}

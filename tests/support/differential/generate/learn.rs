//! Corrects the generator's tree model from ZooKeeper's replies.

use super::{Generator, text_of};
use crate::differential::answer::{Frame, Value};
use crate::differential::play::Outcome;
use crate::differential::request::{Corruption, Op};
use crate::differential::step::Step;
use crate::wire::{code, create_mode, opcode};

impl Generator {
    /// Replaces what the model has assumed about `step` with what ZooKeeper's responses show.
    pub fn learn(&mut self, step: &Step, outcome: &Outcome) {
        self.model = self.model_before_step.clone();

        // The first frames are those of the slot that sent the step.
        let Some((_, frames)) = outcome.first() else {
            return;
        };
        let replies = frames.iter().filter_map(Frame::as_reply);
        for (request, reply) in step.requests().iter().zip(replies) {
            if request.corruption == Corruption::No {
                self.learn_op(&request.op, reply.err, &reply.body);
            }
        }
    }

    fn learn_op(&mut self, op: &Op, err: i32, body: &Value) {
        let path = op.path().map(text_of).unwrap_or_default();
        match (op, err) {
            (Op::Create { flags, .. } | Op::CreateTtl { flags, .. }, code::OK) => {
                let created_path = body.text("path").unwrap_or_default();
                let owner = create_mode::is_ephemeral(*flags).then_some(self.slot);
                self.model.mark_present(&created_path, owner);
            }
            (Op::Create { .. } | Op::CreateTtl { .. }, code::NODE_EXISTS) => self.model.mark_present(&path, None),
            (Op::Create { .. } | Op::CreateTtl { .. }, code::NO_NODE) => {
                let (parent, _) = path.rsplit_once('/').unwrap_or_default();
                self.model.mark_absent(parent);
            }
            (Op::Delete { .. }, code::OK) => self.model.delete(&path),
            (Op::CloseSession, code::OK) => self.model.close_session(self.slot),
            (Op::Multi { ops, .. }, code::OK) => self.learn_multi(ops, body.elements("results")),
            (_, code::NO_NODE) => self.model.mark_absent(&path),
            (_, code::OK) => self.learn_versions(&path, body),
            _ => {}
        }
    }

    fn learn_multi(&mut self, ops: &[Op], results: &[Value]) {
        for (op, result) in ops.iter().zip(results) {
            let err = int_field(result, "code").unwrap_or(code::OK);
            // A failed multi changes nothing, and only one of its operations carries the real error.
            let is_rolled_back = int_field(result, "type") == Some(opcode::ERROR) && err == code::OK;
            if !is_rolled_back {
                self.learn_op(op, err, result);
            }
        }
    }

    /// Records the versions of `path`, if the reply has a Stat.
    fn learn_versions(&mut self, path: &str, body: &Value) {
        if let Some(stat) = body.field("stat")
            && let Some(version) = int_field(stat, "version")
            && let Some(acl_version) = int_field(stat, "aversion")
        {
            self.model.mark_present(path, None);
            self.model.set_versions(path, version, acl_version);
        }
    }
}

fn int_field(record: &Value, name: &str) -> Option<i32> {
    i32::try_from(record.number(name)?).ok()
}

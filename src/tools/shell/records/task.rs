//! Chooses the requests that make one znode equal to its record, and judges their outcomes.
//!
//! Invariant: no request is applied to a znode that has changed since it was compared, and no order of successes and
//! failures exposes secret data. Data is secret if its ACL does not let every client read.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;

use client::internal::WriteFailure;
use client::path::parent;
use output::errln;
use proto::record::{Acl, MultiOp, Request, SetAclRequest, SetDataRequest};
use recipe::sequence::next_number;
use serde_json::{Value, json};
use tree::acl::perms;
use tree::code::Code;

use super::existing::{ExistingData, ExistingZnode, Found};
use super::{ZnodeKind, ZnodeRecord, is_staged};
use crate::failure::{ATTEMPTS_MAX, CliError};
use crate::session::ZnodeLocation;
use crate::show::acl_text;

/// A record that waits to be written.
pub(crate) struct UnwrittenZnode {
    pub record: ZnodeRecord,
    /// How many sequence numbers the znode must have used before its children are created.
    pub gap_len: i64,
}

/// Counts of what happened to the records that were written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WriteCounts {
    /// Number of znodes that were created.
    pub created: u64,
    /// Number of existing znodes that differed and were overwritten.
    pub replaced: u64,
    /// Number of existing znodes that were already identical.
    pub same: u64,
}

/// What happened to one record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Created,
    Replaced,
    Unchanged,
}

impl WriteCounts {
    /// Returns the counts as they are printed with `--json`.
    pub(crate) fn to_json(self) -> Value {
        json!({ "created": self.created, "replaced": self.replaced, "unchanged": self.same })
    }

    /// Counts one record.
    pub(super) fn count(&mut self, outcome: WriteOutcome) {
        match outcome {
            WriteOutcome::Created => self.created += 1,
            WriteOutcome::Replaced => self.replaced += 1,
            WriteOutcome::Unchanged => self.same += 1,
        }
    }
}

impl fmt::Display for WriteCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let WriteCounts {
            created,
            replaced,
            same,
        } = self;
        write!(f, "{created} created, {replaced} replaced, {same} unchanged")
    }
}

/// One request for a record. It may be sent only after the previous step has succeeded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Create,
    /// Tries to create a znode that exists. A server validates the ACL first, so an invalid one is rejected before the
    /// data is overwritten.
    CheckAcl,
    /// Sets an ACL that lets only this command read. Otherwise the old ACL would expose the new data, or the new ACL
    /// the old data.
    Hide,
    SetData,
    SetAcl,
    /// Adds the staged entries to an ACL that is already final.
    Stage,
}

impl Step {
    /// Returns whether the record can go on although this step has failed.
    pub(super) fn accepts(self, failure: WriteFailure) -> bool {
        match self {
            // A server checks the parent's ACL before it checks for an existing znode.
            Step::CheckAcl => failure.is(Code::NodeExists) || failure.is(Code::NoAuth),
            // The copy can succeed without the entries, if the children exist or the ACL allows creating them.
            Step::Stage => failure.is(Code::NoAuth),
            Step::Create | Step::Hide | Step::SetData | Step::SetAcl => false,
        }
    }
}

/// How far a record has got.
#[derive(PartialEq, Eq)]
pub(super) enum Progress {
    /// No existing znode was changed.
    New,
    /// The znode may be partly overwritten, so the remaining steps must follow even if another record fails.
    Started,
    Written,
    Failed(CliError),
}

/// The work for one record.
pub(super) struct Task<'r> {
    record: &'r ZnodeRecord,
    root: &'r str,
    /// The znode's absolute path.
    pub path: String,
    pub progress: Progress,
    /// The sequence numbers that are still to be skipped.
    pub gap: Range<i64>,
    /// `None` until the znode is compared or created.
    pub outcome: Option<WriteOutcome>,
    /// How many requests have failed.
    pub failures: usize,
    /// The znode as it was before [`Step::Hide`], if that may have been applied.
    pub before_hiding: Option<ExistingZnode>,
    /// The znode as it was last compared. Only the steps that overwrite it use this.
    existing: ExistingZnode,
    steps: VecDeque<Step>,
}

impl<'r> Task<'r> {
    /// Prepares to create the znode below `to`.
    pub(super) fn new(to: &'r ZnodeLocation, znode: &'r UnwrittenZnode) -> Task<'r> {
        Task {
            record: &znode.record,
            root: &to.path,
            path: to.absolute(&znode.record.path),
            progress: Progress::New,
            gap: 0..znode.gap_len,
            outcome: None,
            failures: 0,
            before_hiding: None,
            existing: ExistingZnode::default(),
            steps: [Step::Create].into(),
        }
    }

    /// Returns the record's data. Null data equals empty data.
    pub(super) fn data(&self) -> &'r [u8] {
        self.record.data.as_deref().unwrap_or_default()
    }

    /// Returns the step that is sent next.
    pub(super) fn next_step(&self) -> Option<Step> {
        self.steps.front().copied()
    }

    /// Returns whether a remaining step gives an existing znode the record's ACL.
    pub(super) fn changes_acl(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::SetAcl | Step::Stage))
    }

    /// Chooses the steps anew, for the znode that was `found` at the path. With `force`, they overwrite one that differs.
    pub(super) fn plan(&mut self, found: Found<ExistingZnode>, force: bool) {
        if let Ok(Some(existing)) = &found {
            self.gap.start = next_number(&existing.stat);
        }
        if self.progress == Progress::Written {
            return;
        }

        self.steps.clear();
        let planned = match found {
            Ok(Some(existing)) => {
                self.existing = existing;
                self.plan_overwrite(force)
            }
            Ok(None) => {
                self.gap.start = 0;
                self.steps.push_back(Step::Create);
                Ok(())
            }
            Err(error) => Err(CliError::about(error, &self.path)),
        };
        match planned {
            Ok(()) if self.steps.is_empty() => self.progress = Progress::Written,
            Ok(()) => {}
            Err(error) => self.progress = Progress::Failed(error),
        }
    }

    /// Returns the request for `step`.
    pub(super) fn request(&self, step: Step) -> Request<'r> {
        match step {
            Step::Create | Step::CheckAcl => match self.record.op(self.root) {
                MultiOp::CreateContainer(create) => Request::CreateContainer(create),
                MultiOp::CreateTtl(create) => Request::CreateTtl(create),
                MultiOp::Create(create) => Request::Create(create),
                _ => unreachable!("records only produce create operations"),
            },
            Step::Hide => set_acl(&self.path, self.hiding_acl(), self.existing.stat.aversion),
            Step::SetAcl | Step::Stage => set_acl(&self.path, self.record.acl.clone(), self.existing.stat.aversion),
            Step::SetData => Request::SetData(SetDataRequest {
                path: Some(self.path.clone().into()),
                data: Some(self.data()),
                version: self.existing.stat.version,
            }),
        }
    }

    /// Records that `step` has succeeded.
    pub(super) fn on_applied(&mut self, step: Step) {
        if matches!(step, Step::Create | Step::CheckAcl) {
            self.outcome = Some(WriteOutcome::Created);
            self.steps.clear();
        }
        self.on_maybe_applied(step);
        if step == Step::Hide {
            self.existing.stat.aversion = self.existing.stat.aversion.wrapping_add(1);
        }
        self.end_step();
    }

    /// Records that `step` may have changed the znode.
    pub(super) fn on_maybe_applied(&mut self, step: Step) {
        if matches!(step, Step::Hide | Step::SetData) {
            self.progress = Progress::Started;
        }
        if step == Step::Hide {
            self.before_hiding.get_or_insert_with(|| self.existing.clone());
        }
    }

    /// Moves on to the next step.
    pub(super) fn end_step(&mut self) {
        self.steps.pop_front();
        if self.steps.is_empty() {
            self.progress = Progress::Written;
        }
    }

    /// Fails the record, unless it may succeed after another comparison. `failure` is already counted.
    pub(super) fn judge(&mut self, step: Step, failure: WriteFailure) {
        let path = &self.path;
        let is_outdated = [Code::NodeExists, Code::NoNode, Code::BadVersion].map(|code| failure.is(code));
        // If the znode was not compared, `NoAuth` may mean that it exists below a protected parent.
        let may_exist = step == Step::Create && failure.is(Code::NoAuth) && self.failures == 1;
        let may_succeed = match failure {
            WriteFailure::Refused { .. } => is_outdated.contains(&true) || may_exist,
            WriteFailure::Unknown | WriteFailure::NotSent => true,
        };
        if may_succeed && self.failures < ATTEMPTS_MAX {
            return;
        }

        let has_ttl = matches!(self.record.kind, Some(ZnodeKind::Ttl(_)));
        self.progress = Progress::Failed(match failure {
            _ if step == Step::Create && failure.is(Code::NoNode) => CliError::no_node(parent(path)),
            WriteFailure::Refused { code, .. } if has_ttl && failure.is(Code::Unimplemented) => {
                let advice = "The znode has a TTL, so the target's servers need extendedTypesEnabled=true";
                CliError::refused(code, path).followed_by(advice)
            }
            WriteFailure::Refused { code, .. } => CliError::refused(code, path),
            WriteFailure::Unknown | WriteFailure::NotSent => {
                let bytes = self.data().len();
                format!("writing {path} failed {ATTEMPTS_MAX} times: check that its {bytes} bytes fit jute.maxbuffer")
                    .into()
            }
        });
    }

    /// Adds the steps that set the data and the ACL where they differ.
    fn plan_overwrite(&mut self, force: bool) -> Result<(), CliError> {
        let has_same_data = self.existing.data == ExistingData::Same;
        let has_same_acl = final_acl(&self.existing.acl) == final_acl(&self.record.acl);
        self.check_replaceable(force)?;
        if has_same_data && has_same_acl {
            self.outcome.get_or_insert(WriteOutcome::Unchanged);
        } else if force {
            self.outcome = Some(WriteOutcome::Replaced);
        } else {
            let difference = if has_same_data {
                "a different ACL"
            } else {
                "different data"
            };
            return Err(format!("{} already exists with {difference}; -f overwrites it", self.path).into());
        }

        let is_secret = !self.record.grants_anyone(perms::READ);
        if !has_same_acl && !has_same_data {
            // The root of the whole tree cannot be created.
            if self.path != "/" {
                self.steps.push_back(Step::CheckAcl);
            }
            if is_secret {
                self.steps.push_back(Step::Hide);
            }
            self.steps.push_back(Step::SetData);
        }
        if !has_same_acl {
            self.steps.push_back(Step::SetAcl);
            return Ok(());
        }

        // Under an unchanged ACL, the data is written last, because the write may need the staged entries.
        if self.staged_entries().any(|entry| !self.existing.acl.contains(entry)) {
            self.steps.push_back(Step::Stage);
        }
        if !has_same_data {
            self.steps.push_back(Step::SetData);
        }
        Ok(())
    }

    /// Fails if the existing znode cannot be compared, or differs in a way that no request can change. `force` accepts a
    /// persistent znode instead of another kind, because it cannot vanish earlier than the original.
    fn check_replaceable(&self, force: bool) -> Result<(), CliError> {
        let path = &self.path;
        if self.existing.data == ExistingData::Unreadable && !force {
            return Err(CliError::refused(Code::NoAuth, path));
        }
        if self.existing.stat.ephemeral_owner != 0 {
            return Err(
                format!("{path} already exists as an ephemeral node, which would vanish with its session").into(),
            );
        }

        let kinds = self.existing.kind.zip(self.record.kind);
        let Some((existing, wanted)) = kinds.filter(|(existing, wanted)| existing != wanted) else {
            return Ok(());
        };
        let conflict = format!("{path} already exists as {existing} instead of {wanted}");
        match existing {
            ZnodeKind::Persistent if force => {
                // A repeated comparison does not warn again.
                if self.outcome.is_none() {
                    errln!("warning: {conflict}, and stays one");
                }
                Ok(())
            }
            ZnodeKind::Persistent => Err(format!("{conflict}; delete it first, or accept that with -f").into()),
            _ => Err(format!("{conflict}, and would vanish with its data; delete it first").into()),
        }
    }

    fn staged_entries(&self) -> impl Iterator<Item = &Acl<'static>> {
        self.record.acl.iter().filter(|entry| is_staged(entry))
    }

    fn hiding_acl(&self) -> Vec<Acl<'static>> {
        let mut acl = self.existing.acl.clone();
        for entry in &mut acl {
            entry.perms &= !perms::READ;
        }
        acl.extend(self.staged_entries().cloned());
        acl
    }
}

/// Returns a request that sets an ACL, if the existing one has this version.
pub(crate) fn set_acl(path: &str, acl: Vec<Acl<'static>>, version: i32) -> Request<'static> {
    Request::SetAcl(SetAclRequest {
        path: Some(path.to_owned().into()),
        acl: Some(acl),
        version,
    })
}

/// Returns the entries that remain after the copy, as text.
fn final_acl(acl: &[Acl<'_>]) -> Vec<String> {
    acl.iter().filter(|entry| !is_staged(entry)).map(acl_text).collect()
}

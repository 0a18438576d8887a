//! Writes a subtree below a target, for `cp`, `mv` and `import`.
//!
//! Znodes are created in batches, parents first. Then the [sequence counters](crate::sequence) are restored, and last
//! the [ACLs of protected parents](crate::staged_acl).

use client::path::parent;
use client::{Client, CreateMode};
use indicatif::ProgressBar;
use output::errln;
use tree::acl::perms;

use crate::failure::CliError;
use crate::records::{CopiedZnode, WriteCounts, ZnodeKind, ZnodeRecord, write};
use crate::sequence::advance;
use crate::session::{Cli, ZnodeLocation};
use crate::staged_acl::StagedAcls;

/// Number of znodes that are written in one batch.
const BATCH_LEN: usize = 100;

/// Creates a progress counter, which is visible only on a terminal.
pub(super) fn progress(label: &'static str) -> ProgressBar {
    let bar = ProgressBar::new_spinner();
    bar.set_message(label);
    bar.set_style(indicatif::ProgressStyle::with_template("{msg} {pos}").expect("the template is valid"));
    bar
}

/// Creates the missing ancestors of a node.
pub(super) async fn create_ancestors(client: &Client, path: &str) -> Result<(), CliError> {
    match parent(path) {
        "" => Ok(()),
        above => client
            .ensure(above, CreateMode::Persistent)
            .await
            .map_err(|error| CliError::about(error, above)),
    }
}

/// The sequence numbers that a parent has used in the source, but that its copied children do not account for. The
/// copy's counter must be advanced by `len` to skip them.
struct SequenceGap {
    /// The parent's relative path.
    path: String,
    len: i64,
}

/// One copy in progress.
pub(super) struct Copier<'p> {
    cli: &'p Cli,
    to: &'p ZnodeLocation,
    /// Whether records overwrite nodes that differ.
    pub force: bool,
    /// The znodes that are not written yet.
    batch: Vec<ZnodeRecord>,
    /// The relative path and the next sequence number of each parent that has one.
    counters: Vec<(String, u32)>,
    /// The gap of the previously added znode, if it has one. The numbers are skipped if the next znode is its child.
    gap: Option<SequenceGap>,
    acls: &'p mut StagedAcls,
    written: WriteCounts,
    bar: ProgressBar,
}

impl<'p> Copier<'p> {
    /// Prepares a copy. If it does not finish, the owner of `acls` must [abandon](StagedAcls::abandon) them.
    pub(crate) fn new(cli: &'p Cli, to: &'p ZnodeLocation, force: bool, acls: &'p mut StagedAcls) -> Copier<'p> {
        let written = WriteCounts::default();
        let bar = progress("copied");
        Copier {
            cli,
            to,
            force,
            batch: Vec::new(),
            counters: Vec::new(),
            gap: None,
            acls,
            written,
            bar,
        }
    }

    /// Creates the target's missing ancestors.
    pub(crate) async fn start(&self) -> Result<(), CliError> {
        create_ancestors(&self.to.client, &self.to.path).await
    }

    /// Adds a znode. Parents must come before their children.
    pub(crate) async fn push(&mut self, znode: CopiedZnode) -> Result<(), CliError> {
        let CopiedZnode {
            mut record,
            next_sequence,
            children,
        } = znode;

        // Advancing a counter creates a temporary child. That is done before the first real child is written, because
        // a quota may leave no room afterwards.
        let previous_gap = self.gap.take();
        if let Some(gap) = previous_gap
            && gap.path == parent(&record.path)
        {
            self.skip_numbers(gap).await?;
        }

        let is_parent = children > 0 || next_sequence.is_some();
        let may_forbid_children = is_parent && !record.grants_anyone(perms::CREATE | perms::DELETE);
        // Before secret data overwrites a znode, the znode gets an ACL that hides the data, and may forbid the write.
        let may_forbid_overwrite = self.force && !record.grants_anyone(perms::READ);
        let needs_access = may_forbid_children || may_forbid_overwrite;
        self.acls.stage(self.cli, self.to, &mut record, needs_access).await?;

        if let Some(next) = next_sequence {
            self.counters.push((record.path.clone(), next));
            let len = i64::from(next) - children as i64;
            // Only a persistent znode has its gap skipped early. The server could delete a container as soon as the
            // temporary child is gone.
            if len > 0 && matches!(record.kind, None | Some(ZnodeKind::Persistent)) {
                let path = record.path.clone();
                self.gap = Some(SequenceGap { path, len });
            }
        }

        self.batch.push(record);
        if self.batch.len() == BATCH_LEN {
            self.flush().await?;
        }
        Ok(())
    }

    /// Completes the copy, and returns the totals.
    pub(crate) async fn finish(mut self) -> Result<WriteCounts, CliError> {
        self.flush().await?;
        self.bar.set_message("restoring sequence counters and ACLs; copied");
        self.target().while_responsive(self.restore_counters()).await?;
        if self.acls.target.is_some() {
            self.acls.restore().await?;
            // The user's session may be on a server that has not applied the second session's writes.
            self.to.sync().await?;
        }
        self.bar.finish_and_clear();
        Ok(self.written)
    }

    /// Returns the location to write to. It uses the second session of [`StagedAcls`] if that is open, because only
    /// that session has the access that staged ACLs grant. Otherwise it uses the user's session.
    fn target(&self) -> &ZnodeLocation {
        self.acls.target.as_ref().unwrap_or(self.to)
    }

    /// Writes the pending znodes, and advances the counter of the last one past its gap.
    async fn skip_numbers(&mut self, gap: SequenceGap) -> Result<(), CliError> {
        self.flush().await?;
        let to = self.target();
        let advanced = async {
            // A failure can be ignored here, because `restore_counters` tries again and reports its own failure.
            let _ = recipe::sequence::advance(&to.client, &to.absolute(&gap.path), gap.len).await;
            Ok(())
        };
        to.while_responsive(advanced).await
    }

    async fn flush(&mut self) -> Result<(), CliError> {
        let to = self.target();
        let writing = write(&to.client, &to.path, &self.batch, self.force);
        let written = to.while_responsive(writing).await?;
        self.written.add(written);
        self.bar.inc(self.batch.len() as u64);
        self.batch.clear();
        Ok(())
    }

    /// Advances the sequence counters of the copied parents. With `-f`, a failure is only a warning.
    async fn restore_counters(&self) -> Result<(), CliError> {
        for (path, next) in &self.counters {
            match advance(self.target(), path, *next).await {
                Ok(()) => {}
                Err(error) if self.force => errln!("warning: {}", error.text),
                Err(error) => return Err(format!("{}; -f accepts that", error.text).into()),
            }
        }
        Ok(())
    }
}

//! Writes a subtree below a target, for `cp`, `mv` and `import`.
//!
//! Znodes are created in batches, parents first. Then the [sequence counters](crate::sequence) are restored, and last
//! the [ACLs of protected parents](crate::staged_acl).

use client::path::parent;
use indicatif::ProgressBar;
use output::errln;
use recipe::sequence::GAP_MAX;
use tree::acl::perms;

use crate::failure::CliError;
use crate::parents::create_parents;
use crate::progress::progress;
use crate::records::{CopiedZnode, RecordWriter, UnwrittenZnode, WriteCounts, ZnodeKind};
use crate::sequence::{WantedCounter, advance_all};
use crate::session::{Cli, ZnodeLocation};
use crate::staged_acl::StagedAcls;

/// The most znodes that are written in one batch. They fill the window of a pipeline.
pub(super) const BATCH_LEN: usize = 200;
/// The total length of data at which a batch is written.
const BATCH_BYTES: usize = 4 << 20;

/// One copy in progress.
pub(super) struct Copier<'p> {
    cli: &'p Cli,
    to: &'p ZnodeLocation,
    /// Whether records overwrite nodes that differ.
    pub force: bool,
    /// The znodes that are not written yet.
    batch: Vec<UnwrittenZnode>,
    /// The total length of the data in `batch`.
    batch_bytes: usize,
    /// The sequence counters to restore.
    counters: Vec<WantedCounter>,
    acls: &'p mut StagedAcls,
    writer: RecordWriter,
    bar: ProgressBar,
}

impl<'p> Copier<'p> {
    /// Prepares a copy. If it does not finish, the owner of `acls` must [abandon](StagedAcls::abandon) them.
    pub(crate) fn new(cli: &'p Cli, to: &'p ZnodeLocation, force: bool, acls: &'p mut StagedAcls) -> Copier<'p> {
        let bar = progress("copied");
        Copier {
            cli,
            to,
            force,
            batch: Vec::new(),
            batch_bytes: 0,
            counters: Vec::new(),
            acls,
            writer: RecordWriter::new(force),
            bar,
        }
    }

    /// Creates the target's missing ancestors.
    pub(crate) async fn start(&self) -> Result<(), CliError> {
        create_parents(&self.to.client, parent(&self.to.path)).await
    }

    /// Adds a znode. Parents must come before their children.
    pub(crate) async fn push(&mut self, znode: CopiedZnode) -> Result<(), CliError> {
        let CopiedZnode {
            mut record,
            next_sequence,
            children,
        } = znode;

        // Advancing a counter creates a temporary child. That is done just before the first real child is written,
        // because a quota may leave no room afterwards. A znode without children waits for `restore_counters`.
        if let Some(previous) = self.batch.last_mut()
            && previous.record.path != parent(&record.path)
        {
            previous.gap_len = 0;
        }
        if self.batch.len() == BATCH_LEN || self.batch_bytes >= BATCH_BYTES {
            self.flush().await?;
        }

        let is_parent = children > 0 || next_sequence.is_some();
        let may_forbid_children = is_parent && !record.grants_anyone(perms::CREATE | perms::DELETE);
        // Before secret data overwrites a znode, the znode gets an ACL that hides the data, and may forbid the write.
        let may_forbid_overwrite = self.force && !record.grants_anyone(perms::READ);
        let needs_access = may_forbid_children || may_forbid_overwrite;
        self.acls.stage(self.cli, self.to, &mut record, needs_access).await?;

        let mut gap_len = 0;
        if let Some(next) = next_sequence {
            self.counters.push(WantedCounter {
                path: record.path.clone(),
                next,
                kind: record.kind,
            });
            // The source has used these numbers, but the copied children do not account for them.
            let unused = i64::from(next) - children as i64;
            // Only a persistent znode has its gap skipped early. The server could delete a container as soon as the
            // temporary child is gone.
            if unused <= GAP_MAX && matches!(record.kind, None | Some(ZnodeKind::Persistent)) {
                gap_len = unused;
            }
        }

        self.batch_bytes += record.data.as_ref().map_or(0, Vec::len);
        self.batch.push(UnwrittenZnode { record, gap_len });
        Ok(())
    }

    /// Completes the copy, and returns the totals.
    pub(crate) async fn finish(mut self) -> Result<WriteCounts, CliError> {
        if let Some(last) = self.batch.last_mut() {
            last.gap_len = 0;
        }
        self.flush().await?;
        self.bar.set_message("restoring sequence counters and ACLs; copied");
        let to = self.acls.target_or(self.to);
        to.while_responsive(self.restore_counters(to)).await?;
        if self.acls.target.is_some() {
            self.acls.restore().await?;
            // The user's session may be on a server that has not applied the second session's writes.
            self.to.sync().await?;
        }
        self.bar.finish_and_clear();
        Ok(self.writer.counts())
    }

    async fn flush(&mut self) -> Result<(), CliError> {
        let to = self.acls.target_or(self.to);
        to.while_responsive(self.writer.write(to, &self.batch, &self.bar))
            .await?;
        self.bar.inc(self.batch.len() as u64);
        self.batch.clear();
        self.batch_bytes = 0;
        Ok(())
    }

    /// Advances the sequence counters of the copied parents. With `-f`, a failure is only a warning.
    async fn restore_counters(&self, to: &ZnodeLocation) -> Result<(), CliError> {
        for batch in self.counters.chunks(BATCH_LEN) {
            for problem in advance_all(to, batch).await? {
                if !self.force {
                    return Err(format!("{problem}; -f accepts that").into());
                }
                errln!("warning: {problem}");
            }
        }
        Ok(())
    }
}

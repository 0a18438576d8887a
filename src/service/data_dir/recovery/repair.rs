//! Repairs a server's directories at the operator's request.
//!
//! A damaged log is truncated at the damage, and the removed bytes are saved. If the log or the data directory is lost,
//! the operator is shown a [`DataLoss`] and asked to accept it. One write to the identity then allows the server to
//! start with what remains. A lost log is recreated after the newest snapshot.
//!
//! Invariants:
//!
//! - If a `DataLoss` is shown, nothing is changed before the operator has accepted it.
//! - A log is not repaired to fit another server's snapshot. Only the operator knows which of the two to keep.
//! - A standalone server never reuses a zxid: it continues in an unused epoch. In an ensemble, the next leader starts a
//!   new epoch anyway.
//! - A member is marked as repaired before it loses anything. Like a damaged one, it then does not vote until it has
//!   healed, or `recover` has run. This follows from whose data it is, even if the configuration lists no members.

use std::fmt;

use config::Config;
use ids::{Epoch, Sid, Zxid};
use process::error::RunError;
use storage::{Disk, Log, LogOptions, LogPresence, OpenError, RepairError, Repaired, Snapshots, Strategy, inspect};
use tree::tree::Tree;
use zab::origin::DataOrigin;
use zab::outbox::Epochs;
use zab::standing::{Standing, assess};

use super::advice::DirAdvice;
use super::data_paths::DataPaths;
use super::dir_check::{self, DirCheck, DirMismatch};
use super::findings::Findings;
use super::generation::{StoreOptions, refuse_mixed_files};
use super::identity::{Identity, IdentityFile, LogId};
use super::{epochs, load, lock};
use crate::host::Host;

/// An upper bound on the transactions that a server commits between two snapshots.
const LOST_TXNS_MAX: u64 = 1 << 31;

/// The result of a repair.
#[derive(Debug)]
pub struct Repair {
    /// What it did.
    pub outcome: RepairOutcome,
    /// Whether the server is a member that does not vote until it has healed, or has been recovered.
    pub abstains: bool,
}

/// What a repair did.
#[derive(Debug)]
pub enum RepairOutcome {
    /// The log was truncated.
    Cut {
        /// Where it was truncated, and the files that keep the removed part.
        repaired: Repaired,
        /// The next zxid, if some are skipped.
        next: Option<Zxid>,
    },
    /// The loss was accepted, and the remaining data can be used.
    Accepted,
    /// The log is not damaged, or the data does not need one yet.
    Sound,
}

/// Describes what is lost if the server continues with the remaining data.
#[derive(Debug)]
pub struct DataLoss {
    /// Whether the log or the data is lost, and how that was detected.
    pub reason: String,
    /// Which transactions are missing.
    pub missing: String,
    /// The state that the server would start with.
    pub kept: String,
    /// What clients will notice.
    pub clients: Option<String>,
    /// A better alternative to accepting the loss.
    pub better: Option<String>,
}

impl fmt::Display for DataLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "lost       {}", self.reason)?;
        writeln!(f, "missing    {}", self.missing)?;
        write!(f, "kept       {}", self.kept)?;
        for (name, text) in [("clients", &self.clients), ("better", &self.better)] {
            if let Some(text) = text {
                write!(f, "\n{name:<11}{text}")?;
            }
        }
        Ok(())
    }
}

/// Repairs the directories. `confirm` is called before any loss is accepted, except for a truncation, which keeps the
/// removed bytes. The server must not be running.
///
/// # Errors
/// If there is no data, no repair is possible, the operator declines, or the directories cannot be used.
pub async fn repair<H: Host>(config: &Config, confirm: impl FnOnce(&DataLoss) -> bool) -> Result<Repair, RunError> {
    let disk = H::disk();
    let configured_paths = DataPaths::new(config);

    // Check before locking, because locking would create files.
    if !disk.exists(&configured_paths.base) && !disk.exists(&configured_paths.log_base) {
        return Err(no_data(config));
    }

    let _locks = if H::NEEDS_LOCKS {
        lock(&configured_paths, config)?
    } else {
        Vec::new()
    };
    let DirCheck {
        paths,
        mut identity_file,
        mismatch,
        is_new,
    } = dir_check::check(&disk, config, &configured_paths).await?;
    let repair = DirRepair {
        disk: &disk,
        advice: DirAdvice { config, paths: &paths },
    };

    let outcome = match &mismatch {
        None if is_new => Err(no_data(config)),
        Some(DirMismatch::LogGone) => repair.accept_lost_log(&mut identity_file, confirm).await,
        Some(DirMismatch::DataGone { .. }) => repair.accept_lost_data(&mut identity_file, confirm).await,
        None | Some(DirMismatch::OlderCopy { .. }) => {
            let options = StoreOptions::new(config, Strategy::default());
            refuse_mixed_files(&disk, &paths, &options).await?;
            repair.repair_log(&mut identity_file, confirm).await
        }
        Some(mismatch @ DirMismatch::SnapshotGone { .. }) => {
            let text = format!("there is no data to repair: {}", repair.advice.on_mismatch(mismatch));
            Err(RunError::Recovery(text.into()))
        }
        Some(mismatch) => Err(repair.advice.refuse(mismatch)),
    }?;

    let repaired = dir_check::check(&disk, config, &configured_paths).await?;
    let evidence = Findings::gather(&disk, config, &repaired)
        .await
        .map(|findings| findings.evidence);
    let abstains =
        evidence.is_ok_and(|evidence| evidence.is_repaired && !assess(evidence).is_ok_and(Standing::has_usable_state));
    Ok(Repair { outcome, abstains })
}

/// Loads the newest snapshot of a file copy whose log ends before that snapshot. The caller holds the locks.
///
/// Returns `None` if there is no log or no snapshot, or if the log ends before the zxid that the identity records.
/// In a copy, `short_copy::accept` has cleared that record, so such a log is damaged.
///
/// # Errors
/// The snapshots cannot be read.
pub(crate) async fn snapshot_of_copy<D: Disk>(
    disk: &D,
    advice: DirAdvice<'_>,
    identity_file: &IdentityFile<D>,
) -> Result<Option<Tree>, RunError> {
    let dir = advice.paths.log();
    let Ok(LogPresence::Log(Some(summary))) = inspect::inspect(disk, &dir).await else {
        return Ok(None);
    };

    let repair = DirRepair { disk, advice };
    let Some(tree) = repair.load_newest_snapshot().await? else {
        return Ok(None);
    };

    // An error means that the last segment is full, and the next one was not copied.
    let log_end = inspect::last_seq(disk, &dir, summary.prev_seq)
        .await
        .map_or(tree.last_zxid(), Zxid::from_u64);
    let recorded = identity_file
        .identity
        .as_ref()
        .map_or(Zxid::ZERO, Identity::reached_as_standalone);
    Ok((log_end >= recorded).then_some(tree))
}

/// Sets aside a log that ends before the newest snapshot, and begins a new one there. The caller holds the locks.
///
/// # Errors
/// The directories cannot be used.
pub(super) async fn restart_log<D: Disk>(
    disk: &D,
    advice: DirAdvice<'_>,
    identity_file: &mut IdentityFile<D>,
) -> Result<(), RunError> {
    let repair = DirRepair { disk, advice };
    let never_confirm = |_: &DataLoss| false;
    repair.repair_log(identity_file, never_confirm).await?;
    Ok(())
}

fn require_consent(loss: &DataLoss, confirm: impl FnOnce(&DataLoss) -> bool) -> Result<(), RunError> {
    if confirm(loss) {
        Ok(())
    } else {
        Err(RunError::Recovery("nothing was changed".into()))
    }
}

fn no_data(config: &Config) -> RunError {
    let text = format!(
        "there is no data in {}: nothing was changed",
        config.local.data_dir.display()
    );
    RunError::Recovery(text.into())
}

/// The repair of one server's directories, which the caller has locked.
struct DirRepair<'a, D> {
    disk: &'a D,
    advice: DirAdvice<'a>,
}

impl<D: Disk> DirRepair<'_, D> {
    /// Asks the operator to accept that the server continues from its newest snapshot.
    async fn accept_lost_log(
        &self,
        identity_file: &mut IdentityFile<D>,
        confirm: impl FnOnce(&DataLoss) -> bool,
    ) -> Result<RepairOutcome, RunError> {
        let snapshot_zxid = self.newest_snapshot().await?;
        let recorded = identity_file
            .identity
            .as_ref()
            .map_or(Zxid::ZERO, |identity| identity.reached);
        let loss = self.log_gone(snapshot_zxid, recorded.max(snapshot_zxid));
        let outcome = self.accept(identity_file, &loss, Some(snapshot_zxid), confirm).await?;
        // The mark of a repaired member belongs to a log, which must therefore exist.
        if let Some(Identity {
            log: Some(log),
            is_repaired: true,
            ..
        }) = identity_file.identity
        {
            self.create_log(log, snapshot_zxid).await?;
        }
        Ok(outcome)
    }

    /// Creates the empty log `id` after the snapshot at `snapshot_zxid`.
    async fn create_log(&self, id: LogId, snapshot_zxid: Zxid) -> Result<(), RunError> {
        let options = LogOptions {
            salt: id.salt,
            may_create_after_snapshot: true,
            ..StoreOptions::new(self.advice.config, Strategy::default()).log_at(self.advice.paths)
        };
        let ignore_record = |_, _: &[u8]| Ok(());
        let ignore_progress = |_done, _total| ();
        let from = snapshot_zxid.to_u64();
        let opened = Log::open(self.disk.clone(), options, from, ignore_record, ignore_progress).await;
        opened.map_err(|error| RunError::Recovery(error.into()))?;
        Ok(())
    }

    /// Asks the operator to accept that the server continues from its log alone, which must be complete.
    async fn accept_lost_data(
        &self,
        identity_file: &mut IdentityFile<D>,
        confirm: impl FnOnce(&DataLoss) -> bool,
    ) -> Result<RepairOutcome, RunError> {
        let paths = self.advice.paths;
        let has_log = dir_check::log_id(self.disk, paths).await?.is_some();
        let last = match inspect::last_seq(self.disk, &paths.log(), Zxid::ZERO.to_u64()).await {
            Ok(last) if has_log => Zxid::from_u64(last),
            _ => return Err(RunError::DataDirectory(self.unrecoverable_message().into())),
        };
        let loss = self.data_gone(last);
        let Some(membership) = self
            .advice
            .config
            .membership
            .as_ref()
            .filter(|_| last.epoch() > Epoch::default())
        else {
            return self.accept(identity_file, &loss, None, confirm).await;
        };

        // The member has lost its promises. Without the epochs, the mark keeps it from starting, so that comes first.
        require_consent(&loss, confirm)?;
        self.mark_repaired(identity_file, membership.my_id, Zxid::ZERO).await?;
        let known_epochs = Epochs {
            accepted: last.epoch(),
            current: last.epoch(),
            origin: DataOrigin::Unknown,
        };
        epochs::write_first(self.disk, paths, known_epochs).await?;
        Ok(RepairOutcome::Accepted)
    }

    /// Truncates the log at its damage, or asks the operator to accept a log that is intact but too short.
    async fn repair_log(
        &self,
        identity_file: &mut IdentityFile<D>,
        confirm: impl FnOnce(&DataLoss) -> bool,
    ) -> Result<RepairOutcome, RunError> {
        let paths = self.advice.paths;
        let snapshot_zxid = self.newest_snapshot().await?;
        let recorded = match &identity_file.identity {
            Some(identity) if self.is_standalone() => identity.reached_as_standalone(),
            Some(identity) => identity.reached_in(paths.generation),
            None => Zxid::ZERO,
        };

        let presence = inspect::inspect(self.disk, &paths.log()).await;
        let has_no_log = matches!(presence, Ok(LogPresence::Nothing));
        let log_end = inspect::last_seq(self.disk, &paths.log(), snapshot_zxid.to_u64()).await;
        match log_end.map(Zxid::from_u64) {
            Ok(log_end) if log_end < recorded => {
                let loss = self.old_log(log_end, recorded);
                return self.accept(identity_file, &loss, Some(recorded), confirm).await;
            }
            // Record the skip before truncating, so that a crash after the truncation cannot lead to reused zxids.
            Err(OpenError::Corrupt { .. } | OpenError::Missing { .. } | OpenError::Gap { .. }) => {
                self.accept_remaining_data(identity_file, Some(snapshot_zxid)).await?;
            }
            Err(_) if has_no_log && snapshot_zxid == Zxid::ZERO => return Err(no_data(self.advice.config)),
            Err(error) if has_no_log || matches!(error, OpenError::NoLog { .. }) => {
                tracing::info!(
                    "the data was restored or imported, or the loss of its log has already been accepted. There is no \
                     log to repair, and the server can be started"
                );
                return Ok(RepairOutcome::Sound);
            }
            // The truncation below reports an intact log, and any other error.
            Ok(_) | Err(_) => {}
        }

        let Some(repaired) = self.truncate_at_damage(snapshot_zxid).await? else {
            return Ok(RepairOutcome::Sound);
        };
        let last = Zxid::from_u64(repaired.last_seq);
        self.accept_remaining_data(identity_file, Some(last)).await?;

        let skip_to = identity_file.identity.as_ref().map(|identity| identity.skip_to);
        let next = skip_to.filter(|next| self.is_standalone() && *next > Zxid::ZERO);
        Ok(RepairOutcome::Cut { repaired, next })
    }

    /// Truncates the log that follows the snapshot at `snapshot_zxid`. Returns `None` if it is not damaged.
    async fn truncate_at_damage(&self, snapshot_zxid: Zxid) -> Result<Option<Repaired>, RunError> {
        let paths = self.advice.paths;
        let mut options = StoreOptions::new(self.advice.config, Strategy::default()).log_at(paths);
        // Keep the salt, so that the log keeps its identity however much is removed.
        if let Some(log_id) = dir_check::log_id(self.disk, paths).await? {
            options.salt = log_id.salt;
        }

        // One call of `storage::repair` may leave a log that ends before the snapshot, and is then repeated. Each
        // repetition sets one segment aside, so the number of files limits the number of calls.
        let file_count = self.disk.names(&paths.log()).map_or(0, |names| names.len());
        let rounds_max = 1 + file_count;
        let mut rounds = 0;
        loop {
            rounds += 1;
            match storage::repair(self.disk, &options, snapshot_zxid.to_u64()).await {
                Ok(repaired) => return Ok(Some(repaired)),
                Err(RepairError::NotDamaged) => return Ok(None),
                Err(RepairError::Hopeless(error)) if error.ends_before_snapshot() && rounds < rounds_max => {}
                Err(error) => return Err(RunError::Recovery(error.into())),
            }
        }
    }

    /// Asks the operator to accept `loss`, and records the consent. `lost_after` is the zxid after which transactions
    /// are lost, if any are.
    async fn accept(
        &self,
        identity_file: &mut IdentityFile<D>,
        loss: &DataLoss,
        lost_after: Option<Zxid>,
        confirm: impl FnOnce(&DataLoss) -> bool,
    ) -> Result<RepairOutcome, RunError> {
        require_consent(loss, confirm)?;
        self.accept_remaining_data(identity_file, lost_after).await?;
        Ok(RepairOutcome::Accepted)
    }

    /// Updates the identity so that the next start accepts the remaining data as complete, or heals a member.
    ///
    /// If `lost_after` is set, later transactions are lost, and a standalone server continues with unused zxids.
    async fn accept_remaining_data(
        &self,
        identity_file: &mut IdentityFile<D>,
        lost_after: Option<Zxid>,
    ) -> Result<(), RunError> {
        let known = identity_file.identity.clone().unwrap_or_default();
        let skip_to = match lost_after {
            Some(last) if self.is_standalone() => first_unused_zxid(last.max(known.reached)),
            _ => Zxid::ZERO,
        };
        if let Some(member) = self.voting_owner(identity_file) {
            return self.mark_repaired(identity_file, member, skip_to).await;
        }

        let log = dir_check::log_id(self.disk, self.advice.paths).await?;
        // Without a log, the snapshot is the whole state, and the next start must find it. A member records a zxid only
        // once its epochs file exists.
        let may_record = known.member.is_none() || self.disk.exists(&self.advice.paths.register());
        let reached = match lost_after {
            Some(snapshot_zxid) if log.is_none() && may_record => snapshot_zxid,
            _ => Zxid::ZERO,
        };
        let identity = Identity {
            log,
            reached,
            skip_to: skip_to.max(known.skip_to),
            ..known
        };
        identity_file.save(self.disk, identity).await
    }

    /// Returns the member whose data this is, if it may have acknowledged writes to a leader.
    fn voting_owner(&self, identity_file: &IdentityFile<D>) -> Option<Sid> {
        let member = match &identity_file.identity {
            Some(identity) => identity.member?,
            None => self.advice.config.membership.as_ref()?.my_id,
        };
        let epochs = epochs::peek(self.disk, self.advice.paths)?;
        (!epochs.are_blank()).then_some(member)
    }

    /// Records that the log of `member` has been repaired. If that log is lost, the identity names a new one.
    async fn mark_repaired(
        &self,
        identity_file: &mut IdentityFile<D>,
        member: Sid,
        skip_to: Zxid,
    ) -> Result<(), RunError> {
        let known = identity_file.identity.clone().unwrap_or_default();
        let found = dir_check::log_id(self.disk, self.advice.paths).await?;
        let log = found.unwrap_or_else(|| LogId {
            generation: self.advice.paths.generation,
            salt: random::bits(),
        });
        let identity = Identity {
            member: Some(member),
            log: Some(log),
            reached: Zxid::ZERO,
            is_repaired: true,
            skip_to: skip_to.max(known.skip_to),
            ..known
        };
        identity_file.save(self.disk, identity).await
    }

    fn is_standalone(&self) -> bool {
        self.advice.config.membership.is_none()
    }

    fn log_gone(&self, snapshot_zxid: Zxid, recorded: Zxid) -> DataLoss {
        let local = &self.advice.config.local;
        DataLoss {
            reason: format!(
                "the log of {}: no log was found in {}",
                local.data_dir.display(),
                local.data_log_dir.display()
            ),
            missing: format!("every transaction after zxid {snapshot_zxid}"),
            kept: match snapshot_zxid {
                Zxid::ZERO => "nothing: there is no snapshot, so the server starts empty".to_owned(),
                snapshot_zxid => format!("the newest snapshot, with everything up to zxid {snapshot_zxid}"),
            },
            clients: self.effect_on_clients(recorded),
            better: Some(self.alternative("check that the log disk is mounted, or restore the log from a backup")),
        }
    }

    fn data_gone(&self, last: Zxid) -> DataLoss {
        let local = &self.advice.config.local;
        DataLoss {
            reason: format!(
                "the data directory that belongs to the log in {}: {} is empty",
                local.data_log_dir.display(),
                local.data_dir.display()
            ),
            missing: "no transactions: the log is complete from its beginning".to_owned(),
            kept: format!("everything up to zxid {last}"),
            clients: None,
            better: Some(self.alternative("check that the data disk is mounted")),
        }
    }

    fn old_log(&self, log_end: Zxid, recorded: Zxid) -> DataLoss {
        DataLoss {
            reason: format!(
                "the end of the log in {}: it was overwritten, or this log is an older copy",
                self.advice.config.local.data_log_dir.display()
            ),
            missing: format!("every transaction after zxid {log_end}; the server had reached at least {recorded}"),
            kept: format!("everything up to zxid {log_end}"),
            clients: self.effect_on_clients(recorded),
            better: Some(self.alternative("restore the newer log")),
        }
    }

    /// Describes what the clients of a standalone server notice if the transactions after `last` are lost.
    fn effect_on_clients(&self, last: Zxid) -> Option<String> {
        if !self.is_standalone() {
            return None;
        }
        let next = first_unused_zxid(last);
        Some(format!(
            "clients will see older data than before, and sessions created later have expired. New transactions start \
             at zxid {next}, so that no zxid of a lost transaction is reused"
        ))
    }

    /// Returns what the operator can do instead of accepting a loss. A member can fetch the state from the others. A
    /// standalone server gets the advice `for_standalone`.
    fn alternative(&self, for_standalone: &str) -> String {
        self.advice
            .fetch_from_others()
            .unwrap_or_else(|| for_standalone.to_owned())
    }

    fn unrecoverable_message(&self) -> String {
        let local = &self.advice.config.local;
        format!(
            "the log in {} does not reach back to the first transaction, so it cannot be used without a snapshot, and \
             {} has none: restore that directory from a backup",
            local.data_log_dir.display(),
            local.data_dir.display()
        )
    }

    /// Returns the zxid of the newest readable snapshot, or 0 if there is none.
    async fn newest_snapshot(&self) -> Result<Zxid, RunError> {
        let tree = self.load_newest_snapshot().await?;
        Ok(tree.map_or(Zxid::ZERO, |tree| tree.last_zxid()))
    }

    async fn load_newest_snapshot(&self) -> Result<Option<Tree>, RunError> {
        // `Snapshots::open` would create the directory.
        if !self.disk.exists(&self.advice.paths.snapshots()) {
            return Ok(None);
        }

        let fail = |error: storage::SnapshotError| RunError::Recovery(error.into());
        let options = StoreOptions::new(self.advice.config, Strategy::default());
        let snapshots = Snapshots::open(self.disk.clone(), &self.advice.paths.snapshots())
            .await
            .map_err(fail)?;
        let loaded = snapshots
            .load(|reader| load::load(reader, options.seed, options.tree, options.threads, |_done, _total| ()))
            .map_err(fail)?;
        Ok(loaded.map(|loaded| loaded.state))
    }
}

/// Returns the first zxid of an epoch that cannot have been used by the transactions after `last`. Up to
/// [`LOST_TXNS_MAX`] transactions may have followed, and their counter may have overflowed into the next epoch.
pub(crate) fn first_unused_zxid(last: Zxid) -> Zxid {
    let highest_used = last.to_u64().saturating_add(LOST_TXNS_MAX);
    let highest_used_epoch = (highest_used >> u32::BITS) as u32;
    let unused_epoch = Epoch::new(highest_used_epoch.saturating_add(1));
    Zxid::new(unused_epoch, 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zxids_continue_in_an_unused_epoch() {
        let after = |last| first_unused_zxid(Zxid::from_u64(last)).to_u64();
        assert_eq!(after(0), 0x1_0000_0001);
        assert_eq!(after(0x1_2345), 0x1_0000_0001);
        assert_eq!(
            after(0x7_ffff_fff0),
            0x9_0000_0001,
            "a nearly exhausted epoch may have rolled over since"
        );
    }
}

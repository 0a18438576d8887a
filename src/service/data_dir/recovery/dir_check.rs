//! Checks that dataDir and dataLogDir hold the data and the log of the same server.
//!
//! A mismatch is rejected before anything is changed, because a server that starts empty next to its real data looks
//! like total data loss.
//!
//! ```text
//! data      log                                       result
//! none      none, in either directory                 a new server
//! present   its own                                   starts
//! present   its own, but a longer one is elsewhere    Elsewhere: an older copy was left here
//! present   the log of another dataDir                SharedLog
//! present   shorter than its original's               OlderCopy, unless both are standalone and the original runs
//! present   none here, but its original has it        CopyWithoutLog
//! present   another one                               OtherLog
//! present   none here, but elsewhere                  Elsewhere
//! present   only that of another generation           DifferentGeneration
//! present   none                                      LogGone, unless it was never created or its loss was accepted
//! restored, without its snapshot                      SnapshotGone
//! none      present                                   Elsewhere or DataGone
//! of another member                                   OtherMember
//! of a member, without its epochs                     EpochsGone
//! ```
//!
//! Data is present if the `identity` file records a log, or if the `epochs` file or the snapshot directory exists.
//! Servers that predate `identity` have one of the latter two.
//!
//! A server whose only directory is gone cannot be distinguished from a new one, because nothing is recorded outside
//! that directory.

use std::path::{Path, PathBuf};

use config::Config;
use ids::{Sid, Zxid};
use process::error::{RunError, directory_error};
use storage::{Disk, LogPresence, LogSummary, OsDisk, inspect};

use super::data_paths::{DataPaths, is_same_dir};
use super::identity::{Identity, IdentityFile, LogId};
use super::{copy, epochs};

/// The result of checking the directories.
pub(crate) struct DirCheck<D: Disk = OsDisk> {
    /// The paths of the current generation.
    pub paths: DataPaths,
    /// The identity stored with the data.
    pub identity_file: IdentityFile<D>,
    /// Whether there is neither data nor log.
    pub is_new: bool,
    /// The reason why a server must not start, if any.
    pub mismatch: Option<DirMismatch>,
}

/// What is wrong with the directories.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum DirMismatch {
    /// Both the data and the log exist, but not in the configured directories.
    Elsewhere { data_dir: PathBuf, log_dir: PathBuf },
    /// The configured log belongs to the data in `original`.
    SharedLog { original: PathBuf },
    /// The data is a copy of that in `original`, which has later transactions or runs as the same member.
    OlderCopy { original: PathBuf },
    /// The data is a copy of that in `original`, whose log in `log_dir` was not copied.
    CopyWithoutLog { original: PathBuf, log_dir: PathBuf },
    /// The log directory holds the log of another generation, so either the data or the log is an older copy.
    DifferentGeneration,
    /// The data exists, but its log was not found.
    LogGone,
    /// The log exists, but its data was not found. `previous_dir` is the data's last known location.
    DataGone { previous_dir: Option<PathBuf> },
    /// The log belongs to other data.
    OtherLog,
    /// The data belongs to `member`, but `myid` contains `me`.
    OtherMember { member: Sid, me: Sid },
    /// The data of a member exists, but not the file with its epochs.
    EpochsGone,
    /// The data has no log yet, and the snapshot at `recorded`, which was its whole state, is missing.
    SnapshotGone { recorded: Zxid },
}

impl DirMismatch {
    fn elsewhere(data_dir: &Path, log_dir: &Path) -> DirMismatch {
        DirMismatch::Elsewhere {
            data_dir: data_dir.to_owned(),
            log_dir: log_dir.to_owned(),
        }
    }
}

/// A log that has lost transactions at its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ShortLog {
    /// The last transaction that the log has now.
    pub last: Zxid,
    /// The later transaction that the identity records as durable in it.
    pub recorded: Zxid,
}

/// Checks the directories without changing them.
///
/// # Errors
/// If they cannot be read.
pub(crate) async fn check<D: Disk>(
    disk: &D,
    config: &Config,
    configured_paths: &DataPaths,
) -> Result<DirCheck<D>, RunError> {
    // A missing thread would otherwise be reported as a fault of the directory, which no restart is expected to fix.
    runtime::file::start_thread()
        .await
        .map_err(|error| RunError::Runtime(error.into()))?;

    let identity_file = IdentityFile::open(disk, configured_paths.identity()).await?;
    let register = epochs::open_register(disk, configured_paths)
        .await
        .map_err(|error| RunError::Recovery(error.into()))?;
    let record = register.as_ref().and_then(|(_register, record)| *record);
    let generation = record.map_or(0, |record| record.generation);
    let paths = configured_paths.with_generation(generation);

    let search = Search {
        disk,
        config,
        paths: &paths,
        identity: identity_file.identity.as_ref(),
    };
    let mismatch = search.mismatch().await?;
    let is_new = identity_file.identity.is_none() && mismatch.is_none() && !search.has_data();

    Ok(DirCheck {
        identity_file,
        is_new,
        mismatch,
        paths,
    })
}

/// Checks whether the log ends before the zxid that its identity records. Call this before the log is opened,
/// which would wipe the remains of a damaged end.
pub(crate) async fn shortened_log<D: Disk>(
    disk: &D,
    paths: &DataPaths,
    identity_file: &IdentityFile<D>,
) -> Option<ShortLog> {
    let recorded = identity_file.identity.as_ref()?.reached_in(paths.generation);
    // If the newest segment begins at or after the recorded zxid, the log need not be read.
    if newest_segment(disk, paths).await?.prev_seq >= recorded.to_u64() {
        return None;
    }
    // An unreadable log is reported when it is opened.
    let last = log_end(disk, paths).await?;
    (last < recorded).then_some(ShortLog { last, recorded })
}

/// Returns the last zxid in the log without opening it, or `None` if the log is missing or unreadable.
pub(crate) async fn log_end(disk: &impl Disk, paths: &DataPaths) -> Option<Zxid> {
    let newest = newest_segment(disk, paths).await?;
    let last_seq = inspect::last_seq(disk, &paths.log(), newest.prev_seq).await.ok()?;
    Some(Zxid::from_u64(last_seq))
}

async fn newest_segment(disk: &impl Disk, paths: &DataPaths) -> Option<LogSummary> {
    match inspect_log(disk, paths).await.ok()? {
        LogPresence::Log(newest) => newest,
        LogPresence::Unfinished | LogPresence::Nothing => None,
    }
}

/// The search for the data and the log, in the configured directories and in those that their files name.
struct Search<'a, D> {
    disk: &'a D,
    config: &'a Config,
    paths: &'a DataPaths,
    identity: Option<&'a Identity>,
}

impl<D: Disk> Search<'_, D> {
    async fn mismatch(&self) -> Result<Option<DirMismatch>, RunError> {
        // Check this first, because the advice for the other mismatches moves the configured log.
        if self.has_data()
            && let Some(original) = self.other_owner(&self.config.local.data_log_dir)
        {
            return Ok(Some(DirMismatch::SharedLog { original }));
        }

        let member = self.identity.and_then(|identity| identity.member);
        let me = self.config.membership.as_ref().map(|membership| membership.my_id);
        if let (Some(member), Some(me)) = (member, me)
            && member != me
        {
            return Ok(Some(DirMismatch::OtherMember { member, me }));
        }

        // A member records the end of its log only once its epochs file exists. A recorded zxid therefore proves that
        // the file existed.
        let had_epochs = self.identity.is_some_and(|identity| {
            identity.is_repaired || (identity.member.is_some() && identity.reached > Zxid::ZERO)
        });
        if had_epochs && me.is_some() && !self.disk.exists(&self.paths.register()) {
            return Ok(Some(DirMismatch::EpochsGone));
        }

        // If the identity records no log, there is none to look for: the log was never created, or an operator has
        // accepted its loss.
        if let Some(identity) = self.identity
            && identity.log.is_none()
        {
            return self.missing_snapshot(identity.reached);
        }

        let has_data = self.has_data();
        let log = inspect_log(self.disk, self.paths).await?;
        if !has_data {
            return self.find_data().await;
        }
        match log {
            LogPresence::Log(summary) if !self.is_ours(summary) => Ok(Some(DirMismatch::OtherLog)),
            LogPresence::Log(summary) => self.longer_log(summary).await,
            // A release from before the `identity` file crashed during its first start, while it created the log. There
            // is no snapshot, so the server may start.
            LogPresence::Unfinished if self.identity.is_none() && !self.has_snapshot() => Ok(None),
            LogPresence::Unfinished | LogPresence::Nothing => self.find_log().await.map(Some),
        }
    }

    fn has_data(&self) -> bool {
        self.identity.is_some_and(|identity| identity.log.is_some()) || has_data(self.disk, self.paths)
    }

    /// Returns the other dataDir that uses the log in `log_dir`, if there is one.
    fn other_owner(&self, log_dir: &Path) -> Option<PathBuf> {
        copy::other_owner(self.disk, log_dir, &self.config.local.data_dir)
    }

    fn has_snapshot(&self) -> bool {
        // An unreadable directory may contain a snapshot, so count it as one that does.
        names_in(self.disk, &self.paths.snapshots()).map_or(true, |names| !names.is_empty())
    }

    /// Checks that data without a log has a snapshot that reaches `recorded`.
    fn missing_snapshot(&self, recorded: Zxid) -> Result<Option<DirMismatch>, RunError> {
        let names = names_in(self.disk, &self.paths.snapshots())?;
        let newest = names.iter().filter_map(|name| storage::snapshot::seq_of(name)).max();
        let is_missing = newest.unwrap_or(0) < recorded.to_u64();
        Ok(is_missing.then_some(DirMismatch::SnapshotGone { recorded }))
    }

    /// Returns the paths that the current generation would have with its log in `log_dir`.
    fn paths_with_log_in(&self, log_dir: &Path) -> DataPaths {
        DataPaths::within(&self.config.local.data_dir, log_dir).with_generation(self.paths.generation)
    }

    /// Returns whether this is the log recorded in the identity. Also returns true if that is unknown, for
    /// example because the member has adopted a new generation since the identity was written.
    fn is_ours(&self, summary: Option<LogSummary>) -> bool {
        let recorded = self.identity.and_then(|identity| identity.log);
        match (recorded, summary) {
            (Some(id), Some(summary)) if id.generation == self.paths.generation => id.salt == summary.salt,
            _ => true,
        }
    }

    /// Returns other directories that may hold the log: its previous location and the data directory.
    fn other_log_dirs(&self) -> impl Iterator<Item = &Path> {
        let previous_dir = self
            .identity
            .map(|identity| &*identity.other_dir)
            .filter(|dir| !dir.as_os_str().is_empty());
        let local = &self.config.local;
        previous_dir
            .into_iter()
            .chain([&*local.data_dir])
            .filter(|dir| !is_same_dir(dir, &local.data_log_dir))
    }

    /// Looks for a longer copy of the log in another directory. That happens if the log was copied to a new directory,
    /// and the server then continued to write to one of the two copies while the configuration now names the other.
    async fn longer_log(&self, here: Option<LogSummary>) -> Result<Option<DirMismatch>, RunError> {
        let Some(here) = here else { return Ok(None) };
        for log_dir in self.other_log_dirs() {
            let original = self.other_owner(log_dir);
            let there = self.paths_with_log_in(log_dir);
            // If the original still runs, the data was copied, not moved. A standalone copy may start beside it. The
            // copy of a member may not, because both would use the same server id.
            if let Some(original) = original.clone()
                && copy::is_in_use(&original)
            {
                let has_our_log = matches!(log_id(self.disk, &there).await, Ok(Some(id)) if id.salt == here.salt);
                if has_our_log || self.is_same_member(&original) {
                    let is_member = self.config.membership.is_some();
                    return Ok(is_member.then_some(DirMismatch::OlderCopy { original }));
                }
            } else if self.is_longer_copy(&there, here).await? {
                return Ok(Some(match original {
                    Some(original) => DirMismatch::OlderCopy { original },
                    None => DirMismatch::elsewhere(&self.config.local.data_dir, log_dir),
                }));
            }
        }
        Ok(None)
    }

    /// Returns whether `there` holds a copy of the configured log, which `here` describes, with more transactions.
    async fn is_longer_copy(&self, there: &DataPaths, here: LogSummary) -> Result<bool, RunError> {
        let LogPresence::Log(Some(summary)) = inspect_log(self.disk, there).await? else {
            return Ok(false);
        };
        if summary.salt != here.salt || is_same_dir(&there.log(), &self.paths.log()) {
            return Ok(false);
        }

        let last_there = inspect::last_seq(self.disk, &there.log(), summary.prev_seq).await;
        let last_here = inspect::last_seq(self.disk, &self.paths.log(), here.prev_seq).await;
        match (last_there, last_here) {
            (Ok(last_there), Ok(last_here)) => Ok(last_there > last_here),
            // A log that cannot be read to its end is not considered longer.
            _ => Ok(false),
        }
    }

    /// Returns whether `data_dir` holds the same member of the same ensemble. The logs cannot show this, because a
    /// member starts a new log when it receives a snapshot from its leader.
    fn is_same_member(&self, data_dir: &Path) -> bool {
        let sid_and_ensemble = |paths: &DataPaths| {
            let sid = Identity::peek(self.disk, &paths.identity())?.member?;
            let ensemble_id = epochs::peek(self.disk, paths)?.origin.id()?;
            Some((sid, ensemble_id))
        };
        let Some(ours) = sid_and_ensemble(self.paths) else {
            return false;
        };
        sid_and_ensemble(&DataPaths::within(data_dir, data_dir)) == Some(ours)
    }

    /// Explains why there is data but no log in the configured directory.
    async fn find_log(&self) -> Result<DirMismatch, RunError> {
        for log_dir in self.other_log_dirs() {
            let there = self.paths_with_log_in(log_dir);
            if let LogPresence::Log(summary) = inspect_log(self.disk, &there).await?
                && self.is_ours(summary)
            {
                return Ok(match self.other_owner(log_dir) {
                    Some(original) => DirMismatch::CopyWithoutLog {
                        original,
                        log_dir: log_dir.to_owned(),
                    },
                    None => DirMismatch::elsewhere(&self.config.local.data_dir, log_dir),
                });
            }
        }

        // A log of another generation usually means that the data or the log is an older copy. But if a member still
        // has the log directory of its current generation, other generations are only the leftovers of an interrupted
        // state transfer, and its own log is lost.
        let has_own_dir =
            self.disk.is_dir(&self.paths.log()) && self.identity.is_some_and(|identity| identity.member.is_some());
        if !has_own_dir && has_any_log(self.disk, self.paths).await? {
            return Ok(DirMismatch::DifferentGeneration);
        }
        Ok(DirMismatch::LogGone)
    }

    /// Explains why there is no data in the configured directory. Returns `None` for a new server.
    async fn find_data(&self) -> Result<Option<DirMismatch>, RunError> {
        let local = &self.config.local;
        // The operator may have confused the two settings.
        let swapped = DataPaths::within(&local.data_log_dir, &local.data_dir);
        let has_log = has_any_log(self.disk, self.paths).await?;
        let is_log_in_data_dir =
            !has_log && self.paths.has_separate_log_dir() && has_any_log(self.disk, &swapped).await?;
        if !has_log && !is_log_in_data_dir {
            // There is no log in either directory. The server is new, unless its data is in dataLogDir.
            let is_data_in_log_dir = self.paths.has_separate_log_dir() && has_data(self.disk, &swapped);
            return Ok(is_data_in_log_dir.then(|| DirMismatch::elsewhere(&local.data_log_dir, &local.data_log_dir)));
        }

        // There is a log. Look for its data where the log last had it, and then in dataLogDir.
        let log_dir = if has_log { &local.data_log_dir } else { &local.data_dir };
        let previous_dir = self.previous_data_dir(log_dir).await?;
        let mut candidates = Vec::new();
        if let Some(dir) = &previous_dir {
            candidates.push(dir);
        }
        if !is_same_dir(&local.data_log_dir, &local.data_dir) {
            candidates.push(&local.data_log_dir);
        }

        let found = candidates
            .into_iter()
            .find(|dir| has_data(self.disk, &DataPaths::within(dir, dir)));
        Ok(Some(match found {
            Some(data_dir) => DirMismatch::elsewhere(data_dir, log_dir),
            None if is_log_in_data_dir => DirMismatch::elsewhere(log_dir, log_dir),
            None => DirMismatch::DataGone { previous_dir },
        }))
    }

    /// Returns the dataDir that the log in `log_dir` was last used with, unless it is unknown or the configured one.
    async fn previous_data_dir(&self, log_dir: &Path) -> Result<Option<PathBuf>, RunError> {
        let owner_file = IdentityFile::open(self.disk, DataPaths::within(log_dir, log_dir).owner()).await?;
        let Some(owner) = owner_file.identity else {
            return Ok(None);
        };
        let dir = owner.other_dir;
        let is_other_dir = !dir.as_os_str().is_empty() && !is_same_dir(&dir, &self.config.local.data_dir);
        Ok(is_other_dir.then_some(dir))
    }
}

fn has_data(disk: &impl Disk, paths: &DataPaths) -> bool {
    disk.exists(&paths.register()) || disk.exists(&paths.snapshots())
}

async fn inspect_log(disk: &impl Disk, paths: &DataPaths) -> Result<LogPresence, RunError> {
    let dir = paths.log();
    let fail = |error| directory_error(format!("read the log in {}", dir.display()), error);
    inspect::inspect(disk, &dir).await.map_err(fail)
}

/// Returns the names in a directory, or none if it does not exist.
fn names_in(disk: &impl Disk, dir: &Path) -> Result<Vec<String>, RunError> {
    match disk.names(dir) {
        Err(_) if !disk.is_dir(dir) => Ok(Vec::new()),
        Ok(names) => Ok(names),
        Err(error) => Err(directory_error(format!("list {}", dir.display()), error)),
    }
}

/// Returns whether a log of any generation exists.
async fn has_any_log(disk: &impl Disk, paths: &DataPaths) -> Result<bool, RunError> {
    let entries = names_in(disk, &paths.log_base)?;
    let later_generations = entries
        .iter()
        .filter_map(|name| name.strip_prefix("history-")?.parse().ok());
    for generation in later_generations.chain([0]) {
        let log = inspect_log(disk, &paths.with_generation(generation)).await?;
        if matches!(log, LogPresence::Log(_)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the id of the log that is currently in the log directory, if any.
///
/// # Errors
/// If the log cannot be read.
pub(crate) async fn log_id(disk: &impl Disk, paths: &DataPaths) -> Result<Option<LogId>, RunError> {
    let LogPresence::Log(Some(summary)) = inspect_log(disk, paths).await? else {
        return Ok(None);
    };
    Ok(Some(LogId {
        generation: paths.generation,
        salt: summary.salt,
    }))
}

#[cfg(test)]
mod tests {
    use runtime::Executor;
    use storage::Register;

    use super::*;

    /// The identity file is created first, and gets its value afterwards. A server that crashed in between had no data
    /// yet.
    #[test]
    fn an_identity_without_a_value_is_a_new_server() {
        let directory = tempfile::tempdir().unwrap();
        let mut config = config::load(None, &[]).unwrap().config;
        config.local.data_dir = directory.path().to_owned();
        config.local.data_log_dir = directory.path().join("log");
        let paths = DataPaths::new(&config);
        std::fs::create_dir_all(&paths.base).unwrap();
        Executor::new(None).unwrap().run(async {
            let disk = OsDisk::new();
            drop(Register::open(&disk, &paths.identity()).await.unwrap());
            let result = check(&disk, &config, &paths).await.unwrap();
            assert_eq!(result.mismatch, None);
            assert!(result.is_new);
        });
    }
}

//! Fit: whether dataDir and dataLogDir hold the two halves of one server's data. What does not fit is refused before
//! anything is changed, since a server that begins empty beside its data looks like the loss of everything.
//!
//! ```text
//! data    log                                    then
//! none    none, here or in the other's place     a new server
//! there   its own                                starts
//! there   its own, but a longer one elsewhere    Elsewhere: an older copy was left here
//! there   the log of another dataDir             SharedLog
//! there   shorter than its original's            OlderCopy, unless both are standalone and the original runs
//! there   none here, but its original has it     CopyWithoutLog
//! there   another one                            OtherLog
//! there   none here, but elsewhere               Elsewhere
//! there   none, but another state's              Ages
//! there   none                                   LogGone, unless it was never made, or its loss was accepted
//! none    there                                  Elsewhere or DataGone
//! another member's                               OtherMember
//! ```
//! Data is there when `identity` says so, or `epochs` or the directory of snapshots is there: a server from before `identity` has
//! one of these.
//! Absent     telling a new server from one whose only directory is gone: nothing outside of it would know.

use std::path::{Path, PathBuf};

use config::Config;
use ids::{Sid, Zxid};
use storage::{LogLook, LogSign, OsDisk, look};

use super::data_paths::{DataPaths, is_same};
use super::identity::{Identity, Kept, LogMark};
use super::{copy, epochs};
use crate::error::RunError;

/// What was found.
pub struct Finding {
    /// Of the generation that counts.
    pub paths: DataPaths,
    /// What the data remembers.
    pub kept: Kept<OsDisk>,
    /// Whether there is neither data nor log.
    pub is_new: bool,
    /// Why a server must not start.
    pub misfit: Option<Misfit>,
}

/// What is wrong with the directories.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Misfit {
    /// Both halves are there, and not where the configuration says.
    Elsewhere { data_dir: PathBuf, log_dir: PathBuf },
    /// The configured log belongs to the data in `original`.
    SharedLog { original: PathBuf },
    /// The data is a copy of that in `original`, which has later transactions or runs as the same member.
    OlderCopy { original: PathBuf },
    /// The data is a copy of that in `original`, whose log in `log_dir` was not copied.
    CopyWithoutLog { original: PathBuf, log_dir: PathBuf },
    /// The log's directory has another state's log: one half is an older copy.
    Ages,
    /// The log of the data is nowhere.
    LogGone,
    /// The data of the log is nowhere. `last` is where it was.
    DataGone { last: Option<PathBuf> },
    /// The log belongs to other data.
    OtherLog,
    /// The data belongs to another member.
    OtherMember { member: Sid, me: Sid },
    /// The log is shorter than it was.
    OldLog { ends: Zxid, reached: Zxid },
}

/// Looks at the directories. Changes nothing.
///
/// # Errors
/// They cannot be read.
pub async fn check(disk: &OsDisk, config: &Config, first: &DataPaths) -> Result<Finding, RunError> {
    let kept = Kept::open(disk, first.identity()).await?;
    let remembered = epochs::remember(disk, first).await.map_err(|error| RunError::Recovery(error.into()))?;
    let paths = first.of(remembered.and_then(|(_, record)| record).map_or(0, |record| record.generation));
    let search = Search { disk, config, paths: &paths, identity: kept.identity.as_ref() };
    let misfit = search.misfit().await?;
    let is_new = kept.identity.is_none() && misfit.is_none() && !search.has_data();
    Ok(Finding { kept, is_new, misfit, paths })
}

struct Search<'a> {
    disk: &'a OsDisk,
    config: &'a Config,
    paths: &'a DataPaths,
    identity: Option<&'a Identity>,
}

impl Search<'_> {
    async fn misfit(&self) -> Result<Option<Misfit>, RunError> {
        // First, because the advice for the other misfits moves the configured log.
        if self.has_data()
            && let Some(original) = self.original(&self.config.local.data_log_dir)
        {
            return Ok(Some(Misfit::SharedLog { original }));
        }
        let member = self.identity.and_then(|identity| identity.member);
        let me = self.config.membership.as_ref().map(|membership| membership.my_id);
        if let Some((member, me)) = member.zip(me).filter(|(member, me)| member != me) {
            return Ok(Some(Misfit::OtherMember { member, me }));
        }
        if self.identity.is_some_and(|identity| identity.log.is_none()) {
            return Ok(None);
        }
        match (self.has_data(), self.log().await?) {
            (true, LogLook::Log(sign)) if !self.is_ours(sign) => Ok(Some(Misfit::OtherLog)),
            (true, LogLook::Log(sign)) => self.longer_log(sign).await,
            // A first start that ended while it made the log, of a version without `identity`.
            (true, LogLook::Unfinished) if !self.has_snapshot() => Ok(None),
            (true, LogLook::Unfinished | LogLook::Nothing) => self.find_log().await.map(Some),
            (false, _) => self.find_data().await,
        }
    }

    fn has_data(&self) -> bool {
        self.identity.is_some_and(|identity| identity.log.is_some()) || has_data(self.paths)
    }

    fn original(&self, log_dir: &Path) -> Option<PathBuf> {
        copy::other_owner(self.disk, log_dir, &self.config.local.data_dir)
    }

    fn has_snapshot(&self) -> bool {
        std::fs::read_dir(self.paths.snapshots()).is_ok_and(|mut entries| entries.next().is_some())
    }

    async fn log(&self) -> Result<LogLook, RunError> {
        look_at(self.disk, self.paths).await
    }

    /// Whether it is the log that is remembered, as far as that can be said: a state that was taken over since has another.
    fn is_ours(&self, sign: Option<LogSign>) -> bool {
        let mark = self.identity.and_then(|identity| identity.log);
        let mark = mark.filter(|mark| mark.generation == self.paths.generation);
        mark.zip(sign).is_none_or(|(mark, sign)| mark.salt == sign.salt)
    }

    /// Where else the log may be: where it was, or with the data.
    fn other_log_dirs(&self) -> impl Iterator<Item = &Path> {
        let last = self.identity.map(|identity| &*identity.other_dir).filter(|dir| !dir.as_os_str().is_empty());
        let local = &self.config.local;
        last.into_iter().chain([&*local.data_dir]).filter(|dir| !is_same(dir, &local.data_log_dir))
    }

    /// When the log was copied and the configuration changed later, or changed back, the longer one counts.
    async fn longer_log(&self, here: Option<LogSign>) -> Result<Option<Misfit>, RunError> {
        let Some(here) = here else { return Ok(None) };
        for log_dir in self.other_log_dirs() {
            let original = self.original(log_dir);
            let there = DataPaths::within(&self.config.local.data_dir, log_dir).of(self.paths.generation);
            // The data was not moved away from a server that still runs. A member's copy has that member's number.
            if let Some(original) = original.clone().filter(|original| copy::is_in_use(original)) {
                let has_our_log = matches!(mark(self.disk, &there).await, Ok(Some(mark)) if mark.salt == here.salt);
                if has_our_log || self.is_same_member(&original) {
                    return Ok(self.config.membership.is_some().then_some(Misfit::OlderCopy { original }));
                }
                continue;
            }
            let LogLook::Log(Some(sign)) = look_at(self.disk, &there).await? else { continue };
            if sign.salt != here.salt || is_same(&there.log(), &self.paths.log()) {
                continue;
            }
            let end =
                async |paths: &DataPaths, sign: LogSign| look::last_seq(self.disk, &paths.log(), sign.prev_seq).await;
            // What cannot be read to its end is no better.
            if let (Ok(there_ends), Ok(here_ends)) = (end(&there, sign).await, end(self.paths, here).await)
                && there_ends > here_ends
            {
                return Ok(Some(match original {
                    Some(original) => Misfit::OlderCopy { original },
                    None => self.elsewhere(&self.config.local.data_dir, log_dir),
                }));
            }
        }
        Ok(None)
    }

    /// Returns whether `data_dir` holds the same member of the same ensemble. It has another log after a snapshot from its leader.
    fn is_same_member(&self, data_dir: &Path) -> bool {
        let member = |paths: &DataPaths| {
            let sid = Identity::peek(self.disk, &paths.identity())?.member?;
            Some((sid, epochs::peek(self.disk, paths)?.origin.id()?))
        };
        member(self.paths).is_some_and(|ours| member(&DataPaths::within(data_dir, data_dir)) == Some(ours))
    }

    async fn find_log(&self) -> Result<Misfit, RunError> {
        for log_dir in self.other_log_dirs() {
            let there = DataPaths::within(&self.config.local.data_dir, log_dir).of(self.paths.generation);
            if let LogLook::Log(sign) = look_at(self.disk, &there).await?
                && self.is_ours(sign)
            {
                return Ok(match self.original(log_dir) {
                    Some(original) => Misfit::CopyWithoutLog { original, log_dir: log_dir.to_owned() },
                    None => self.elsewhere(&self.config.local.data_dir, log_dir),
                });
            }
        }
        Ok(if has_any_log(self.disk, self.paths).await? { Misfit::Ages } else { Misfit::LogGone })
    }

    async fn find_data(&self) -> Result<Option<Misfit>, RunError> {
        let local = &self.config.local;
        let swapped = DataPaths::within(&local.data_log_dir, &local.data_dir);
        let has_log = has_any_log(self.disk, self.paths).await?;
        let log_is_with_data = !has_log && self.paths.are_two() && has_any_log(self.disk, &swapped).await?;
        if !has_log && !log_is_with_data {
            let is_data_there = self.paths.are_two() && has_data(&swapped);
            return Ok(is_data_there.then(|| self.elsewhere(&local.data_log_dir, &local.data_log_dir)));
        }
        let log_dir = if has_log { &local.data_log_dir } else { &local.data_dir };
        let owner = Kept::open(self.disk, DataPaths::within(log_dir, log_dir).owner()).await?;
        let last = owner.identity.map(|owner| owner.other_dir).filter(|dir| !dir.as_os_str().is_empty());
        let others = last.as_deref().into_iter().chain([&*local.data_log_dir]);
        let found =
            others.filter(|dir| !is_same(dir, &local.data_dir)).find(|dir| has_data(&DataPaths::within(dir, dir)));
        Ok(Some(match found {
            Some(data_dir) => self.elsewhere(data_dir, log_dir),
            None if log_is_with_data => self.elsewhere(log_dir, log_dir),
            None => Misfit::DataGone { last: last.filter(|dir| !is_same(dir, &local.data_dir)) },
        }))
    }

    fn elsewhere(&self, data_dir: &Path, log_dir: &Path) -> Misfit {
        Misfit::Elsewhere { data_dir: data_dir.to_owned(), log_dir: log_dir.to_owned() }
    }
}

fn has_data(paths: &DataPaths) -> bool {
    [paths.register(), paths.snapshots()].iter().any(|path| path.exists())
}

async fn look_at(disk: &OsDisk, paths: &DataPaths) -> Result<LogLook, RunError> {
    let dir = paths.log();
    let fail = |error| RunError::DataDirectory(format!("can't read the log in {}: {error}", dir.display()).into());
    look::look(disk, &dir).await.map_err(fail)
}

/// Whether there is a log of any generation.
async fn has_any_log(disk: &OsDisk, paths: &DataPaths) -> Result<bool, RunError> {
    let entries = std::fs::read_dir(&paths.log_base).into_iter().flatten().flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.strip_prefix("history-")?.parse().ok());
    for generation in numbers.chain([0]) {
        if matches!(look_at(disk, &paths.of(generation)).await?, LogLook::Log(_)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Which log is there now.
///
/// # Errors
/// It cannot be read.
pub async fn mark(disk: &OsDisk, paths: &DataPaths) -> Result<Option<LogMark>, RunError> {
    let LogLook::Log(Some(sign)) = look_at(disk, paths).await? else { return Ok(None) };
    Ok(Some(LogMark { generation: paths.generation, salt: sign.salt }))
}

#[cfg(test)]
mod tests {
    use glommio::{LocalExecutorBuilder, Placement};
    use storage::Register;

    use super::*;

    /// The identity's file is made before it has a value: a start that ended between the two had nothing yet.
    #[test]
    fn an_identity_without_a_value_is_a_new_server() {
        let directory = tempfile::tempdir().unwrap();
        let mut config = config::load(None, &[]).unwrap().config;
        config.local.data_dir = directory.path().to_owned();
        config.local.data_log_dir = directory.path().join("log");
        let paths = DataPaths::new(&config);
        std::fs::create_dir_all(&paths.base).unwrap();
        LocalExecutorBuilder::new(Placement::Unbound).make().unwrap().run(async {
            let disk = OsDisk::new();
            drop(Register::open(&disk, &paths.identity()).await.unwrap());
            let finding = check(&disk, &config, &paths).await.unwrap();
            assert_eq!((finding.misfit, finding.is_new), (None, true));
        });
    }
}

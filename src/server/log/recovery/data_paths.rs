//! Where the files are, generation by generation.
//!
//! ```text
//! <base>/epochs                     the register, once this server has been a member of an ensemble
//! <base>/identity                   whose data it is, and which log belongs to it
//! <base>/stamp                      shows whether the directory was copied since the last start
//! <log base>/owner                  where the data is, if the bases are two
//! <base>/snapshots <log base>/log   generation 0
//! <base>.importing                  an import that is under way, or was interrupted
//! <base>/history-<n>                generation n: snapshots, and the log if both bases are one
//! <log base>/history-<n>            its log, if they are not
//! ```

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use config::Config;
use storage::generation_dir;

/// Below ZooKeeper's own `version-2`, in a directory that ZooKeeper does not look into.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataPaths {
    /// Of snapshots.
    pub base: PathBuf,
    /// Of the log. Maybe another disk.
    pub log_base: PathBuf,
    /// Which state: another one begins whenever this server takes over a leader's.
    pub generation: u64,
}

impl DataPaths {
    /// As configured, of the first generation.
    pub fn new(config: &Config) -> DataPaths {
        DataPaths::within(&config.local.data_dir, &config.local.data_log_dir)
    }

    /// Of the first generation, in these directories.
    pub fn within(data_dir: &Path, data_log_dir: &Path) -> DataPaths {
        let below = |dir: &Path| dir.join("version-2").join("ringkeeper");
        DataPaths { base: below(data_dir), log_base: below(data_log_dir), generation: 0 }
    }

    /// Of the first generation, everything in one directory.
    pub fn in_one(base: PathBuf) -> DataPaths {
        DataPaths { log_base: base.clone(), base, generation: 0 }
    }

    /// What an import fills, until it takes the place of `base`.
    pub fn unfinished(&self) -> PathBuf {
        self.base.with_extension("importing")
    }

    /// The same of another generation.
    #[must_use]
    pub fn of(&self, generation: u64) -> DataPaths {
        DataPaths { generation, ..self.clone() }
    }

    /// The directory of snapshots.
    pub fn snapshots(&self) -> PathBuf {
        match self.generation {
            0 => self.base.join("snapshots"),
            number => generation_dir(&self.base, number),
        }
    }

    /// The directory of the log.
    pub fn log(&self) -> PathBuf {
        match self.generation {
            0 => self.log_base.join("log"),
            number => generation_dir(&self.log_base, number),
        }
    }

    /// The file of epochs and generation, which all generations have in common.
    pub fn register(&self) -> PathBuf {
        self.base.join("epochs")
    }
    /// The file of the data's identity.
    pub fn identity(&self) -> PathBuf {
        self.base.join("identity")
    }

    /// The file that shows whether the directory was copied since the last start.
    pub fn stamp(&self) -> PathBuf {
        self.base.join("stamp")
    }

    /// The file that says whose the log is.
    pub fn owner(&self) -> PathBuf {
        self.log_base.join("owner")
    }

    /// Whether snapshots and log have a directory each.
    pub fn are_two(&self) -> bool {
        !is_same(&self.base, &self.log_base)
    }
}

/// Whether two paths lead to one directory.
pub fn is_same(one: &Path, other: &Path) -> bool {
    // By inode, because a bind mount has a canonical path of its own.
    let real = |path: &Path| path.metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()));
    one == other || real(one).is_some_and(|path| real(other) == Some(path))
}

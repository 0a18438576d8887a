//! The locations of a server's files, for each generation.
//!
//! `storage/DESIGN.md` lists the files. The *base* is `version-2/ringkeeper` in `dataDir`, and the *log base* is the same in
//! `dataLogDir`.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use config::Config;
use storage::generation_dir;

/// The generation of the empty state that a damaged member runs on. The register never names it.
pub(crate) const EMPTY_GENERATION: u64 = u64::MAX;

/// The name of the file that stores the committed member list.
pub(crate) const COMMITTED_MEMBERS: &str = "committed-members";

/// Why the files of a replaced generation are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptFor {
    /// It has the writes of a standalone run. Only version 0.6.0 has marked generations for this reason.
    StandaloneRun,
    /// It has committed writes that the leader lacked.
    LostWrites,
    /// It is unknown whether the leader had all of its writes.
    Doubt,
}

impl KeptFor {
    /// All reasons. If several apply, the first decides where the files are kept.
    pub(crate) const ALL: [KeptFor; 3] = [KeptFor::StandaloneRun, KeptFor::LostWrites, KeptFor::Doubt];

    /// Returns the generation that a directory with this name keeps for this reason, if any.
    pub(crate) fn generation_in(self, name: &str) -> Option<u64> {
        name.strip_prefix(self.prefix())?.parse().ok()
    }

    fn prefix(self) -> &'static str {
        match self {
            KeptFor::StandaloneRun => "standalone-",
            KeptFor::LostWrites => "lost-",
            KeptFor::Doubt => "superseded-",
        }
    }
}

/// The paths of one generation. They are under ZooKeeper's `version-2`, in a subdirectory that ZooKeeper ignores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataPaths {
    /// The base directory for snapshots.
    pub base: PathBuf,
    /// The base directory for the log, which may be on another disk.
    pub log_base: PathBuf,
    /// The generation number. It increases whenever this server adopts a leader's state.
    pub generation: u64,
}

impl DataPaths {
    /// Returns the paths of generation 0 in the configured directories.
    pub fn new(config: &Config) -> DataPaths {
        DataPaths::within(&config.local.data_dir, &config.local.data_log_dir)
    }

    /// Returns the paths of generation 0 in the given directories.
    pub fn within(data_dir: &Path, data_log_dir: &Path) -> DataPaths {
        let below = |dir: &Path| dir.join("version-2").join("ringkeeper");
        DataPaths {
            base: below(data_dir),
            log_base: below(data_log_dir),
            generation: 0,
        }
    }

    /// Returns the paths of generation 0, with snapshots and log under the same `base`.
    pub(crate) fn in_one(base: PathBuf) -> DataPaths {
        DataPaths {
            log_base: base.clone(),
            base,
            generation: 0,
        }
    }

    /// Returns the directory that an import fills and then renames to `base`.
    pub(crate) fn import_dir(&self) -> PathBuf {
        self.base.with_extension("importing")
    }

    /// Returns the directory in which a restored state waits for the next start.
    pub(crate) fn restored_dir(&self) -> PathBuf {
        self.base.with_extension("restored")
    }

    /// Returns the same paths for another generation.
    #[must_use]
    pub(crate) fn with_generation(&self, generation: u64) -> DataPaths {
        DataPaths {
            generation,
            ..self.clone()
        }
    }

    /// Returns the snapshot directory.
    pub fn snapshots(&self) -> PathBuf {
        match self.generation {
            0 => self.base.join("snapshots"),
            EMPTY_GENERATION => self.base.join("history-empty"),
            number => generation_dir(&self.base, number),
        }
    }

    /// Returns the log directory.
    pub fn log(&self) -> PathBuf {
        match self.generation {
            0 => self.log_base.join("log"),
            EMPTY_GENERATION => self.log_base.join("history-empty"),
            number => generation_dir(&self.log_base, number),
        }
    }

    /// Returns the directories to which damaged files are moved: first the one for snapshots, then the one for the log.
    pub fn set_aside(&self) -> [PathBuf; 2] {
        [self.base.join("damaged"), self.log_base.join("damaged")]
    }

    /// Returns the directories that keep the files of this generation for `reason`: first the one for snapshots, then
    /// the one for the log.
    pub(crate) fn kept_files(&self, reason: KeptFor) -> [PathBuf; 2] {
        let name = format!("{}{}", reason.prefix(), self.generation);
        [self.base.join(&name), self.log_base.join(&name)]
    }

    /// Returns the directory with the transactions that truncations have removed.
    pub fn truncated(&self) -> PathBuf {
        self.base.join("truncated")
    }

    /// Returns the register file with the epochs and the generation number. All generations share it.
    pub fn register(&self) -> PathBuf {
        self.base.join("epochs")
    }

    /// Returns the file that stores the committed member list. All generations share it.
    pub fn committed_members(&self) -> PathBuf {
        self.base.join(COMMITTED_MEMBERS)
    }

    /// Returns the file that records the configured member list.
    pub fn member_list(&self) -> PathBuf {
        self.base.join("member-list")
    }

    /// Returns every file that can hold a record of the member list.
    pub(crate) fn member_list_records(&self) -> [PathBuf; 3] {
        ["", "saved", "started"].map(|extension| self.member_list().with_extension(extension))
    }

    /// Returns the file with the server's id, which is next to `version-2`.
    pub(crate) fn my_id(&self) -> Option<PathBuf> {
        let version_dir = self.base.parent().filter(|dir| dir.ends_with("version-2"))?;
        Some(version_dir.with_file_name("myid"))
    }

    /// Returns the file whose existence records that the data has been under the automatic limit.
    pub fn within_data_limit(&self) -> PathBuf {
        self.base.join("within-data-limit")
    }

    /// Returns the file that stores the data's identity.
    pub fn identity(&self) -> PathBuf {
        self.base.join("identity")
    }

    /// Returns the file that detects whether the directory was copied since the last start.
    pub fn stamp(&self) -> PathBuf {
        self.base.join("stamp")
    }

    /// Returns the file that records which data directory the log belongs to.
    pub fn owner(&self) -> PathBuf {
        self.log_base.join("owner")
    }

    /// Returns whether the log and the snapshots have different base directories.
    pub(crate) fn has_separate_log_dir(&self) -> bool {
        !is_same_dir(&self.base, &self.log_base)
    }

    /// Returns the base directory of the snapshots, followed by that of the log if it is another one.
    pub(crate) fn bases(&self) -> Vec<&Path> {
        if self.has_separate_log_dir() {
            vec![&self.base, &self.log_base]
        } else {
            vec![&self.base]
        }
    }
}

/// Returns whether two paths lead to the same directory.
pub fn is_same_dir(one: &Path, other: &Path) -> bool {
    // Compare inodes, because a bind mount has its own canonical path.
    let inode = |path: &Path| path.metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()));
    one == other || inode(one).is_some_and(|found| inode(other) == Some(found))
}

/// Returns whether a restored state is waiting for the next start.
pub fn is_restore_pending(config: &Config) -> bool {
    DataPaths::new(config).restored_dir().exists()
}

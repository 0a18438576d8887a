//! The server implementations that tests can run, and their command lines.
//!
//! Invariant: every kind accepts the same zoo.cfg, the same `-Dkey=value` options and the same data directory paths. A
//! test that does not name a kind therefore runs with any of them.
//!
//! The JVM flags favour fast startup over throughput, because startup dominates a test's run time.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fmt, fs};

use crate::driver::{self, Driver};
use crate::peers;

/// The heap size of a real ZooKeeper. Test trees are small, and many servers run in parallel.
const ZOOKEEPER_HEAP_MIB: u32 = 256;
/// The logging settings of a Java server: all warnings, plus details of elections, synchronisation and the end of a
/// term.
const LOGGERS: [&str; 8] = [
    "defaultLogLevel=warn",
    "showDateTime=true",
    "dateTimeFormat=HH:mm:ss.SSS",
    "log.org.apache.zookeeper.server.quorum.Leader=info",
    "log.org.apache.zookeeper.server.quorum.LearnerHandler=info",
    "log.org.apache.zookeeper.server.quorum.Learner=info",
    "log.org.apache.zookeeper.server.quorum.Follower=info",
    "log.org.apache.zookeeper.server.quorum.CommitProcessor=info",
];

/// A server implementation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Ringkeeper, with the path of its binary.
    Ringkeeper(PathBuf),
    /// ZooKeeper 3.9.5, from the jars that `tests/setup` downloaded.
    ZooKeeper395,
    /// ZooKeeper 3.8.0 from Debian 12.
    ZooKeeper380,
    /// ZooKeeper 3.6.3, the oldest version that Ringkeeper can share an ensemble with.
    ZooKeeper363,
}

impl Kind {
    /// Parses a kind from its `Display` name. `ringkeeper` supplies the path of the Ringkeeper binary. A name with a
    /// slash is the path of another Ringkeeper binary, such as an earlier release.
    ///
    /// # Errors
    /// If the name is unknown. The message lists the valid names.
    pub fn parse(name: &str, ringkeeper: impl FnOnce() -> PathBuf) -> Result<Self, String> {
        match name {
            "ringkeeper" => Ok(Self::from_binary(ringkeeper())),
            path if path.contains('/') => Ok(Self::from_binary(path.into())),
            "zookeeper395" => Ok(Self::ZooKeeper395),
            "zookeeper380" => Ok(Self::ZooKeeper380),
            "zookeeper363" => Ok(Self::ZooKeeper363),
            other => Err(format!(
                "unknown server kind {other:?}: expected ringkeeper, zookeeper395, zookeeper380, zookeeper363 or a path"
            )),
        }
    }

    fn from_binary(path: PathBuf) -> Self {
        // Servers run in their own directories, so make the path absolute. A name to look up in PATH is kept.
        Self::Ringkeeper(fs::canonicalize(&path).unwrap_or(path))
    }

    /// Parses a comma-separated list of kinds.
    ///
    /// # Errors
    /// See `parse`.
    pub fn parse_list(names: &str, ringkeeper: &Path) -> Result<Vec<Self>, String> {
        names
            .split(',')
            .map(|name| Self::parse(name.trim(), || ringkeeper.to_owned()))
            .collect()
    }

    /// Returns whether this is the Java ZooKeeper.
    pub fn is_java(&self) -> bool {
        !matches!(self, Self::Ringkeeper(_))
    }

    /// Returns whether a server of this kind can start on the data directory of a server of the kind `other`.
    pub(crate) fn can_use_data_of(&self, other: &Self) -> bool {
        self == other || (!self.is_java() && !other.is_java())
    }

    /// Returns the name of a ZooKeeper, or the path of a Ringkeeper binary, which distinguishes it from other versions.
    pub fn label(&self) -> String {
        match self {
            Self::Ringkeeper(binary) => binary.display().to_string(),
            _ => self.to_string(),
        }
    }

    /// Returns the pause between two status probes. It does not affect the outcome of a test. A JVM that has just
    /// started needs several milliseconds of CPU time for each probe.
    pub fn poll_interval(&self) -> Duration {
        if self.is_java() {
            Duration::from_millis(50)
        } else {
            Duration::from_millis(10)
        }
    }

    /// Builds the server's command line, except for the configuration file, which is the last argument for every kind.
    pub fn command(&self, properties: impl Iterator<Item = String>, is_logged: bool) -> Command {
        match self {
            Self::Ringkeeper(binary) => ringkeeper_command(binary, properties),
            Self::ZooKeeper395 => zookeeper_command("jars", properties, is_logged),
            Self::ZooKeeper380 => zookeeper_command("jars-3.8.0", properties, is_logged),
            Self::ZooKeeper363 => zookeeper_command("jars-3.6.3", properties, is_logged),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ringkeeper(_) => "ringkeeper",
            Self::ZooKeeper395 => "zookeeper395",
            Self::ZooKeeper380 => "zookeeper380",
            Self::ZooKeeper363 => "zookeeper363",
        })
    }
}

fn ringkeeper_command(binary: &Path, properties: impl Iterator<Item = String>) -> Command {
    let mut command = Command::new(binary);
    // Use small segments: they are zero-filled before use, and the tests start hundreds of servers.
    command.args(["server", "-Dringkeeper.log.segmentSizeKb=17408"]);
    command.args(properties);

    let driver_option = format!("-D{}=", driver::SETTING);
    let has_driver = command
        .get_args()
        .any(|word| word.to_string_lossy().starts_with(&driver_option));
    if !has_driver && let Some(driver) = Driver::from_env() {
        command.arg(format!("{driver_option}{driver}"));
    }
    command
}

/// Builds the command line of the ZooKeeper whose jars are in the directory `jars`.
fn zookeeper_command(jars: &str, properties: impl Iterator<Item = String>, is_logged: bool) -> Command {
    let class_path = peers::server_class_path(jars, is_logged);
    let mut command = peers::java_of(ZOOKEEPER_HEAP_MIB, &class_path);
    if let Some(option) = peers::class_archive_option(jars, is_logged) {
        command.arg(option);
    }
    if is_logged {
        command.args(LOGGERS.map(|setting| format!("-Dorg.slf4j.simpleLogger.{setting}")));
    }
    command.args(properties);
    command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain");
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        let path = Path::new("here");
        let kinds = Kind::parse_list("zookeeper395, ringkeeper,zookeeper380", path).expect("known names");
        assert_eq!(
            kinds,
            [
                Kind::ZooKeeper395,
                Kind::Ringkeeper(path.to_owned()),
                Kind::ZooKeeper380
            ]
        );
        for kind in kinds {
            assert_eq!(Kind::parse(&kind.to_string(), || path.to_owned()), Ok(kind));
        }
        assert!(Kind::parse_list("zookeeper", path).is_err());
    }

    #[test]
    fn a_path_names_another_ringkeeper_with_the_same_data() {
        let kinds = Kind::parse_list("ringkeeper,earlier/ringkeeper", Path::new("here")).expect("valid names");
        assert_eq!(kinds[1], Kind::Ringkeeper("earlier/ringkeeper".into()));
        assert!(kinds[1].can_use_data_of(&kinds[0]));
        assert!(!Kind::ZooKeeper395.can_use_data_of(&kinds[0]));
    }
}

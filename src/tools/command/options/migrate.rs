//! The option with which a server exchanges its data with a ZooKeeper that uses the same directories.

use clap::{Args, ValueEnum};
use config::Define;

/// The option `--migrate`.
#[derive(Debug, Args)]
pub(crate) struct MigrateOption {
    /// Replace a ZooKeeper that uses the same directories, or prepare its return.
    #[arg(
        long = "migrate",
        value_name = "DIRECTION",
        env = "RINGKEEPER_MIGRATE",
        default_value = "off",
        ignore_case = true
    )]
    pub direction: Direction,
}

impl MigrateOption {
    /// Returns the property that the direction implies, if any. ZooKeeper accepts only computed session passwords.
    pub(crate) fn property(&self) -> Option<Define> {
        let returns = self.direction == Direction::ToZookeeper;
        returns.then(|| Define::parse("ringkeeper.sessionPasswords=computed"))
    }
}

/// Which program is to serve the data next.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Direction {
    /// Neither import nor export. An empty variable means the same.
    // YAML turns `off` into `false`.
    #[value(aliases = ["", "false"])]
    Off,
    /// At the start, import ZooKeeper's data if it is the newest, and keep ZooKeeper from starting on its stale files.
    FromZookeeper,
    /// Like from-zookeeper, but when the server is stopped, export the data so that ZooKeeper can start on it.
    ToZookeeper,
}

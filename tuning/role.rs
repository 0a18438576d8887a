//! The roles into which the server's work is divided.

use std::fmt;

/// A set of tasks that runs on one executor. Roles are separate so that they do not wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Prepares and orders writes, holds the tree, and expires sessions. Never waits for a disk or a client.
    Replica,
    /// Owns the sockets to other members. Never waits for the replica.
    Link,
    /// Appends to the log, syncs it, and manages and purges its files. Waits only for the disk.
    Log,
    /// Owns the client sockets, and handles frames, reads, watches and replies. Never waits for a disk.
    Serve,
}

impl Role {
    /// All roles, in the order in which plans list them.
    pub const ALL: [Role; 4] = [Role::Replica, Role::Link, Role::Log, Role::Serve];

    /// Returns the name used in layouts.
    pub fn name(self) -> &'static str {
        match self {
            Role::Replica => "replica",
            Role::Link => "link",
            Role::Log => "log",
            Role::Serve => "serve",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

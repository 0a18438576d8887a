//! Which kind of password this server gives to new sessions.
//!
//! Invariant: no session depends on this value once it has been created, so a frontend may see a change late. The
//! replica stores the first decision before it lets the frontends serve.

use std::sync::atomic::{AtomicU8, Ordering};

use tree::password::PasswordKind;
use tree::tree::Tree;

const UNDECIDED: u8 = 0;
const COMPUTED: u8 = 1;
const SECRET: u8 = 2;

/// The setting `ringkeeper.sessionPasswords`, and what the ensemble has decided.
#[derive(Debug)]
pub struct PasswordPolicy {
    configured: PasswordKind,
    decided: AtomicU8,
}

impl PasswordPolicy {
    /// Creates the policy of a server that has no decision yet.
    pub fn new(configured: PasswordKind) -> PasswordPolicy {
        PasswordPolicy {
            configured,
            decided: AtomicU8::new(UNDECIDED),
        }
    }

    /// Returns the kind that this server's settings ask for.
    pub fn configured(&self) -> PasswordKind {
        self.configured
    }

    /// Stores the decision of a leader or a standalone server.
    pub fn decide(&self, kind: PasswordKind) {
        let decided = match kind {
            PasswordKind::Computed => COMPUTED,
            PasswordKind::Secret => SECRET,
        };
        self.decided.store(decided, Ordering::Relaxed);
    }

    /// Returns whether a decision has been made since the start.
    pub fn is_decided(&self) -> bool {
        matches!(self.decided.load(Ordering::Relaxed), COMPUTED | SECRET)
    }

    /// Returns the kind for a new session. Without a decision, an ensemble continues with the kind that its `tree`
    /// has last recorded. A new tree has recorded none, and a member that is yet to start may run ZooKeeper.
    pub fn kind(&self, tree: &Tree) -> PasswordKind {
        if self.configured == PasswordKind::Computed {
            return PasswordKind::Computed;
        }
        match self.decided.load(Ordering::Relaxed) {
            COMPUTED => PasswordKind::Computed,
            SECRET => PasswordKind::Secret,
            _ => tree.newest_password_kind(),
        }
    }
}

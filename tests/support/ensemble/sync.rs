//! Determines from a Java member's log how a learner synchronised after it started.
//!
//! The learner's own log is used if it is a Java member, and otherwise its leader's log. If neither is a Java member,
//! the method is unknown.
//!
//! Only the first synchronisation is examined. ZooKeeper 3.8.0 sometimes drops its leader immediately, and then has
//! less to catch up on.

use super::Ensemble;

/// How a leader brings a learner up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sync {
    /// The leader sends the missing transactions.
    Diff,
    /// The learner truncates transactions that the leader does not have.
    Trunc,
    /// The leader sends a full snapshot.
    Snap,
}

/// The messages that Java's `Learner` and `LearnerHandler` log for each method.
const LINES: [(&str, Sync); 6] = [
    ("Getting a diff from the leader", Sync::Diff),
    ("Truncating log to get in sync with the leader", Sync::Trunc),
    ("Getting a snapshot from leader", Sync::Snap),
    ("Sending DIFF zxid", Sync::Diff),
    ("Sending TRUNC ", Sync::Trunc),
    ("Sending snapshot last zxid", Sync::Snap),
];

impl Ensemble {
    /// Returns how a learner first synchronised after its last start, if it or its leader is a Java member. If only the
    /// leader is, no other learner may have synchronised in the meantime.
    pub fn first_sync(&self, learner: usize) -> Option<Sync> {
        let is_java = |index: &usize| self.member(*index).kind().is_java();
        let java_member = if is_java(&learner) {
            learner
        } else {
            self.leader().filter(is_java)?
        };

        let log = self.member(java_member).log();
        let since_start = log.get(self.logs_at_start[learner][java_member]..)?;
        since_start.lines().find_map(logged_sync)
    }

    /// Checks that a learner first synchronised by one of the `expected` methods. Passes if the method is unknown.
    ///
    /// # Panics
    /// If it used another method.
    pub fn check_first_sync(&self, learner: usize, expected: &[Sync]) {
        let Some(found) = self.first_sync(learner) else {
            println!("  member {learner} caught up: method unknown");
            return;
        };
        println!("  member {learner} caught up: {found:?}");
        assert!(
            expected.contains(&found),
            "synchronised by {found:?}, expected one of {expected:?}\n{}",
            self.logs()
        );
    }
}

/// Returns the method that a log line reports, if any.
fn logged_sync(line: &str) -> Option<Sync> {
    let (_, sync) = LINES.iter().find(|(text, _)| line.contains(text))?;
    Some(*sync)
}

//! Detects digest mismatches that Java members report between their own tree and the digest in each transaction.
//!
//! The log shows where a run of mismatches began. The `mntr` counter shows whether it continues.
//!
//! A Java member legitimately reports mismatches while it builds its tree from a fuzzy snapshot: its own at startup, or
//! the leader's until NEWLEADER. The tree is then in a state that never existed on any member. Such runs are accepted
//! if they end.

use super::Ensemble;
use crate::four_letter;

/// The log message that starts a run of mismatches. Repetitions have no `Value:`, or have `Last value:`.
const MISMATCH_START: &str = "Digests are not matching. Value is Zxid. Value:";
/// The thread that loads the data from disk at startup.
const LOADER: &str = "[main]";
/// Log messages after which a learner's tree may be ahead of the transactions it receives, because it is reloaded from
/// the leader or from disk.
const REBUILD_START: [&str; 2] = ["Getting a snapshot from leader", "Truncating log to get in sync with the leader"];
/// The log message after which the tree must match again.
const REBUILD_END: &str = "Learner received NEWLEADER message";
/// The log message that marks a new term.
const ELECTED: &str = "LEADER ELECTION TOOK";
/// The name of the counter in `mntr`.
const COUNTER: &str = "zk_digest_mismatches_count";

impl Ensemble {
    /// Returns the lines of a Java member's log, since its first start, that report an unexpected digest mismatch.
    pub fn digest_mismatches(&self, index: usize) -> Vec<String> {
        mismatches(&self.member(index).log())
    }

    /// Returns the number of mismatches that each Java member has counted since it started, and 0 for other members.
    /// Retries while a member is not serving.
    ///
    /// # Panics
    /// If a running Java member does not report the counter in time.
    pub fn digest_mismatch_counts(&self) -> Vec<u64> {
        let count = |index: usize| {
            if !self.member(index).kind().is_java() || !self.is_running(index) {
                return 0;
            }
            self.wait_for("count of mismatches", |ensemble| {
                let answer = four_letter::ask(ensemble.address(index), "mntr").ok()?;
                let value = answer.lines().find_map(|line| line.strip_prefix(COUNTER))?;
                Some(value.trim().parse().expect("a number"))
            })
        };
        (0..self.size()).map(count).collect()
    }

    /// Checks that no Java member has logged an unexpected digest mismatch.
    ///
    /// # Panics
    /// If one has.
    pub fn check_digests(&self) {
        for index in 0..self.size() {
            let found = self.digest_mismatches(index);
            assert!(found.is_empty(), "member {index} ({}): {}", self.member(index).kind(), found.join("\n"));
        }
    }
}

fn mismatches(log: &str) -> Vec<String> {
    let mut is_loading = false;
    let mut found = Vec::new();
    for line in log.lines() {
        if REBUILD_START.iter().any(|text| line.contains(text)) {
            is_loading = true;
        } else if line.contains(REBUILD_END) || line.contains(ELECTED) {
            is_loading = false;
        } else if line.contains(MISMATCH_START) && !is_loading && !line.contains(LOADER) {
            found.push(line.to_owned());
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mismatch_is_legal_only_while_the_tree_is_built() {
        let begins = |zxid: u32| format!("WARN DataTree - Message:{MISMATCH_START}{zxid}\n");
        let log = format!(
            "[main] {}{}INFO Learner - {} 0x1\n{}Message: Digests are not matching. Value is Zxid. Last value:2\n\
             INFO Learner - {REBUILD_END}\n{}",
            begins(0),
            begins(1),
            REBUILD_START[0],
            begins(2),
            begins(3)
        );
        let found = mismatches(&log);
        assert_eq!(found, [begins(1).trim_end(), begins(3).trim_end()]);
    }
}

//! Detects digest mismatches that Java members report between their own tree and the digest in each transaction.
//!
//! The log shows where a run of mismatches began. The `mntr` counter shows whether it continues.
//!
//! A Java member legitimately reports mismatches while it builds its tree from a fuzzy snapshot: its own at startup, or
//! the leader's until NEWLEADER. The tree is then in a state that never existed on any member. Such runs are accepted
//! if they end.
//!
//! Runs that begin as the member ends a term are accepted too. The member then applies the rest of its log without
//! waiting for its commit thread, which may still be applying an earlier transaction. A wrong digest in one of those
//! last transactions therefore goes unnoticed. An observer logs no election, so its mismatches are accepted until the
//! next NEWLEADER.

use super::Ensemble;
use crate::four_letter;

/// The log message that starts a run of mismatches. Repetitions have no `Value:`, or have `Last value:`.
const MISMATCH_START: &str = "Digests are not matching. Value is Zxid. Value:";
/// The thread that loads the data from disk at startup.
const LOADER: &str = "[main]";
/// Log messages after which a learner's tree may be ahead of the transactions it receives, because it is reloaded from
/// the leader or from disk.
const REBUILD_START: [&str; 2] = [
    "Getting a snapshot from leader",
    "Truncating log to get in sync with the leader",
];
/// The log message after which the tree must match again.
const REBUILD_END: &str = "Learner received NEWLEADER message";
/// The log message with which a member tells its commit thread to stop, and that thread's last message.
const COMMITS_STOPPING: &str = "CommitProcessor - Shutting down";
const COMMITS_STOPPED: &str = "CommitProcessor exited loop";
/// The commit thread's first message. It proves that the log includes that thread's logger.
const COMMITS_STARTED: &str = "CommitProcessor - Configuring";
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
        (0..self.size())
            .map(|index| self.digest_mismatch_count(index))
            .collect()
    }

    fn digest_mismatch_count(&self, index: usize) -> u64 {
        if !self.member(index).kind().is_java() || !self.is_running(index) {
            return 0;
        }
        self.wait_for("count of mismatches", |ensemble| {
            let answer = four_letter::ask(ensemble.address(index), "mntr").ok()?;
            let value = answer.lines().find_map(|line| line.strip_prefix(COUNTER))?;
            Some(value.trim().parse().expect("a number"))
        })
    }

    /// Checks that no Java member has logged an unexpected digest mismatch, and that the expected ones have ended. All
    /// members must be serving.
    ///
    /// # Panics
    /// If one has logged such a mismatch, or counts another one.
    pub fn check_digests(&self) {
        for index in 0..self.size() {
            let member = self.member(index);
            let found = self.digest_mismatches(index);
            assert!(
                found.is_empty(),
                "member {index} ({}): {}\n{}",
                member.kind(),
                found.join("\n"),
                member.log()
            );
            if member.kind().is_java() {
                self.check_mismatches_have_ended(index);
            }
        }
    }

    /// Checks that a Java member counts no further mismatch, if it has ever logged one.
    fn check_mismatches_have_ended(&self, index: usize) {
        let member = self.member(index);
        let log = member.log();
        assert!(log.contains(COMMITS_STARTED), "the end of a term is not logged\n{log}");
        if !log.contains(MISMATCH_START) {
            return;
        }

        let before = self.digest_mismatch_counts();
        // The dump opens and closes a session, and both transactions have a digest, unless the session is local.
        self.dump(index);
        let after = self.digest_mismatch_counts();
        assert_eq!(after, before, "the digest mismatches continue\n{}", member.log());
    }
}

/// Returns the lines that start a run of mismatches while the member neither loads its tree nor ends a term.
fn mismatches(log: &str) -> Vec<String> {
    // Set from the start of a rebuild, or from the end of a term, until the next election or NEWLEADER.
    let mut is_loading = false;
    // Set while the commit thread of a term that has ended may still apply a transaction.
    let mut is_stopping = false;
    let mut found = Vec::new();
    for line in log.lines() {
        if REBUILD_START.iter().any(|text| line.contains(text)) {
            is_loading = true;
        } else if line.contains(REBUILD_END) || line.contains(ELECTED) {
            is_loading = false;
        } else if line.contains(COMMITS_STOPPING) {
            is_loading = true;
            is_stopping = true;
        } else if line.contains(COMMITS_STOPPED) || line.contains(LOADER) {
            is_stopping = false;
        } else if line.contains(MISMATCH_START) && !is_loading && !is_stopping {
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
        let mismatch = |zxid: u32| format!("WARN DataTree - Message:{MISMATCH_START}{zxid}");
        let lines = [
            format!("[main] {}", mismatch(0)),
            mismatch(1),
            format!("INFO Learner - {} 0x1", REBUILD_START[0]),
            mismatch(2),
            "Message: Digests are not matching. Value is Zxid. Last value:2".to_owned(),
            format!("INFO Learner - {REBUILD_END}"),
            mismatch(3),
        ];

        let found = mismatches(&lines.join("\n"));

        assert_eq!(found, [mismatch(1), mismatch(3)]);
    }

    /// On a busy host, a test failed because a follower's commit thread ran late after its leader was killed.
    #[test]
    fn a_mismatch_is_legal_until_both_the_commit_thread_and_the_election_have_ended() {
        for [first, second] in [
            [COMMITS_STOPPED, ELECTED],
            [ELECTED, COMMITS_STOPPED],
            [LOADER, ELECTED],
        ] {
            let before_both = format!("{MISMATCH_START}1");
            let between = format!("{MISMATCH_START}2");
            let after_both = format!("{MISMATCH_START}3");
            let log = [COMMITS_STOPPING, &before_both, first, &between, second, &after_both].join("\n");

            assert_eq!(mismatches(&log), [after_both]);
        }
    }
}

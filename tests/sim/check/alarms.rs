//! Checks that no member logs a mistake of another member, and that it logs damage or a failure of its disk only after
//! such a fault. It reports lost writes only in a run that can lose some.
//!
//! The ensemble recovers from many of its own mistakes so quickly that no other check would notice them.

use super::Facts;
use super::volumes::Volumes;
use crate::faults::{Crash, Fault};
use crate::network::{NodeId, contains};
use crate::schedule::Micros;

/// Substrings of the errors with which a member reports a mistake of another member. All members run the same code, so
/// such an error always reveals a bug.
const MISTAKES: [&str; 6] = [
    "protocol violation, the peer sent",
    "disconnecting a member that sent",
    "the leader's proposals have a gap",
    "a transaction that it did not propose",
    "the leader's member list is invalid",
    "cannot decode the leader's snapshot",
];
/// A part of the error with which the scrubber reports a damaged file.
pub const SCRUBBER_FINDING: &str = "the scrubber found";
/// Parts of the errors that report damaged or removed files.
const DAMAGE: [&str; 6] = [
    SCRUBBER_FINDING,
    "falling back to the previous snapshot",
    "was removed or replaced",
    "was overwritten",
    "was added by another program",
    "cannot be copied back",
];
/// A part of the error that reports a failed snapshot.
pub const FAILED_SNAPSHOT: &str = "cannot write a snapshot";
/// A part of the error with which a leader reports the full volumes of other members.
const FULL_QUORUM: &str = "the members with disk space are no quorum";
/// Parts of the errors that report a failed operation of the disk.
const DISK_FAILURES: [&str; 3] = ["cannot write", "cannot save", "writes are rejected"];

/// A part of the error with which a member keeps a state aside, and which goes with an alert.
const LOST_WRITES: &str = "the ensemble has lost committed writes";

/// Checks an error that `node` has logged.
///
/// # Errors
/// If the error reports a mistake of another member, or a disk problem that neither a fault nor a full volume
/// explains.
pub fn check(node: NodeId, text: &str, volumes: &Volumes, facts: Facts<'_>) -> Result<(), String> {
    let Facts { now, rules, .. } = facts;
    let mentions = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
    let broken_disks = rules.plan.broken_disks(Micros::MAX);
    let may_fail = |server| volumes.is_full(now, server, rules) || contains(broken_disks, server);
    let may_disk_fail = if text.contains(FULL_QUORUM) {
        (0..rules.servers).any(may_fail)
    } else {
        may_fail(node)
    };
    let is_unexplained_damage = mentions(&DAMAGE) && !rules.damages_files_of(node);
    let is_unexplained_failure = mentions(&DISK_FAILURES) && !may_disk_fail;
    let lacks_cause = is_unexplained_damage || is_unexplained_failure;

    let is_wipe = |fault: &Fault| matches!(fault, Fault::Crash { how: Crash::Wiped, .. });
    let is_false_alert = text.contains(LOST_WRITES) && !rules.commits_unsynced && !rules.plan.has(is_wipe);

    if mentions(&MISTAKES) || is_false_alert || (lacks_cause && !rules.is_scripted) {
        return Err(format!("alarms: n{node} logs {text}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::ensemble::log_capture::HEALED;

    fn read_sources(dir: &Path, sources: &mut String) {
        for entry in dir.read_dir().unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                read_sources(&path, sources);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                sources.push_str(&std::fs::read_to_string(path).unwrap());
            }
        }
    }

    /// The checks match log messages by their text. Without this test, rewording a message in the product would
    /// silently disable its check.
    #[test]
    fn the_product_has_every_message() {
        let mut sources = String::new();
        read_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../src"), &mut sources);
        for part in MISTAKES.iter().chain(&DAMAGE).chain(&DISK_FAILURES).chain(&[
            HEALED,
            FAILED_SNAPSHOT,
            FULL_QUORUM,
            LOST_WRITES,
        ]) {
            assert!(sources.contains(part), "{part}");
        }
    }
}

//! Assertions about the output and the exit status of a command. Each prints the whole output when it fails.

use support::command::Finished;

use super::exit_code;

/// Checks that `part` occurs in `text`.
#[track_caller]
pub(crate) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is missing in:\n{text}");
}

/// Checks that `part` does not occur in `text`.
#[track_caller]
pub(crate) fn assert_lacks(text: &str, part: &str) {
    assert!(!text.contains(part), "{part:?} is unexpected in:\n{text}");
}

/// Checks that a command did not succeed, and wrote `reason` to stderr.
#[track_caller]
pub(crate) fn assert_failed(finished: &Finished, reason: &str) {
    assert!(!finished.status.success(), "expected {reason:?}: {finished:?}");
    assert!(finished.stderr.contains(reason), "expected {reason:?}: {finished:?}");
}

/// Checks that a command exited with `code`, and wrote `reason` to stderr.
#[track_caller]
pub(crate) fn assert_exit(finished: &Finished, code: i32, reason: &str) {
    assert_eq!(finished.status.code(), Some(code), "expected {reason:?}: {finished:?}");
    assert!(finished.stderr.contains(reason), "expected {reason:?}: {finished:?}");
}

/// Checks that a command exited with [`exit_code::FAILURE`], and wrote `reason` to stderr.
#[track_caller]
pub(crate) fn assert_refused(finished: &Finished, reason: &str) {
    assert_exit(finished, exit_code::FAILURE, reason);
}

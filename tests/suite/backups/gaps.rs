//! A run of `backup` that cannot continue where the previous one ended.

use std::net::SocketAddr;
use std::path::Path;

use support::command::Finished;

use super::backup::backup;
use crate::command_line::assertions::assert_refused;

/// Runs `backup`, which must report a gap by its exit code.
#[track_caller]
pub(crate) fn backup_with_gap(admin: SocketAddr, dir: &Path) -> Finished {
    let finished = backup(admin, dir);
    assert_gap(&finished);
    finished
}

/// Checks that a run of `backup` has reported a gap by its exit code.
#[track_caller]
pub(crate) fn assert_gap(finished: &Finished) {
    assert_refused(finished, "a new timeline begins");
}

//! Keeps a member that has run standalone from rejoining its ensemble with the writes of that run.
//!
//! A standalone server continues the zxids of its log. Its writes therefore have the same zxids as the ensemble's, and
//! more of them would win an election.
//!
//! A standalone start leaves the epochs as they are, and records in the identity that no member owns the data. The first
//! one also stores the end of the log in the file `left-ensemble`. A log that still ends there has no such writes.
//!
//! Invariant: a log that may have such writes is never used in an election. Its files are kept when a leader's state
//! replaces them, because those writes exist nowhere else.

use ids::Zxid;
use probe::Probe;
use process::error::{RunError, directory_error};
use storage::Disk;

use super::data_paths::{DataPaths, KeptFor};
use super::dir_check;
use super::identity::Identity;

/// Records that the log ends at `last`, if this standalone start is the first after a run as a member. Call this before
/// the identity is updated.
pub(crate) async fn record_start(disk: &impl Disk, paths: &DataPaths, known: &Identity, last: Zxid) {
    let leaves_ensemble = disk.exists(&paths.register()) && !has_left(paths, known);
    if !leaves_ensemble {
        return;
    }
    // A member must not vote with a log that has lost its end either, even if an earlier run began there.
    let is_log_complete = last >= known.reached_as_member(paths.generation) && !known.awaits_healing(paths.generation);
    let text = if is_log_complete { as_text(last) } else { String::new() };

    // A server must also start on a full disk. Without the file, the member fetches the state when it returns.
    let path = paths.left_ensemble();
    if let Err(error) = disk.write_text(&path, &text).await {
        tracing::debug!(path = %path.display(), "cannot record the end of the log: {error}");
    }
}

/// Returns whether the log may have writes from a standalone run.
pub(crate) async fn has_own_writes(disk: &impl Disk, paths: &DataPaths, known: Option<&Identity>) -> bool {
    known.is_some_and(|known| has_left(paths, known)) && !is_log_unchanged(disk, paths).await
}

/// Describes the data of a member that has run standalone.
pub(crate) fn describe(paths: &DataPaths) -> String {
    let [kept, _] = paths.kept_files(KeptFor::StandaloneRun);
    format!(
        "it has run standalone, and its writes from that time are not the ensemble's. Its files will be kept in {}",
        kept.display()
    )
}

/// Durably marks the current generation, so that its files are moved aside instead of removed when it is replaced.
///
/// # Errors
/// If a directory cannot be created.
pub(crate) async fn keep_files(disk: &impl Disk, paths: &DataPaths) -> Result<(), RunError> {
    Probe::MemberReturnsFromStandalone.reach();
    for dir in paths.kept_files(KeptFor::StandaloneRun) {
        let created = disk.create_dir(&dir).await;
        created.map_err(|error| directory_error(format!("create {}", dir.display()), error))?;
    }
    Ok(())
}

/// Returns whether the last server to use the current generation was standalone. After a member has adopted a leader's
/// state, the identity names the previous generation until it is next saved.
fn has_left(paths: &DataPaths, known: &Identity) -> bool {
    known.member.is_none() && known.log.is_none_or(|log| log.generation == paths.generation)
}

/// Returns whether the log is known to end where it did at the first standalone start.
async fn is_log_unchanged(disk: &impl Disk, paths: &DataPaths) -> bool {
    let Ok(recorded) = disk.read_text(&paths.left_ensemble()) else {
        return false;
    };
    let last = dir_check::log_end(disk, paths).await;
    last.is_some_and(|last| recorded == as_text(last).as_bytes())
}

/// Returns the contents of `left-ensemble`. The line break shows that the file was written completely.
fn as_text(last: Zxid) -> String {
    format!("{last}\n")
}

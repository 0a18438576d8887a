//! Decides whether a member that cannot load its state fetches it from the ensemble, instead of exiting.

use config::Config;
use process::error::RunError;
use rustix::io::Errno;
use storage::{Disk, OpenError, SnapshotError};

use super::continuity::MixedFiles;
use super::data_paths::{DataPaths, KeptFor};
use super::dir_check::ShortLog;
use super::epochs;
use crate::member_list;
use crate::member_store::peek_members;

/// Describes the damaged or missing files that `error` reports, without the error's advice on repairing them. Returns
/// `None` for errors that need an operator, such as wrong permissions or a newer format.
pub(crate) fn describe(error: &RunError) -> Option<String> {
    let RunError::Recovery(cause) = error else { return None };
    if let Some(error) = cause.downcast_ref() {
        return describe_log(error);
    }
    if let Some(mixed) = cause.downcast_ref::<MixedFiles>() {
        return Some(mixed.summary());
    }
    describe_snapshots(cause.downcast_ref()?)
}

/// Describes a log in `paths` that has lost its end.
pub(crate) fn describe_short_log(paths: &DataPaths, ShortLog { last, recorded }: ShortLog) -> String {
    let dir = paths.log();
    format!(
        "the log in {} ends at zxid {last}, but had reached {recorded}",
        dir.display()
    )
}

/// Describes the data of a member that has been repaired.
pub(crate) const REPAIRED: &str = "it has been repaired, and may lack writes that it has acknowledged";

/// Describes the data of a member that has run standalone.
pub(crate) fn describe_standalone_run(paths: &DataPaths) -> String {
    let [kept, _] = paths.kept_files(KeptFor::StandaloneRun);
    format!(
        "it has run standalone, and its writes from that time are not the ensemble's. Its files will be kept in {}",
        kept.display()
    )
}

fn describe_log(error: &OpenError) -> Option<String> {
    Some(match error {
        OpenError::Corrupt { path, offset, reason } => format!("{} at byte {offset}: {reason}", path.display()),
        OpenError::Missing { path } => format!("{} is missing", path.display()),
        OpenError::Gap { dir, .. } => format!("the log in {} begins after the newest readable snapshot", dir.display()),
        _ => return None,
    })
}

fn describe_snapshots(error: &SnapshotError) -> Option<String> {
    match error {
        SnapshotError::NoneReadable { causes, .. } => {
            let texts: Option<Vec<String>> = causes.iter().map(describe_snapshots).collect();
            Some(texts?.join("; "))
        }
        SnapshotError::Io { source, .. } if Errno::from_io_error(source) == Some(Errno::IO) => Some(error.to_string()),
        SnapshotError::Damaged { .. } | SnapshotError::Refused { .. } => Some(error.to_string()),
        _ => None,
    }
}

/// Returns whether this is a member without which nothing can be committed, and that needs no other for that.
pub(crate) fn is_quorum_alone(disk: &impl Disk, config: &Config, paths: &DataPaths) -> bool {
    config.membership.as_ref().is_some_and(|membership| {
        let members = member_list::in_effect(disk, config, membership, peek_members(disk, paths));
        members.verifier().is_quorum(|sid| sid == membership.my_id)
    })
}

/// Returns whether other members have this server's data, and can elect a leader without it.
pub(crate) fn can_heal(disk: &impl Disk, config: &Config, paths: &DataPaths) -> bool {
    let Some(membership) = &config.membership else {
        return false;
    };
    let members = member_list::in_effect(disk, config, membership, peek_members(disk, paths));
    // Data that comes from a standalone server or a restore exists nowhere else until a leader has sent it to others.
    let is_replicated = epochs::peek(disk, paths).is_some_and(|epochs| {
        let has_had_leader = epochs.current.to_u32() > 0;
        let awaits_first_leader_after_restore = epochs.seed().is_some();
        has_had_leader && !awaits_first_leader_after_restore
    });
    is_replicated && members.verifier().is_quorum(|sid| sid != membership.my_id)
}

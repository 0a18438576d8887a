//! Lets a file copy of a running standalone server start, although its log is older than its identity.

use ids::Zxid;
use process::error::RunError;
use storage::Disk;

use super::data_paths::DataPaths;
use super::dir_check;
use super::identity::{Identity, IdentityFile};
use super::stamp::is_copied;

/// Clears the recorded end of a standalone server's log, if the directory is a copy whose log does not reach it. A
/// running server updates that record, so a copy that has read the log first can have a newer one.
///
/// # Errors
/// If the identity cannot be written.
pub(crate) async fn accept<D: Disk>(
    disk: &D,
    paths: &DataPaths,
    identity_file: &mut IdentityFile<D>,
) -> Result<(), RunError> {
    let known = identity_file.identity.clone().unwrap_or_default();
    let recorded = known.reached_as_standalone();
    // Without a log, the record names a snapshot, which every copy must have.
    if known.log.is_none() || recorded == Zxid::ZERO || !is_copied(disk, paths) {
        return Ok(());
    }
    match dir_check::log_end(disk, paths).await {
        Some(last) if last >= recorded => return Ok(()),
        Some(last) => tracing::warn!("the copy's log ends at zxid {last}, but the original had reached {recorded}"),
        // The newest segment may not have been copied. Opening the log reports any other reason.
        None => tracing::warn!("the copy's log is incomplete, but the original had reached {recorded}"),
    }

    let identity = Identity {
        reached: Zxid::ZERO,
        ..known
    };
    identity_file.save(disk, identity).await
}

//! Handles the `initialize` file, with which an operator allows a member without data to vote. As in ZooKeeper, the
//! file is consumed by one start.
//!
//! Invariant: the permission is saved before the file is removed, so a crash in between only repeats the step.

use std::io;

use config::Config;
use data_dir::member_store::MemberStore;
use output::cause::with_cause;
use process::error::RunError;
use storage::Disk;
use zab::origin::DataOrigin;
use zab::standing::Standing;

/// The file's name. Both directories are checked: ZooKeeper looks in dataLogDir, but its script and documentation use
/// dataDir.
const MARKER: &str = "initialize";

/// Removes the `initialize` file. If this is a member without data, first saves the permission with the epochs.
/// Returns the standing that follows from that.
///
/// # Errors
/// The epochs cannot be saved.
pub(crate) async fn take_marker<D: Disk>(
    disk: &D,
    config: &Config,
    store: &MemberStore<D>,
    mut standing: Standing,
) -> Result<Standing, RunError> {
    let mut markers = vec![
        config.local.data_log_dir.join(MARKER),
        config.local.data_dir.join(MARKER),
    ];
    markers.dedup();
    markers.retain(|marker| disk.exists(marker));
    if markers.is_empty() {
        return Ok(standing);
    }

    let mut epochs = store.epochs();
    let is_founder = config.membership.is_some() && epochs.are_blank();
    if is_founder {
        epochs.origin = DataOrigin::Founder;
        let saved = store.save_epochs(epochs).await;
        saved.map_err(|error| RunError::Fatal(with_cause(&error)))?;
        standing = Standing::Founder;
        tracing::info!("found the initialize file: this member votes although it has no data");
    }

    for marker in markers {
        if let Err(error) = disk.remove(&marker).await
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(
                path = %marker.display(),
                "cannot remove the initialize file, so it will apply to the next start too: {error}"
            );
        }
    }
    Ok(standing)
}

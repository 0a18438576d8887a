//! The file `initialize`: an operator's word that a member without data may begin so. As in ZooKeeper it counts for one start.
//!
//! Invariant  the word is on disk before the file is gone: a crash in between repeats it.

use std::path::PathBuf;
use std::{fs, io};

use config::Config;
use output::cause::with_cause;
use storage::OsDisk;
use zab::origin::Origin;
use zab::outbox::Epochs;

use crate::error::RunError;
use crate::log::member_store::Keeper;

/// The file's name. ZooKeeper looks in dataLogDir, its script and documentation say dataDir.
const MARKER: &str = "initialize";

/// Takes the marker away, and the word down if it means something here.
///
/// # Errors
/// The word cannot be written down.
pub async fn take_marker(config: &Config, keeper: &Keeper<OsDisk>, epochs: Epochs) -> Result<Epochs, RunError> {
    let mut markers: Vec<PathBuf> =
        [&config.local.data_log_dir, &config.local.data_dir].map(|dir| dir.join(MARKER)).into();
    markers.dedup();
    markers.retain(|marker| marker.exists());
    if markers.is_empty() {
        return Ok(epochs);
    }
    let is_founder = config.membership.is_some() && epochs.are_blank();
    let epochs = if is_founder { Epochs { origin: Origin::Founder, ..epochs } } else { epochs };
    if is_founder {
        keeper.save(epochs, false).await.map_err(|error| RunError::Recovery(with_cause(&error).into()))?;
        tracing::info!("the file initialize says that this member may begin without data: it votes");
    }
    for marker in markers {
        match fs::remove_file(&marker) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(path = %marker.display(), "the file could not be removed, and will count again: {error}");
            }
            _ => {}
        }
    }
    Ok(epochs)
}

//! Keeps the small text files that a start needs in memory, and writes them again if another program removes them.
//!
//! They are `myid` and the records of the member list. None is written through a descriptor that stays open, so a loss
//! does not endanger acknowledged writes, and syncing continues.
//!
//! Invariant: only a missing file is written. Operators and the server itself replace these files on purpose. A
//! changed `myid` is set aside only after needed files were restored.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use output::cause::with_cause;
use storage::Disk;
use storage::held::{COPY_NAME, RestoreError, is_missing, set_aside};

use super::base_dirs::BaseDirs;
use crate::recovery::data_paths::DataPaths;

/// For this long after needed files were restored, a changed `myid` counts as part of the same copy.
const COPY_TIME_MAX: Duration = Duration::from_secs(600);

/// The last contents of each file.
#[derive(Default)]
pub(super) struct KeptTexts {
    texts: RefCell<BTreeMap<PathBuf, String>>,
    /// Whether a failure has been logged since the last success.
    has_failed: Cell<bool>,
    /// When needed files were last restored.
    restored_at: Cell<Option<Instant>>,
}

/// What has written a missing file again.
#[derive(Debug, PartialEq, Eq)]
enum Restored {
    ByUs,
    ByAnotherWriter,
}

impl KeptTexts {
    /// Reads the files that exist.
    pub(super) async fn refresh(&self, disk: &impl Disk, paths: &DataPaths) {
        for path in paths.my_id().into_iter().chain(paths.member_list_records()) {
            // An empty file is being overwritten.
            if let Ok(bytes) = disk.read_text_async(&path).await
                && let Ok(text) = String::from_utf8(bytes)
                && !text.is_empty()
            {
                let mut texts = self.texts.borrow_mut();
                // The id of a running server cannot change.
                let is_id = Some(&path) == paths.my_id().as_ref();
                if !is_id || texts.get(&path).is_none_or(|kept| is_same_id(kept, &text)) {
                    texts.insert(path, text);
                }
            }
        }
    }

    /// Returns the paths of the files.
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        self.texts.borrow().keys().cloned().collect()
    }

    /// Records that needed files have been restored. Whatever has changed them may still be copying.
    pub(super) fn on_files_restored(&self) {
        self.restored_at.set(Some(runtime::now()));
    }

    /// Sets `myid` aside if it has changed together with needed files, so that the kept one is written again. A copy of
    /// another member's directory brings that member's id, with which the next start would fail.
    pub(super) async fn set_aside_other_id(&self, disk: &impl Disk, paths: &DataPaths) {
        let may_be_copied = self
            .restored_at
            .get()
            .is_some_and(|at| runtime::since(at) < COPY_TIME_MAX);
        let Some(path) = paths.my_id().filter(|_| may_be_copied) else {
            return;
        };
        let Some(kept) = self.texts.borrow().get(&path).cloned() else {
            return;
        };
        let Ok(found) = disk.read_text_async(&path).await else {
            return;
        };
        let found = String::from_utf8_lossy(&found);
        if found.is_empty() || is_same_id(&found, &kept) {
            return;
        }
        let id = kept.trim();
        tracing::error!(
            "{} does not have this member's id {id}, which a restart needs: setting it aside",
            path.display()
        );
        if let Err(error) = set_aside(disk, &path).await {
            tracing::warn!("{}; check its contents before the next start", with_cause(&error));
        }
    }

    /// Writes the files that are missing. The next call retries after a failure.
    pub(super) async fn restore_missing(&self, disk: &impl Disk, bases: &BaseDirs) {
        let texts = self.texts.borrow().clone();
        for (path, text) in texts {
            if !is_absent(disk, &path).await {
                continue;
            }

            let result = restore(disk, bases, &path, &text).await;
            let had_failed = self.has_failed.replace(result.is_err());
            match result {
                Ok(Restored::ByUs) => tracing::error!(
                    "{} was removed, but a restart needs it: wrote it again. Look for a cleanup job, and disable it",
                    path.display()
                ),
                Err(error) if !had_failed => {
                    tracing::error!(
                        "{}, which was removed and a restart needs; retrying",
                        with_cause(&error)
                    );
                }
                Ok(Restored::ByAnotherWriter) | Err(_) => {}
            }
        }
    }
}

fn is_same_id(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|text| text.trim().parse::<i64>().ok());
    one == other
}

/// Returns whether nothing has the name `path`, not even a symbolic link whose target is missing.
async fn is_absent(disk: &impl Disk, path: &Path) -> bool {
    let found = disk.metadata_async(path).await;
    if !found.is_err_and(|error| is_missing(&error)) {
        return false;
    }
    let dir = path.parent().expect("a file is in a directory");
    match disk.names_async(dir).await {
        Ok(names) => !names.iter().any(|name| path.ends_with(name)),
        Err(error) => is_missing(&error),
    }
}

async fn restore(disk: &impl Disk, bases: &BaseDirs, path: &Path, text: &str) -> Result<Restored, RestoreError> {
    bases.check_volumes(disk).await?;
    let written = write_atomically(disk, path, text).await;
    written.map_err(RestoreError::io("write", path))
}

async fn write_atomically(disk: &impl Disk, path: &Path, text: &str) -> io::Result<Restored> {
    let temporary = path.with_file_name(COPY_NAME);
    disk.write_text(&temporary, text).await?;
    // The write can take long, and a replacement may have arrived meanwhile.
    if !is_absent(disk, path).await {
        disk.remove(&temporary).await?;
        return Ok(Restored::ByAnotherWriter);
    }
    disk.rename(&temporary, path).await?;
    disk.sync_dir(path.parent().expect("a file is in a directory")).await?;
    Ok(Restored::ByUs)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use runtime::Executor;
    use storage::OsDisk;

    use super::*;

    /// Regression: a `myid` that linked into a volume with settings became a regular file while its target was away.
    #[test]
    fn only_a_name_that_is_unused_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let removed = dir.path().join("removed");
        let link = dir.path().join("link");
        symlink(dir.path().join("away"), &link).unwrap();
        let kept = KeptTexts::default();
        for path in [&removed, &link] {
            kept.texts.borrow_mut().insert(path.clone(), "1".to_owned());
        }

        let executor = Executor::new(None).unwrap();
        executor.run(kept.restore_missing(&OsDisk::new(), &BaseDirs::default()));

        assert_eq!(fs::read(&removed).unwrap(), b"1");
        assert!(link.is_symlink());
    }

    #[test]
    fn a_replacement_that_arrives_during_the_write_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("myid");
        fs::write(&path, "2").unwrap();

        let executor = Executor::new(None).unwrap();
        let restored = executor.run(write_atomically(&OsDisk::new(), &path, "1"));

        assert_eq!(restored.unwrap(), Restored::ByAnotherWriter);
        assert_eq!(fs::read(&path).unwrap(), b"2");
        assert!(!dir.path().join(COPY_NAME).exists());
    }
}

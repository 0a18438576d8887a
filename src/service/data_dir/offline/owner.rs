//! Lets a command that root has started work as the owner of a server's data, so that the server can open the new
//! files.
//!
//! The process switches its user before it touches the data, and keeps root as its saved user id. [`as_caller`] returns
//! to root for the files that the operator has named, such as a backup.
//!
//! Nothing is passed to `chown`, because the owner could redirect that call to any file with a symbolic link.

use std::ffi::CString;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use config::Config;
use nix::unistd::{self, AccessFlags, Gid, Uid, User};
use process::error::RunError;
use tuning::shell::quoted;

use crate::recovery::data_paths::DataPaths;

/// A user and a group that the process can run as.
#[derive(Clone, Copy)]
struct Ids {
    uid: Uid,
    gid: Gid,
}

const ROOT: Ids = Ids {
    uid: Uid::from_raw(0),
    gid: Gid::from_raw(0),
};

/// If the process runs as root, switches all its threads to the owner of the data. If there is no data yet, it switches
/// to the owner of the nearest existing parent directory, and skips any directories inside `dataDir` that belong to
/// root.
///
/// # Errors
/// The process may not change its user, as in a container without capabilities.
pub fn switch(config: &Config) -> Result<(), RunError> {
    let base = DataPaths::new(config).base;
    let Some((dir, metadata)) = owning_directory(&base, &config.local.data_dir) else {
        return Ok(());
    };

    if !Uid::effective().is_root() || metadata.uid() == 0 {
        return Ok(());
    }

    let uid = Uid::from_raw(metadata.uid());
    let failed = |error| {
        let text = format!(
            "cannot switch to user {uid}, who owns {}: {error}; run this as that user",
            dir.display()
        );
        RunError::DataDirectory(text.into())
    };
    become_user(uid, Gid::from_raw(metadata.gid())).map_err(failed)?;

    // The owner may be unable to reach the directory, as with a copy in root's home directory. Stay root in that case.
    if dir.metadata().is_err() {
        tracing::warn!(
            "user {uid} owns {} but cannot reach it, so new files will belong to root",
            dir.display()
        );
        return set_ids(ROOT).map_err(failed);
    }
    tracing::info!("running as user {uid}, who owns {}", dir.display());
    Ok(())
}

/// Returns the existing directory at or above `base` whose owner is taken to own the data.
fn owning_directory<'p>(base: &'p Path, data_dir: &Path) -> Option<(&'p Path, Metadata)> {
    let is_new = !base.exists();
    for dir in base.ancestors() {
        let Ok(metadata) = dir.metadata() else { continue };
        let is_skipped = is_new && metadata.uid() == 0 && is_inside(dir, data_dir);
        if !is_skipped {
            return Some((dir, metadata));
        }
    }
    None
}

/// Runs `work` as root if [`switch`] has changed the user. This affects all threads, so no operation on the data may be
/// in progress.
///
/// # Panics
/// If the kernel refuses a change between the process's own user ids.
pub fn as_caller<T>(work: impl FnOnce() -> T) -> T {
    if !has_switched() {
        return work();
    }
    let owner = Ids {
        uid: Uid::effective(),
        gid: Gid::effective(),
    };
    set_ids(ROOT).expect("root is the saved user");
    let result = work();
    set_ids(owner).expect("root may become any user");
    result
}

/// After [`switch`], returns the fix for each `version-2` directory in which the owner cannot replace its data.
pub fn advice(config: &Config) -> Vec<String> {
    if !has_switched() {
        return Vec::new();
    }
    let DataPaths { base, log_base, .. } = DataPaths::new(config);
    let mut parents: Vec<&Path> = [&base, &log_base].into_iter().filter_map(|dir| dir.parent()).collect();
    parents.dedup();

    let uid = Uid::effective();
    let mut fixes = Vec::new();
    for dir in parents {
        if unistd::access(dir, AccessFlags::W_OK) == Err(nix::Error::EACCES) {
            let command = format!("sudo chown {uid} {}", quoted(dir));
            fixes.push(format!(
                "user {uid} cannot write to {}; to allow it, run: {command}",
                dir.display()
            ));
        }
    }
    fixes
}

/// Returns a warning if the process runs as root in a data directory that another user owns.
pub fn foreign_directory_warning(config: &Config) -> Option<String> {
    if !Uid::effective().is_root() {
        return None;
    }
    directories(config).into_iter().find_map(|(configured, base)| {
        let (dir, uid) = nearest_non_root_owner(&base, configured)?;
        let command = format!("sudo chown -R {uid} {}", quoted(base.parent()?));
        Some(format!(
            "user {uid} owns {}, but new files belong to root; before a server runs as that user, run: {command}",
            dir.display()
        ))
    })
}

/// Returns a warning if there is no data yet, and the process would create it as root.
pub fn new_data_warning(config: &Config) -> Option<String> {
    if !Uid::effective().is_root() {
        return None;
    }

    let mut dirs = Vec::new();
    for (configured, base) in directories(config) {
        if base.exists() {
            continue;
        }
        // Name the configured directory in the recursive `chown` only if this process creates it. An existing one may
        // contain other programs' files, so name only its `version-2` subdirectory.
        let top = if configured.exists() {
            base.parent()?
        } else {
            configured
        };
        dirs.push(quoted(top));
    }

    dirs.dedup();
    if dirs.is_empty() {
        return None;
    }

    let command = format!("sudo chown -R USER {}", dirs.join(" "));
    Some(format!(
        "the new data belongs to root; if the server runs as another user, run: {command}"
    ))
}

/// Returns `dataDir` and `dataLogDir`, each with the server's own directory in it.
fn directories(config: &Config) -> [(&Path, PathBuf); 2] {
    let DataPaths { base, log_base, .. } = DataPaths::new(config);
    [(&config.local.data_dir, base), (&config.local.data_log_dir, log_base)]
}

/// Returns the first directory from `base` up to `top` that exists and does not belong to root, and its owner.
fn nearest_non_root_owner<'p>(base: &'p Path, top: &Path) -> Option<(&'p Path, u32)> {
    for dir in base.ancestors().take_while(|dir| dir.starts_with(top)) {
        if let Ok(metadata) = dir.metadata()
            && metadata.uid() != 0
        {
            return Some((dir, metadata.uid()));
        }
    }
    None
}

fn is_inside(dir: &Path, parent: &Path) -> bool {
    dir != parent && dir.starts_with(parent)
}

/// Switches to `uid` with the groups of its account, or with only `fallback` if it has no account.
fn become_user(uid: Uid, fallback: Gid) -> nix::Result<()> {
    let gid = if let Ok(Some(user)) = User::from_uid(uid)
        && let Ok(name) = CString::new(user.name)
    {
        unistd::initgroups(&name, user.gid)?;
        user.gid
    } else {
        unistd::setgroups(&[])?;
        fallback
    };
    set_ids(Ids { uid, gid })
}

/// Sets the real and effective ids. The checks of the directories use `access`, which looks at the real ones.
fn set_ids(Ids { uid, gid }: Ids) -> nix::Result<()> {
    unistd::seteuid(ROOT.uid)?;
    unistd::setresgid(gid, gid, gid)?;
    unistd::setresuid(uid, uid, ROOT.uid)
}

/// Returns whether [`switch`] has changed the user: the process runs as another user, with root as its saved id.
fn has_switched() -> bool {
    unistd::getresuid().is_ok_and(|ids| ids.saved.is_root() && !ids.effective.is_root())
}

//! Checks that the server can use its data directories, and suggests commands that fix them.
//!
//! Invariant: a suggested command creates or changes only what belongs to the server. It never changes an existing
//! parent, or a shared directory that merely contains the data. No command removes a file that is in the way, since
//! only its owner knows what it is.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::Access;
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::shell::quoted;

/// A directory that the server needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    /// The directory as configured. It may contain other programs' files too.
    pub configured: PathBuf,
    /// The subdirectory that the server creates, and to which all its writes go.
    pub own: PathBuf,
}

/// Why a directory cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirectoryProblem {
    /// The directory does not exist, and may not be created.
    Missing,
    /// The path goes through a dangling symbolic link.
    Dangling {
        /// The link.
        link: PathBuf,
        /// The link's target.
        target: PathBuf,
    },
    /// The path, or one of its parents, is not a directory.
    NotADirectory(PathBuf),
    /// The process may not enter this directory on the path.
    Closed(PathBuf),
    /// The process may not write to this path, which is inside the directory or is the parent in which to create it.
    NotWritable(PathBuf, Errno),
}

impl DirectoryProblem {
    /// Returns a description of the problem, and its fix.
    pub(super) fn explain(&self, directory: &Directory) -> (String, String) {
        let Directory { configured, own } = directory;
        let user = geteuid().as_raw().to_string();
        match self {
            DirectoryProblem::Missing => (
                format!(
                    "{} does not exist, and datadir.autocreate=false prevents creating it",
                    own.display()
                ),
                format!(
                    "mount its disk, or for a new server run: {}",
                    create_command(own, &user)
                ),
            ),
            DirectoryProblem::Dangling { link, target } => (
                format!(
                    "{} is a link to {}, which does not exist",
                    link.display(),
                    target.display()
                ),
                format!(
                    "mount the disk that it points to, or change the link; to inspect it: ls -ld {}",
                    quoted(link)
                ),
            ),
            DirectoryProblem::NotADirectory(at) => (
                directory.describe(at, "is not a directory"),
                format!(
                    "configure another directory; to inspect this path: ls -ld {}",
                    quoted(at)
                ),
            ),
            DirectoryProblem::Closed(at) => (
                format!(
                    "{} is inside {}, which user {user} may not enter",
                    configured.display(),
                    at.display()
                ),
                format!(
                    "configure another directory; to check the permissions: ls -ld {}",
                    quoted(at)
                ),
            ),
            DirectoryProblem::NotWritable(at, Errno::ROFS) => (
                format!("{} is on a file system mounted read-only", at.display()),
                format!(
                    "under systemd, allow the service to write there (ReadWritePaths= in sudo systemctl edit \
                         ringkeeper); otherwise check whether it was mounted read-only or became so after an error: \
                         findmnt --target {} && sudo dmesg | tail",
                    quoted(at)
                ),
            ),
            DirectoryProblem::NotWritable(at, errno) => (
                match *errno {
                    Errno::ACCESS => directory.describe(at, &format!("is not writable for user {user}")),
                    errno => directory.describe(at, &format!("is not writable for user {user}, {errno}")),
                },
                match directory
                    .owner()
                    .filter(|owner| ![0, geteuid().as_raw()].contains(owner))
                {
                    // Do not suggest chown, which would take the data away from a server running as that user.
                    Some(owner) => format!("run this as user {owner}, who owns the data"),
                    None => directory.give_to(&user),
                },
            ),
        }
    }
}

impl Directory {
    /// Returns the command that lets `owner`, a user name or uid, use the directory.
    pub fn give_to(&self, owner: &str) -> String {
        match (self.own.exists(), self.configured.exists()) {
            // `chown -R` does not follow symbolic links.
            (true, _) => format!("sudo chown -R {owner} {}", quoted(&self.own)),
            (false, true) => create_command(&self.own, owner),
            (false, false) => create_command(&self.configured, owner),
        }
    }

    /// Describes a problem with `at`. If `at` is a parent, first explains that the directory cannot be created.
    fn describe(&self, at: &Path, problem: &str) -> String {
        let prefix = match at.starts_with(&self.configured) {
            true => String::new(),
            false => format!("cannot create {}: ", self.configured.display()),
        };
        format!("{prefix}{} {problem}", at.display())
    }

    /// Returns the uid of the directory's owner, if it exists.
    fn owner(&self) -> Option<u32> {
        [&self.own, &self.configured]
            .into_iter()
            .find_map(|path| fs::metadata(path).ok())
            .map(|found| found.uid())
    }

    /// Returns why the directory cannot be used, if there is a reason. For a missing directory, checks the nearest
    /// existing parent.
    pub(super) fn problem(&self, create: bool) -> Option<DirectoryProblem> {
        let mut at = self.own.as_path();
        loop {
            match fs::metadata(at) {
                Ok(found) if found.is_dir() => break,
                Ok(_) => return Some(DirectoryProblem::NotADirectory(at.to_owned())),
                Err(_) => {
                    if let Ok(target) = fs::read_link(at) {
                        return Some(DirectoryProblem::Dangling {
                            link: at.to_owned(),
                            target,
                        });
                    }
                }
            }
            at = match at.parent() {
                Some(parent) if !parent.as_os_str().is_empty() => parent,
                _ => Path::new("."),
            };
        }
        let access = |wanted| rustix::fs::access(at, wanted).err();
        if access(Access::EXEC_OK).is_some() {
            return Some(DirectoryProblem::Closed(at.to_owned()));
        }
        if at != self.own && !create {
            return Some(DirectoryProblem::Missing);
        }
        let refused = access(Access::WRITE_OK).map(|errno| (at.to_owned(), errno));
        let refused = refused.or_else(|| if at == self.own { foreign_file(at, 2) } else { None });
        refused.map(|(at, errno)| DirectoryProblem::NotWritable(at, errno))
    }
}

fn create_command(path: &Path, owner: &str) -> String {
    format!("sudo install -d -o {owner} {}", quoted(path))
}

/// Finds an entry in the server's directory that this process cannot write, as left by a server that ran as another
/// user.
fn foreign_file(folder: &Path, depth: u32) -> Option<(PathBuf, Errno)> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => return Some((folder.to_owned(), Errno::ACCESS)),
        entries => entries.into_iter().flatten().flatten(),
    };
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| !kind.is_symlink()))
        .find_map(|entry| {
            let path = entry.path();
            let refused = rustix::fs::access(&path, Access::WRITE_OK).err();
            // It may have been purged since.
            let refused = refused
                .filter(|errno| *errno != Errno::NOENT)
                .map(|errno| (path.clone(), errno));
            refused.or_else(|| {
                if depth > 1 && path.is_dir() {
                    foreign_file(&path, depth - 1)
                } else {
                    None
                }
            })
        })
}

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

const ROOT_UID: u32 = 0;
/// How many levels of the server's directory are checked: its own entries, and those of its subdirectories.
const CHECKED_DEPTH: u32 = 2;
/// The directories that a host empties at a reboot, or from time to time.
const TEMPORARY: [&str; 3] = ["/tmp", "/var/tmp", "/dev/shm"];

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
    /// The process may not write to this path, and gets this error. The path is inside the directory, or is the parent
    /// in which the directory would be created.
    NotWritable(PathBuf, Errno),
}

/// Returns whether `path` is in one of the host's temporary directories, directly or through a link. It need not exist.
pub fn is_in_temporary_directory(path: &Path) -> bool {
    let is_inside = |path: &Path| TEMPORARY.iter().any(|place| path.starts_with(place));
    let existing_part = path.ancestors().find_map(|part| fs::canonicalize(part).ok());
    is_inside(path) || existing_part.is_some_and(|real| is_inside(&real))
}

impl DirectoryProblem {
    /// Describes the problem in one line.
    pub(super) fn describe(&self, directory: &Directory) -> String {
        let configured = directory.configured.display();
        let own = directory.own.display();
        let user = geteuid().as_raw();
        match self {
            DirectoryProblem::Missing => {
                format!("{own} does not exist, and datadir.autocreate=false prevents creating it")
            }
            DirectoryProblem::Dangling { link, target } => format!(
                "{} is a link to {}, which does not exist",
                link.display(),
                target.display()
            ),
            DirectoryProblem::NotADirectory(path) => directory.describe(path, "is not a directory"),
            DirectoryProblem::Closed(path) => format!(
                "{configured} is inside {}, which user {user} may not enter",
                path.display()
            ),
            DirectoryProblem::NotWritable(path, Errno::ROFS) => {
                format!("{} is on a file system mounted read-only", path.display())
            }
            DirectoryProblem::NotWritable(path, Errno::ACCESS) => {
                directory.describe(path, &format!("is not writable for user {user}"))
            }
            DirectoryProblem::NotWritable(path, errno) => {
                directory.describe(path, &format!("is not writable for user {user}, {errno}"))
            }
        }
    }

    /// Returns the steps or the command that fix the problem.
    pub(super) fn fix(&self, directory: &Directory) -> String {
        let user = geteuid().as_raw();
        match self {
            DirectoryProblem::Missing => {
                let create = create_command(&directory.own, &user.to_string());
                format!("mount its disk, or for a new server run: {create}")
            }
            DirectoryProblem::Dangling { link, .. } => format!(
                "mount the disk that it points to, or change the link; to inspect it: ls -ld {}",
                quoted(link)
            ),
            DirectoryProblem::NotADirectory(path) => format!(
                "configure another directory; to inspect this path: ls -ld {}",
                quoted(path)
            ),
            DirectoryProblem::Closed(path) => format!(
                "configure another directory; to check the permissions: ls -ld {}",
                quoted(path)
            ),
            DirectoryProblem::NotWritable(_, Errno::ROFS) if directory.is_temporary() => {
                "the host deletes the files there; configure a lasting directory, such as /var/lib/ringkeeper"
                    .to_owned()
            }
            DirectoryProblem::NotWritable(path, Errno::ROFS) => format!(
                "under systemd, allow the service to write there (ReadWritePaths= in sudo systemctl edit ringkeeper); \
                 otherwise check whether it was mounted read-only or became so after an error: findmnt --target {} && \
                 sudo dmesg | tail",
                quoted(path)
            ),
            DirectoryProblem::NotWritable(..) => match directory.owner() {
                // Do not suggest chown, which would take the data away from a server running as that user.
                Some(owner) if owner != ROOT_UID && owner != user => {
                    format!("run this as user {owner}, who owns the data")
                }
                _ => directory.give_to(&user.to_string()),
            },
        }
    }
}

impl Directory {
    /// Returns the command that lets `owner`, a user name or uid, use the directory.
    pub fn give_to(&self, owner: &str) -> String {
        if self.own.exists() {
            // `chown -R` does not follow symbolic links.
            format!("sudo chown -R {owner} {}", quoted(&self.own))
        } else if self.configured.exists() {
            create_command(&self.own, owner)
        } else {
            create_command(&self.configured, owner)
        }
    }

    /// Returns whether the configured directory is one of the host's temporary ones, or directly in one.
    fn is_temporary(&self) -> bool {
        let mut own_and_parent = self.configured.ancestors().take(2);
        own_and_parent.any(|path| TEMPORARY.iter().any(|place| path == Path::new(place)))
    }

    /// Describes a problem with `path`. If `path` is a parent, first explains that the directory cannot be created.
    fn describe(&self, path: &Path, problem: &str) -> String {
        let text = format!("{} {problem}", path.display());
        if path.starts_with(&self.configured) {
            text
        } else {
            format!("cannot create {}: {text}", self.configured.display())
        }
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
    pub(super) fn problem(&self, may_create: bool) -> Option<DirectoryProblem> {
        let path = match self.nearest_existing() {
            Ok(path) => path,
            Err(problem) => return Some(problem),
        };
        let exists = path == self.own;

        if rustix::fs::access(path, Access::EXEC_OK).is_err() {
            return Some(DirectoryProblem::Closed(path.to_owned()));
        }
        if !exists && !may_create {
            return Some(DirectoryProblem::Missing);
        }

        if let Err(errno) = rustix::fs::access(path, Access::WRITE_OK) {
            return Some(DirectoryProblem::NotWritable(path.to_owned(), errno));
        }
        if exists {
            unwritable_entry(path, CHECKED_DEPTH)
        } else {
            None
        }
    }

    /// Returns the server's directory or its nearest parent that exists, unless something else is in the way.
    fn nearest_existing(&self) -> Result<&Path, DirectoryProblem> {
        let mut path = self.own.as_path();
        loop {
            match fs::metadata(path) {
                Ok(found) if found.is_dir() => return Ok(path),
                Ok(_) => return Err(DirectoryProblem::NotADirectory(path.to_owned())),
                // The path is missing or hidden by a parent. The search continues with that parent.
                Err(_) => {}
            }
            if let Ok(target) = fs::read_link(path) {
                let link = path.to_owned();
                return Err(DirectoryProblem::Dangling { link, target });
            }
            path = match path.parent() {
                Some(parent) if !parent.as_os_str().is_empty() => parent,
                _ => Path::new("."),
            };
        }
    }
}

fn create_command(path: &Path, owner: &str) -> String {
    format!("sudo install -d -o {owner} {}", quoted(path))
}

/// Finds an entry in the server's directory that this process cannot write, as left by a server that ran as another
/// user.
fn unwritable_entry(folder: &Path, depth: u32) -> Option<DirectoryProblem> {
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            return Some(DirectoryProblem::NotWritable(folder.to_owned(), Errno::ACCESS));
        }
        // The directory may have been removed since. Other errors are reported when the server opens it.
        Err(_) => return None,
    };

    for entry in entries.flatten() {
        let may_be_symlink = entry.file_type().map_or(true, |kind| kind.is_symlink());
        if may_be_symlink {
            continue;
        }
        let path = entry.path();
        match rustix::fs::access(&path, Access::WRITE_OK) {
            // A running server may have purged the file since it was listed.
            Ok(()) | Err(Errno::NOENT) => {}
            Err(errno) => return Some(DirectoryProblem::NotWritable(path, errno)),
        }
        if depth > 1
            && path.is_dir()
            && let Some(problem) = unwritable_entry(&path, depth - 1)
        {
            return Some(problem);
        }
    }
    None
}

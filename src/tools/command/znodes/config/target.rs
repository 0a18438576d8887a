//! The file that `config render` writes.
//!
//! The new content is staged in a temporary file, which is then renamed over the target. The target is overwritten in
//! place instead if:
//!
//! - it is a mount point,
//! - its directory is not writable, or
//! - this process may not give the temporary file the target's owner.
//!
//! Overwriting is not atomic, but is the only way to keep such a file's attributes. If another user's file may not be
//! overwritten either, it is replaced by a file that belongs to this process's user.
//!
//! Invariant: no other user gains access to the file.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{self, Path, PathBuf};

use clap::Args;
use nix::unistd::{Group, User};
use output::errln;
use rustix::fs::{Access, FallocateFlags, XattrFlags, access, fallocate, fremovexattr, fsetxattr, getxattr, listxattr};
use rustix::io::Errno;
use tempfile::{NamedTempFile, TempPath};

/// The mode of a new file. It is private because settings may be secrets.
const NEW_MODE: u32 = 0o600;
const MODE_MAX: u32 = 0o7777;

/// The permission bits of a mode, without setuid, setgid and the sticky bit.
const PERMISSION_BITS: u32 = 0o777;
const OWNER_BITS: u32 = 0o700;
const OWNER_EXECUTE: u32 = 0o100;
/// The read, write and execute bits for others. The group's bits are `GROUP_SHIFT` places higher.
const RWX_BITS: u32 = 0o7;
const GROUP_SHIFT: u32 = 3;
/// The extended attribute that holds a file's POSIX ACL.
const ACL: &str = "system.posix_acl_access";
/// Linux's limit on the value of an extended attribute, and on the list of their names.
const ATTRIBUTE_LEN_MAX: usize = 64 << 10;
/// The most bytes of the target's name that are appended to the temporary file's name, which is limited to 255 bytes.
const SUFFIX_LEN_MAX: usize = 240;

/// The attributes of a file that does not exist yet.
#[derive(Debug, Args)]
pub(crate) struct NewFile {
    /// Permissions of a new file, in octal. [default: 600]
    #[arg(long, value_name = "MODE", value_parser = mode, requires = "to")]
    mode: Option<u32>,
    /// Owner and group of a new file, as names or numbers. Either may be omitted, as in :www-data.
    #[arg(long, value_name = "USER[:GROUP]", value_parser = owner, requires = "to")]
    owner: Option<Owner>,
}

#[derive(Clone, Copy, Debug)]
struct Owner {
    uid: Option<u32>,
    gid: Option<u32>,
}

/// A regular file, or the path for a new one.
pub(crate) struct Target {
    /// An absolute path that does not end in a symbolic link.
    path: PathBuf,
    /// The metadata of the file, if it exists.
    old: Option<Metadata>,
    /// The end of the temporary file's name. Checkers detect the format from the extension.
    suffix: String,
}

/// New content that has not replaced the target yet. Dropping it removes the temporary file.
pub(crate) struct Staged<'a> {
    target: &'a Target,
    text: &'a str,
    /// The file is closed, because one that is open for writing cannot be executed.
    file: TempPath,
    method: InstallMethod,
}

/// How staged content replaces the target.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InstallMethod {
    Rename,
    /// Like `Rename`, but the file then belongs to this process's user.
    TakeOver,
    Overwrite,
}

impl Target {
    /// Follows symbolic links, and rejects anything but a regular file or a free name.
    pub(crate) fn find(path: &Path) -> io::Result<Target> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let suffix_start = name.ceil_char_boundary(name.len().saturating_sub(SUFFIX_LEN_MAX));
        let suffix = format!(".{}", &name[suffix_start..]);

        match fs::metadata(path) {
            Ok(old) if old.is_file() => Ok(Target {
                path: fs::canonicalize(path)?,
                old: Some(old),
                suffix,
            }),
            Ok(_) => Err(io::Error::other(
                "not a regular file; name a file, or omit --to to print the result",
            )),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Err(_) => match fs::read_link(path) {
                Ok(missing) => Err(io::Error::other(format!(
                    "a symbolic link to {}, which does not exist; create that file, or remove the link",
                    missing.display()
                ))),
                Err(_) => Ok(Target {
                    path: path::absolute(path)?,
                    old: None,
                    suffix,
                }),
            },
        }
    }

    /// Returns whether the file exists and has this content.
    pub(crate) fn contains(&self, text: &str) -> bool {
        self.old.as_ref().is_some_and(|old| old.len() == text.len() as u64)
            && fs::read(&self.path).is_ok_and(|old| old == text.as_bytes())
    }

    /// Writes `text` to a temporary file, with the owner and mode that the target must have.
    pub(crate) fn stage<'a>(&'a self, text: &'a str, new: &NewFile) -> io::Result<Staged<'a>> {
        let folder = self.path.parent().unwrap_or(&self.path);
        let (file, is_in_same_folder) = match NamedTempFile::with_suffix_in(&self.suffix, folder) {
            Err(error) if self.old.is_some() && is_forbidden(&error) => {
                (NamedTempFile::with_suffix(&self.suffix)?, false)
            }
            file => (file?, true),
        };
        let (mut file, path) = file.into_parts();
        file.write_all(text.as_bytes())?;

        let (method, mode) = match &self.old {
            None => {
                new.give_owner(&file)?;
                (InstallMethod::Rename, new.mode.unwrap_or(NEW_MODE))
            }
            Some(old) if is_in_same_folder && fchown(&file, Some(old.uid()), Some(old.gid())).is_ok() => {
                self.copy_attributes(&file)?;
                (InstallMethod::Rename, old.mode())
            }
            Some(old) if is_in_same_folder && access(&self.path, Access::WRITE_OK).is_err() => {
                (InstallMethod::TakeOver, self.take_over(&file, old)?)
            }
            // The content will be copied into the target, so the temporary file can stay private. With the target's
            // mode, it could be readable by other users, because its group or directory may differ from the target's.
            Some(old) => (InstallMethod::Overwrite, NEW_MODE | (old.mode() & OWNER_EXECUTE)),
        };
        file.set_permissions(Permissions::from_mode(mode))?;
        file.sync_all()?;
        Ok(Staged {
            target: self,
            text,
            file: path,
            method,
        })
    }

    /// Prepares a `file` that cannot get the target's owner, and returns its mode.
    fn take_over(&self, file: &File, old: &Metadata) -> io::Result<u32> {
        if fchown(file, None, Some(old.gid())).is_ok() {
            self.copy_attributes(file)?;
            return Ok(old.mode() & PERMISSION_BITS);
        }

        // The new file gets another group, so users may move between the classes "group" and "others". To give no user
        // more access, both classes keep only the permissions that both had. If the target has an ACL, that may deny
        // even those to some users, so no permissions are kept.
        let shared_permissions = if self.attribute(ACL)?.is_some() {
            0
        } else {
            let group = (old.mode() >> GROUP_SHIFT) & RWX_BITS;
            let others = old.mode() & RWX_BITS;
            group & others
        };
        set_acl(file, None)?;
        Ok((old.mode() & OWNER_BITS) | (shared_permissions << GROUP_SHIFT) | shared_permissions)
    }

    /// Copies the ACL, and the other extended attributes as far as this process may.
    fn copy_attributes(&self, file: &File) -> io::Result<()> {
        let mut names = vec![0; ATTRIBUTE_LEN_MAX];
        let len = listxattr(&self.path, &mut names[..]).unwrap_or_default();
        // The ACL is copied separately below. Of the security attributes, only the SELinux label is kept. The others,
        // such as capabilities and signatures, belong to the old content.
        let is_kept = |name: &&str| *name != ACL && (!name.starts_with("security.") || *name == "security.selinux");
        let names = String::from_utf8_lossy(&names[..len]);
        for name in names.split_terminator('\0').filter(is_kept) {
            if let Ok(Some(value)) = self.attribute(name) {
                // Ignore a failure: setting an attribute may need privileges.
                let _ = fsetxattr(file, name, &value, XattrFlags::empty());
            }
        }
        set_acl(file, self.attribute(ACL)?)
    }

    fn attribute(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let mut value = vec![0; ATTRIBUTE_LEN_MAX];
        match getxattr(&self.path, name, &mut value[..]) {
            Err(Errno::NODATA | Errno::NOTSUP) => Ok(None),
            len => Ok(Some(value[..len?].to_vec())),
        }
    }
}

impl Staged<'_> {
    /// Returns the path of the temporary file.
    pub(crate) fn path(&self) -> &Path {
        &self.file
    }

    /// Replaces the target's content with the staged content.
    pub(crate) fn install(self) -> io::Result<()> {
        if self.method != InstallMethod::Overwrite {
            match self.file.persist(&self.target.path) {
                // The target is a mount point, so it is overwritten below.
                Err(failed) if failed.error.kind() == ErrorKind::ResourceBusy => {}
                Ok(()) if self.method == InstallMethod::TakeOver => {
                    let path = self.target.path.display();
                    errln!("warning: {path} could not keep its owner and group; check that its readers can read it");
                    return Ok(());
                }
                renamed => return renamed.map_err(io::Error::from),
            }
        }
        overwrite(&self.target.path, self.text)
    }
}

impl NewFile {
    /// Returns whether any of the options is given.
    pub(crate) fn is_given(&self) -> bool {
        self.mode.is_some() || self.owner.is_some()
    }

    /// Warns if the existing file at `path` has other attributes than these.
    pub(crate) fn warn_if_ignored(&self, path: &Path, old: &Metadata) {
        let differs = |wanted: Option<u32>, actual| wanted.is_some_and(|wanted| wanted != actual);
        if differs(self.mode, old.mode() & MODE_MAX) {
            errln!(
                "warning: --mode is ignored because {} exists; change it with chmod",
                path.display()
            );
        }

        if let Some(owner) = self.owner
            && (differs(owner.uid, old.uid()) || differs(owner.gid, old.gid()))
        {
            errln!(
                "warning: --owner is ignored because {} exists; change it with chown",
                path.display()
            );
        }
    }

    fn give_owner(&self, file: &File) -> io::Result<()> {
        let Some(Owner { uid, gid }) = self.owner else {
            return Ok(());
        };
        fchown(file, uid, gid)
            .map_err(|error| io::Error::other(format!("cannot set the owner: {error}; run as root, or omit --owner")))
    }
}

/// Sets the ACL, or removes the one that `file` may have inherited from its directory.
fn set_acl(file: &File, acl: Option<Vec<u8>>) -> io::Result<()> {
    let changed = match acl {
        Some(acl) => fsetxattr(file, ACL, &acl, XattrFlags::empty()),
        None => match fremovexattr(file, ACL) {
            Err(Errno::NODATA | Errno::NOTSUP) => Ok(()),
            removed => removed,
        },
    };
    changed.map_err(|error| io::Error::other(format!("cannot keep the ACL: {error}")))
}

fn overwrite(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    let len = text.len() as u64;
    // Detect a full disk before the old content is damaged. Not every file system supports this.
    if let Err(full @ (Errno::NOSPC | Errno::DQUOT)) = fallocate(&file, FallocateFlags::KEEP_SIZE, 0, len) {
        return Err(full.into());
    }
    file.write_all(text.as_bytes())?;
    file.set_len(len)?;
    file.sync_all()
}

fn is_forbidden(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
    )
}

fn mode(text: &str) -> Result<u32, &'static str> {
    u32::from_str_radix(text, 8)
        .ok()
        .filter(|mode| *mode <= MODE_MAX)
        .ok_or("expected an octal mode, as in 640")
}

/// Why the value of `--owner` is invalid.
#[derive(Debug, thiserror::Error)]
enum OwnerError {
    #[error("expected a user or a group, as in app:www-data")]
    Empty,
    #[error("this host has no {kind} {name}; check the name, or give a number")]
    Unknown { kind: &'static str, name: String },
}

fn owner(text: &str) -> Result<Owner, OwnerError> {
    let (user, group) = text.split_once(':').unwrap_or((text, ""));
    let uid = id(user, "user", user_id)?;
    let gid = id(group, "group", group_id)?;
    if uid.is_none() && gid.is_none() {
        return Err(OwnerError::Empty);
    }
    Ok(Owner { uid, gid })
}

fn user_id(name: &str) -> Option<u32> {
    let user = User::from_name(name).ok().flatten()?;
    Some(user.uid.as_raw())
}

fn group_id(name: &str) -> Option<u32> {
    let group = Group::from_name(name).ok().flatten()?;
    Some(group.gid.as_raw())
}

/// Returns the id of a user or a group, which is given as a number or a name. Returns `None` if `name` is empty.
fn id(name: &str, kind: &'static str, look_up: impl FnOnce(&str) -> Option<u32>) -> Result<Option<u32>, OwnerError> {
    if name.is_empty() {
        return Ok(None);
    }
    match name.parse().ok().or_else(|| look_up(name)) {
        Some(id) => Ok(Some(id)),
        None => Err(OwnerError::Unknown {
            kind,
            name: name.to_owned(),
        }),
    }
}

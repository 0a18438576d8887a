//! Saves the server list after a reconfiguration, in the same files as ZooKeeper, so that the next start uses it.
//!
//! The committed list is written to `<zoo.cfg>.dynamic.<version>`. zoo.cfg then gets a `dynamicConfigFile=` line that
//! points to it, and loses the settings that the list replaces.
//!
//! Invariant: each file is replaced atomically, by writing a temporary file, syncing it and renaming it. Older lists
//! are kept, and the zoo.cfg from before the first change is kept as `<zoo.cfg>.bak`. Comments and line order are
//! preserved. No file is more open than the one that it replaces or copies.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Write};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use user_file::{durable, properties};

use crate::access::create_like;
use crate::members::FAMILIES;

/// The key in zoo.cfg that names the list's file.
const POINTER: &str = "dynamicConfigFile";

/// Where one of this server's client ports is configured after a [`rewrite`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientPort {
    /// In its line of the list.
    Listed,
    /// In zoo.cfg. If an earlier list has replaced the setting there, this address and port are written back.
    Unlisted(Option<IpAddr>, u16),
    /// Nowhere, unless zoo.cfg still has it.
    Unset,
}

/// Where this server's two client ports are configured after a [`rewrite`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientPorts {
    plaintext: ClientPort,
    secure: ClientPort,
}

impl ClientPorts {
    /// Combines the places of `clientPort` and of `secureClientPort`.
    pub fn new(plaintext: ClientPort, secure: ClientPort) -> ClientPorts {
        ClientPorts { plaintext, secure }
    }

    /// Returns each port with its key and the key of its address.
    fn with_keys(self) -> [(ClientPort, &'static str, &'static str); 2] {
        [
            (self.plaintext, "clientPort", "clientPortAddress"),
            (self.secure, "secureClientPort", "secureClientPortAddress"),
        ]
    }
}

/// Saves `text`, a configuration in the format that members exchange, as the server list of the zoo.cfg `file`. Returns
/// the path of the list. This function blocks.
///
/// # Errors
/// If a file cannot be read or written. The previous configuration then remains in effect.
pub fn rewrite(file: &Path, text: &str, ports: ClientPorts) -> io::Result<PathBuf> {
    let (members, version) = text.rsplit_once("version=").ok_or(io::ErrorKind::InvalidInput)?;
    let mut members: Vec<&str> = members.lines().collect();
    members.sort_unstable();
    let old = fs::read(file)?;
    let list = with_suffix(file, &format!(".dynamic.{version}"));
    let list_source = previous_list(&old).unwrap_or_else(|| file.to_owned());
    replace(&list, members.join("\n").as_bytes(), &list_source)?;

    let new = pointing_to(&list, &old, ports)?;
    if new != old {
        let backup = with_suffix(file, ".bak");
        if !backup.exists() {
            replace(&backup, &old, file)?;
        }
        replace(file, &new, file)?;
    }
    Ok(list)
}

/// Returns the list to which the zoo.cfg `old` points, if that file exists.
fn previous_list(old: &[u8]) -> Option<PathBuf> {
    let properties = properties::parse(old).ok()?;
    let pointer = properties.iter().rfind(|property| property.key == POINTER)?;
    Some(PathBuf::from(pointer.value.trim())).filter(|path| path.exists())
}

/// Returns the zoo.cfg `old` with a pointer to `list`, instead of the settings that the list replaces.
fn pointing_to(list: &Path, old: &[u8], ports: ClientPorts) -> io::Result<Vec<u8>> {
    let mut new = properties::without(old, |key| is_replaced(key, ports)).map_err(io::Error::other)?;
    if !new.is_empty() && !new.ends_with(b"\n") {
        new.push(b'\n');
    }

    let properties = properties::parse(&new).map_err(io::Error::other)?;
    let lacks = |key: &str| properties.iter().all(|property| property.key != key);
    for (place, port_key, address_key) in ports.with_keys() {
        if let ClientPort::Unlisted(address, port) = place
            && lacks(port_key)
        {
            writeln!(new, "{port_key}={port}")?;
            if let Some(address) = address
                && lacks(address_key)
            {
                writeln!(new, "{address_key}={address}")?;
            }
        }
    }

    writeln!(new, "{POINTER}={}", escape(&list.to_string_lossy()))?;
    Ok(new)
}

/// Returns whether a saved list replaces the line of zoo.cfg with this key.
fn is_replaced(key: &str, ports: ClientPorts) -> bool {
    for (place, port_key, address_key) in ports.with_keys() {
        if key == port_key || key == address_key {
            return matches!(place, ClientPort::Listed);
        }
    }
    key == POINTER || key == "peerType" || FAMILIES.iter().any(|prefix| key.starts_with(prefix))
}

/// Escapes backslashes for the properties format.
fn escape(path: &str) -> String {
    path.replace('\\', "\\\\")
}

fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(file);
    name.push(suffix);
    name.into()
}

/// Creates or replaces a file, atomically and durably. It gets the permissions of `source`.
fn replace(path: &Path, bytes: &[u8], source: &Path) -> io::Result<()> {
    let new = with_suffix(path, ".tmp");
    // A crash may have left one, with other permissions.
    if new.exists() {
        fs::remove_file(&new)?;
    }
    let file = create_like(&new, source)?;
    durable::replace(path, &new, file, bytes)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    const LISTED: ClientPorts = ClientPorts {
        plaintext: ClientPort::Listed,
        secure: ClientPort::Unset,
    };
    const LIST: &str = "server.10=c:1:2:participant;0.0.0.0:3\nserver.2=b:1:2:observer;0.0.0.0:3\nversion=100000007";

    #[test]
    fn a_rewrite_saves_the_list_and_preserves_other_lines() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("zoo.cfg");
        let old =
            "# ours\ntickTime=2000\nserver.10=c:1:2\nclientPort=3\npeerType=participant\nserver.2 = \\\n  b:1:2\n!end";
        fs::write(&file, old).unwrap();

        let list = rewrite(&file, LIST, LISTED).unwrap();

        assert_eq!(list, dir.path().join("zoo.cfg.dynamic.100000007"));
        let expected = "server.10=c:1:2:participant;0.0.0.0:3\nserver.2=b:1:2:observer;0.0.0.0:3";
        assert_eq!(fs::read_to_string(&list).unwrap(), expected);

        let pointer = format!("dynamicConfigFile={}\n", list.display());
        assert_eq!(
            fs::read_to_string(&file).unwrap(),
            format!("# ours\ntickTime=2000\n!end\n{pointer}")
        );
        assert_eq!(fs::read_to_string(dir.path().join("zoo.cfg.bak")).unwrap(), old);

        let later = LIST.replace("7", "8");
        rewrite(&file, &later, LISTED).unwrap();
        assert!(fs::read_to_string(&file).unwrap().ends_with(".dynamic.100000008\n"));
        assert!(list.exists(), "older lists are kept");
        assert_eq!(
            fs::read_to_string(dir.path().join("zoo.cfg.bak")).unwrap(),
            old,
            "the backup is from before the first change"
        );
    }

    fn write_with_mode(path: &Path, text: &str, mode: u32) {
        fs::write(path, text).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    fn mode_of(path: &Path) -> u32 {
        path.metadata().unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn each_file_gets_the_mode_of_its_source() {
        for (file_mode, list_mode) in [(0o600, 0o644), (0o640, 0o640), (0o644, 0o600)] {
            let dir = tempfile::tempdir().unwrap();
            let file = dir.path().join("zoo.cfg");
            let old_list = dir.path().join("members");
            write_with_mode(&file, &format!("{POINTER}={}", old_list.display()), file_mode);
            write_with_mode(&old_list, "", list_mode);
            write_with_mode(&with_suffix(&file, ".tmp"), "left by a crash", 0o666);

            let list = rewrite(&file, LIST, LISTED).unwrap();

            assert_eq!(mode_of(&file), file_mode);
            assert_eq!(mode_of(&with_suffix(&file, ".bak")), file_mode);
            assert_eq!(mode_of(&list), list_mode);
        }
    }

    #[test]
    fn the_copies_of_a_linked_file_are_private() {
        let dir = tempfile::tempdir().unwrap();
        let protected = tempfile::tempdir().unwrap();
        let file = dir.path().join("zoo.cfg");
        let target = protected.path().join("zoo.cfg");
        write_with_mode(&target, "superDigest=super:secret", 0o644);
        symlink(&target, &file).unwrap();

        rewrite(&file, LIST, LISTED).unwrap();

        assert_eq!(mode_of(&file), 0o600);
        assert_eq!(mode_of(&with_suffix(&file, ".bak")), 0o600);
    }

    #[test]
    fn what_is_written_is_read_as_the_same_membership() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("zoo.cfg");
        let data = dir.path().join("data");
        fs::create_dir(&data).unwrap();
        fs::write(data.join("myid"), "10").unwrap();
        let text = format!(
            "dataDir={}\ninitLimit=5\nsyncLimit=2\nreconfigEnabled=true\nclientPort=9",
            data.display()
        );
        fs::write(&file, format!("{text}\nserver.10=c:1:2\nserver.2=b:1:2\n")).unwrap();

        let voters = LIST.replace("observer", "participant");
        rewrite(&file, &voters, LISTED).unwrap();
        let loaded = crate::load(Some(&file), &[]).unwrap();
        assert_eq!(loaded.config.local.client_port, 3);

        let membership = loaded.config.membership.unwrap();
        assert_eq!(membership.version, 0x1_0000_0007);
        assert_eq!(membership.text().lines().count(), 3);
    }

    #[test]
    fn the_secure_port_moves_to_the_list_and_back() {
        let list = Path::new("/list");
        let with_secure = |secure| ClientPorts { secure, ..LISTED };
        let old = b"secureClientPort=4\nsecureClientPortAddress=::1\n";

        let listed = pointing_to(list, old, with_secure(ClientPort::Listed)).unwrap();
        assert_eq!(listed, b"dynamicConfigFile=/list\n");

        let unlisted = with_secure(ClientPort::Unlisted("::1".parse().ok(), 4));
        assert_eq!(
            pointing_to(list, &listed, unlisted).unwrap(),
            [old, &listed[..]].concat()
        );
    }

    #[test]
    fn a_file_that_cannot_be_written_leaves_the_old_one() {
        let dir = tempfile::tempdir().unwrap();
        assert!(rewrite(&dir.path().join("none.cfg"), LIST, LISTED).is_err());
        assert!(rewrite(&dir.path().join("zoo.cfg"), "nonsense", LISTED).is_err());
    }
}

//! The files and permissions of a `dev` ensemble.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::{Acl, Client, Config};
use futures_lite::future;
use sha1::{Digest as _, Sha1};
use tempfile::TempDir;
use tree::tree::CONFIG;

use super::error::DevError;
use super::ports::{EnsemblePorts, Ports};

pub(super) const CONFIG_FILE: &str = "zoo.cfg";
/// The members share a host, so they neither claim CPUs nor preallocate large log segments.
const SETTINGS: &str = "\
tickTime=2000
initLimit=10
syncLimit=5
maxClientCnxns=0
standaloneEnabled=false
reconfigEnabled=true
4lw.commands.whitelist=*
ringkeeper.layout=single
ringkeeper.log.segmentSizeKb=20480
";

/// The id, ports and directory of one member.
pub(super) struct MemberSetup {
    pub id: u8,
    pub ports: Ports,
    pub directory: PathBuf,
}

/// A temporary directory with a subdirectory for each member. Dropping it removes the directory, and releases the
/// ports.
pub(super) struct Setup {
    directory: TempDir,
    ports: EnsemblePorts,
    /// The super user's name and random password.
    credentials: String,
}

impl Setup {
    /// Reserves the ports, and writes the members' files. `first_port` is the value of `--port`.
    pub(crate) fn create(count: u8, first_port: Option<u16>, settings: &str) -> Result<Setup, DevError> {
        let ports = EnsemblePorts::reserve(count, first_port).map_err(DevError::Ports)?;
        let password = random::nonce().map_err(DevError::Password)?;
        let create = || -> io::Result<Setup> {
            let directory = TempDir::with_prefix_in("ringkeeper-dev-", env::temp_dir().canonicalize()?)?;
            fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o700))?;
            let setup = Setup {
                directory,
                ports,
                credentials: format!("super:{password}"),
            };
            setup.write_files(settings)?;
            Ok(setup)
        };

        create().map_err(|source| DevError::Files {
            parent: env::temp_dir(),
            source,
        })
    }

    /// Returns the members in the order of their ids, which start at 1.
    pub(crate) fn members(&self) -> impl Iterator<Item = MemberSetup> {
        self.ports.members().iter().zip(1..).map(|(&ports, id)| {
            let directory = self.directory().join(format!("member-{id}"));
            MemberSetup { id, ports, directory }
        })
    }

    /// Returns the temporary directory that contains all files.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the connect string with every member.
    pub(crate) fn connect_string(&self) -> String {
        self.ports
            .members()
            .iter()
            .map(|ports| ports.client_address().to_string())
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Lets every client write `/zookeeper/config`, which `reconfig` and similar commands require, and which makes it an
    /// administrator of the admin ports. Unlike `skipACL`, this leaves all other ACLs in effect on the client ports.
    pub(crate) fn allow_changes(&self) -> Result<(), DevError> {
        let allow = async {
            let config = Config::new(&self.connect_string())?.credentials("digest", &self.credentials);
            let client = Client::connect(config).await?;
            client.set_acl(CONFIG, &[Acl::open()], None).await?;
            client.close().await;
            Ok(())
        };
        future::block_on(allow).map_err(DevError::AllowChanges)
    }

    /// Removes the directory. Unlike dropping the setup, this reports a failure.
    pub(crate) fn remove(self) -> Result<(), DevError> {
        self.directory.close().map_err(DevError::Remove)
    }

    /// Writes the `myid` and the configuration file of each member.
    fn write_files(&self, settings: &str) -> io::Result<()> {
        let mut member_list = String::new();
        for MemberSetup { id, ports, .. } in self.members() {
            let Ports {
                client,
                quorum,
                election,
                ..
            } = ports;
            member_list += &format!("server.{id}=127.0.0.1:{quorum}:{election};127.0.0.1:{client}\n");
        }
        let digest = STANDARD.encode(Sha1::digest(&self.credentials));
        let super_user = format!("DigestAuthenticationProvider.superDigest=super:{digest}\n");

        for MemberSetup { id, ports, directory } in self.members() {
            let data_dir = directory.join("data");
            fs::create_dir_all(&data_dir)?;
            fs::write(data_dir.join("myid"), format!("{id}\n"))?;

            let data_dir = escaped(&data_dir.to_string_lossy());
            let admin = ports.admin;
            let own = format!("dataDir={data_dir}\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n");
            let config = [&own, settings, &super_user, &member_list].concat();
            fs::write(directory.join(CONFIG_FILE), config)?;
        }
        Ok(())
    }
}

/// Returns the text of [`SETTINGS`] with the values that `defines` override, and the definitions that override none. An
/// override must be written into the file, because a server prefers its file to a `-D` option.
pub(super) fn apply_defines(defines: &[String]) -> (String, Vec<String>) {
    let mut settings: BTreeMap<&str, &str> = SETTINGS.lines().filter_map(|line| line.split_once('=')).collect();
    let mut remaining = Vec::new();
    for define in defines {
        let (name, value) = define.split_once('=').unwrap_or((define, ""));
        match settings.get_mut(name.strip_prefix("zookeeper.").unwrap_or(name)) {
            Some(setting) => *setting = value,
            None => remaining.push(define.clone()),
        }
    }

    let line = |(key, value): (&str, &str)| {
        // Always allow `conf`, with which `dev` checks whether a member serves.
        let required = if key == "4lw.commands.whitelist" && value != "*" {
            ",conf"
        } else {
            ""
        };
        format!("{key}={}{required}\n", escaped(value))
    };
    (settings.into_iter().map(line).collect(), remaining)
}

/// Escapes a value for a Java properties file.
fn escaped(value: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii_graphic() && byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    value.encode_utf16().map(escape).collect()
}

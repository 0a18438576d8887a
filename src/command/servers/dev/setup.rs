//! The ports, files and permissions of a `dev` ensemble.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::connect_string::Address;
use client::error::ClientError;
use client::{Acl, Client, Config};
use futures_lite::future;
use output::errln;
use sha1::{Digest as _, Sha1};
use tempfile::TempDir;
use tree::tree::CONFIG;

pub(super) const CONFIG_FILE: &str = "zoo.cfg";
/// ZooKeeper's usual client, admin, quorum and election ports.
const USUAL_PORTS: [u16; 4] = [2181, 8080, 2888, 3888];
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

/// The ports of one member.
#[derive(Clone, Copy)]
pub(super) struct Ports {
    client: u16,
    pub admin: u16,
    quorum: u16,
    election: u16,
}

impl Ports {
    pub fn client_address(self) -> Address {
        Address {
            host: "127.0.0.1".into(),
            port: self.client,
        }
    }
}

/// A temporary directory with a subdirectory for each member. Dropping it removes the directory.
pub(super) struct Setup {
    directory: TempDir,
    ports: Vec<Ports>,
    /// The super user's name and random password.
    credentials: String,
}

impl Setup {
    /// Chooses the ports, and writes the members' files. `first_port` is the value of `--port`.
    pub fn create(count: u8, first_port: Option<u16>, settings: &str) -> Result<Setup, String> {
        let ports = choose_ports(count, first_port).map_err(|error| format!("cannot find free ports: {error}"))?;
        let password = random::nonce().map_err(|error| error.to_string())?;
        let create = || -> io::Result<Setup> {
            let directory = TempDir::with_prefix_in("ringkeeper-dev-", env::temp_dir().canonicalize()?)?;
            fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o700))?;
            let setup = Setup {
                directory,
                ports,
                credentials: format!("super:{password}"),
            };
            setup.write_files(settings).map(|()| setup)
        };
        create().map_err(|error| {
            format!(
                "cannot create the files in {}: {error}; set TMPDIR to another directory",
                env::temp_dir().display()
            )
        })
    }

    /// Returns the server id, ports and directory of each member.
    pub fn members(&self) -> impl Iterator<Item = (u8, Ports, PathBuf)> {
        self.ports
            .iter()
            .zip(1..)
            .map(|(ports, id)| (id, *ports, self.directory().join(format!("member-{id}"))))
    }

    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub fn connect_string(&self) -> String {
        self.ports
            .iter()
            .map(|ports| ports.client_address().to_string())
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Lets every client write `/zookeeper/config`, which `reconfig` and similar commands require. Unlike `skipACL`,
    /// this leaves all other ACLs in effect.
    pub fn allow_changes(&self) -> Result<(), String> {
        let allow = async {
            let config = Config::new(&self.connect_string())?.credentials("digest", &self.credentials);
            let client = Client::connect(config).await?;
            client.set_acl(CONFIG, &[Acl::open()], None).await?;
            client.close().await;
            Ok(())
        };
        future::block_on(allow).map_err(|error: ClientError| format!("cannot allow changes of {CONFIG}: {error}"))
    }

    pub fn remove(self) -> Result<(), String> {
        self.directory
            .close()
            .map_err(|error| format!("cannot remove the temporary directory: {error}"))
    }

    fn write_files(&self, settings: &str) -> io::Result<()> {
        let line = |(
            id,
            Ports {
                client,
                quorum,
                election,
                ..
            },
            _,
        ): (u8, Ports, PathBuf)| {
            format!("server.{id}=127.0.0.1:{quorum}:{election};127.0.0.1:{client}\n")
        };
        let list: String = self.members().map(line).collect();
        let digest = STANDARD.encode(Sha1::digest(&self.credentials));
        for (id, Ports { admin, .. }, directory) in self.members() {
            let data_dir = directory.join("data");
            fs::create_dir_all(&data_dir)?;
            fs::write(data_dir.join("myid"), format!("{id}\n"))?;
            let own = format!(
                "dataDir={}\nadmin.serverAddress=127.0.0.1\nadmin.serverPort={admin}\n",
                escaped(&data_dir.to_string_lossy())
            );
            let super_user = format!("DigestAuthenticationProvider.superDigest=super:{digest}\n");
            fs::write(
                directory.join(CONFIG_FILE),
                [&own, settings, &super_user, &list].concat(),
            )?;
        }
        Ok(())
    }
}

/// Returns [`SETTINGS`] with the values that `defines` set, and the remaining definitions. A server prefers its file to a
/// `-D` option, so those values must be in the file.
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
        // `dev` finds out with `conf` whether a member serves.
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

fn choose_ports(count: u8, first_port: Option<u16>) -> io::Result<Vec<Ports>> {
    let first_ports = first_port.map_or(USUAL_PORTS, |client| [client, 0, 0, 0]);
    // The ports stay bound until all are chosen, so that they differ.
    let mut reserved = Vec::new();
    let mut reserve = |first: u16, index: u8| -> io::Result<u16> {
        let wanted = first.checked_add(index.into()).filter(|_| first != 0).unwrap_or(0);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, wanted)).or_else(|error| {
            errln!("port {wanted} is not available, so another port is used: {error}");
            TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
        })?;
        let port = listener.local_addr()?.port();
        reserved.push(listener);
        Ok(port)
    };
    let ports = (0..count).map(|index| {
        let [client, admin, quorum, election] = first_ports.map(|first| reserve(first, index));
        Ok(Ports {
            client: client?,
            admin: admin?,
            quorum: quorum?,
            election: election?,
        })
    });
    ports.collect()
}

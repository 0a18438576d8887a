//! The ports, files and permissions of a `dev` ensemble.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs, io, thread};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::connect_string::Address;
use client::{Acl, Client, Config};
use futures_lite::future;
use output::errln;
use sha1::{Digest as _, Sha1};
use tempfile::TempDir;
use tree::tree::CONFIG;

use super::error::DevError;

pub(super) const CONFIG_FILE: &str = "zoo.cfg";
/// ZooKeeper's usual ports.
const USUAL_PORTS: Ports = Ports {
    client: 2181,
    admin: 8080,
    quorum: 2888,
    election: 3888,
};
/// The port number that lets the kernel choose a free port.
const ANY_PORT: u16 = 0;
/// How long to wait for all ports together, and the pause between attempts. The kernel frees the ports of the last
/// run's members some milliseconds after they were killed. The wait is short, because a port may well stay in use.
const PORTS_TIMEOUT: Duration = Duration::from_millis(250);
const PORTS_PAUSE: Duration = Duration::from_millis(10);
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
    /// Returns the address at which clients reach the member.
    pub(crate) fn client_address(self) -> Address {
        Address {
            host: "127.0.0.1".into(),
            port: self.client,
        }
    }
}

/// The id, ports and directory of one member.
pub(super) struct MemberSetup {
    pub id: u8,
    pub ports: Ports,
    pub directory: PathBuf,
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
    pub(crate) fn create(count: u8, first_port: Option<u16>, settings: &str) -> Result<Setup, DevError> {
        let ports = choose_ports(count, first_port).map_err(DevError::Ports)?;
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
        self.ports.iter().zip(1..).map(|(&ports, id)| {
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
            .iter()
            .map(|ports| ports.client_address().to_string())
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Lets every client write `/zookeeper/config`, which `reconfig` and similar commands require. Unlike `skipACL`,
    /// this leaves all other ACLs in effect.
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

/// Chooses the ports of `count` members. Each kind of port is numbered consecutively, as far as those ports are free.
fn choose_ports(count: u8, first_port: Option<u16>) -> io::Result<Vec<Ports>> {
    let first = match first_port {
        Some(client) => Ports {
            client,
            admin: ANY_PORT,
            quorum: ANY_PORT,
            election: ANY_PORT,
        },
        None => USUAL_PORTS,
    };

    let deadline = Instant::now() + PORTS_TIMEOUT;
    // The ports stay bound until all are chosen, so that they differ.
    let mut reserved = Vec::new();
    let mut reserve = |first: u16, index: u8| -> io::Result<u16> {
        let wanted = match first {
            ANY_PORT => ANY_PORT,
            _ => first.checked_add(index.into()).unwrap_or(ANY_PORT),
        };
        let listener = bind_or_any(wanted, deadline)?;
        let port = listener.local_addr()?.port();
        reserved.push(listener);
        Ok(port)
    };

    let mut ports = Vec::new();
    for index in 0..count {
        ports.push(Ports {
            client: reserve(first.client, index)?,
            admin: reserve(first.admin, index)?,
            quorum: reserve(first.quorum, index)?,
            election: reserve(first.election, index)?,
        });
    }
    Ok(ports)
}

/// Binds the port `wanted`, or any free port if that one is still unavailable at `deadline`.
fn bind_or_any(wanted: u16, deadline: Instant) -> io::Result<TcpListener> {
    loop {
        match TcpListener::bind((Ipv4Addr::LOCALHOST, wanted)) {
            Ok(listener) => return Ok(listener),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                thread::sleep(PORTS_PAUSE);
            }
            Err(error) => {
                errln!("port {wanted} is not available, so another port is used: {error}");
                return TcpListener::bind((Ipv4Addr::LOCALHOST, ANY_PORT));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a `dev` that was restarted at once moved to another port, which its clients did not know.
    #[test]
    fn a_port_that_becomes_free_is_used() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, ANY_PORT)).unwrap();
        let port = taken.local_addr().unwrap().port();
        let releasing = thread::spawn(move || {
            thread::sleep(PORTS_PAUSE * 5);
            drop(taken);
        });

        let far_deadline = Instant::now() + Duration::from_secs(120);
        let listener = bind_or_any(port, far_deadline).unwrap();
        assert_eq!(listener.local_addr().unwrap().port(), port);
        releasing.join().unwrap();
    }
}

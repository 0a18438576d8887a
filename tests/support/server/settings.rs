//! What a test can choose about a server: its configuration, environment, disk, host, sandbox and cgroup.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::cgroup::MemoryCgroup;
use crate::disk::FileSystem;
use crate::driver::{self, Driver};
use crate::network::Host;
use crate::sandbox::Sandbox;
use crate::volume::VolumeConfig;

/// The size of a file-backed disk. It fits a few log segments and snapshots of small trees.
const FILE_DISK_MIB: u64 = 512;

/// The storage for a server's data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum DiskKind {
    /// The machine's own disk.
    #[default]
    Shared,
    /// A tmpfs.
    Memory { len_mib: u64 },
    /// A file-backed file system, which can be frozen.
    File { system: FileSystem, len_mib: u64 },
    /// A modelled cloud volume.
    Volume(VolumeConfig),
}

/// The settings that a test adds to the default server configuration.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub(super) lines: Vec<(String, String)>,
    pub(super) properties: Vec<(String, String)>,
    pub(super) environment: Vec<(String, String)>,
    pub(super) disk: DiskKind,
    pub(super) host: Option<Arc<Host>>,
    pub(super) driver: Option<Driver>,
    pub(super) sandbox: Option<Sandbox>,
    pub(super) cgroup: Option<Arc<MemoryCgroup>>,
    pub(super) is_logged: bool,
    pub(super) lacks_plain_port: bool,
    pub(super) has_proxy_protocol_port: bool,
}

impl Settings {
    /// Returns the default settings.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds or overrides a line of zoo.cfg (a later duplicate wins in both servers).
    #[must_use]
    pub fn line(mut self, key: &str, value: impl ToString) -> Self {
        self.lines.push((key.to_owned(), value.to_string()));
        self
    }

    /// Enables the admin port at `address`.
    #[must_use]
    pub fn admin_port(self, address: SocketAddr) -> Self {
        let settings = self.property("zookeeper.admin.serverAddress", address.ip());
        settings
            .line("admin.enableServer", true)
            .line("admin.serverPort", address.port())
    }

    /// Enables the PROXY protocol port, and trusts 127.0.0.1 as a sender unless a line lists other senders.
    #[must_use]
    pub fn proxy_protocol_port(self) -> Self {
        Self {
            has_proxy_protocol_port: true,
            ..self
        }
    }

    /// Leaves out `clientPort`. The harness cannot probe such a server, so start it with
    /// [`spawn`](super::Server::spawn).
    #[must_use]
    pub fn without_plain_port(self) -> Self {
        Self {
            lacks_plain_port: true,
            ..self
        }
    }

    /// Removes a line that was added earlier.
    #[must_use]
    pub fn without(mut self, key: &str) -> Self {
        self.lines.retain(|(known, _)| known != key);
        self
    }

    /// Adds a Java system property. Ringkeeper also accepts it as `-Dkey=value`.
    #[must_use]
    pub fn property(mut self, key: &str, value: impl ToString) -> Self {
        self.properties.push((key.to_owned(), value.to_string()));
        self
    }

    /// Sets an environment variable for the server.
    #[must_use]
    pub fn environment(mut self, key: &str, value: impl ToString) -> Self {
        self.environment.push((key.to_owned(), value.to_string()));
        self
    }

    /// Puts the data on a tmpfs of `len_mib` MiB.
    #[must_use]
    pub fn disk_mib(mut self, len_mib: u64) -> Self {
        self.disk = DiskKind::Memory { len_mib };
        self
    }

    /// Puts the data on a disk that can be frozen.
    #[must_use]
    pub fn disk_that_stalls(self) -> Self {
        self.file_system(FileSystem::Ext4, FILE_DISK_MIB)
    }

    /// Puts the data on a file system of the given type and size.
    #[must_use]
    pub fn file_system(mut self, system: FileSystem, len_mib: u64) -> Self {
        self.disk = DiskKind::File { system, len_mib };
        self
    }

    /// Puts the data on a modelled cloud volume.
    #[must_use]
    pub fn volume(mut self, config: VolumeConfig) -> Self {
        self.disk = DiskKind::Volume(config);
        self
    }

    /// Runs the server on `host`. Its clients must run in the namespace of that network's switch.
    #[must_use]
    pub fn host(mut self, host: &Arc<Host>) -> Self {
        self.host = Some(Arc::clone(host));
        self
    }

    /// Runs Ringkeeper on `driver`. At each start, the server's log must confirm it. ZooKeeper ignores this.
    #[must_use]
    pub fn driver(self, driver: Driver) -> Self {
        driver.require();
        Self {
            driver: Some(driver),
            ..self.property(driver::SETTING, driver)
        }
    }

    /// Runs Ringkeeper in a sandbox.
    #[must_use]
    pub fn sandbox(self, sandbox: Sandbox) -> Self {
        Self {
            sandbox: Some(sandbox),
            ..self
        }
    }

    /// Runs the server in `cgroup`, at every start.
    #[must_use]
    pub fn cgroup(mut self, cgroup: &Arc<MemoryCgroup>) -> Self {
        self.cgroup = Some(Arc::clone(cgroup));
        self
    }

    /// Enables logging for a Java server. Ringkeeper always logs.
    #[must_use]
    pub fn logged(mut self) -> Self {
        self.is_logged = true;
        self
    }
}

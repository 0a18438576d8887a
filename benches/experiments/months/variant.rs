//! The ensembles that `months` compares, and how they are started.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use support::certificates::{Authority, LOOPBACK};
use support::cgroup::MemoryCgroup;
use support::driver::Driver;
use support::ensemble::{Ensemble, Settings};
use support::server::{Kind, free_address};
use tuning::Machine;

use super::MEMBERS;
use crate::server::Program;

/// The credentials of the super user.
pub(crate) const SUPER_USER: &str = "super:secret";
const SUPER_DIGEST: &str = "super:lK75jTNcA+U9vtVEw5vB51mj/w4=";
/// The number of transactions between two snapshots is at most this.
pub(crate) const SNAP_COUNT: usize = 5_000;
/// Only this connection factory of ZooKeeper supports TLS.
const NETTY: &str = "org.apache.zookeeper.server.NettyServerCnxnFactory";
/// The memory limit of each member.
const LIMIT_BYTES: u64 = 512 << 20;

/// A program with a layout and a driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Variant {
    /// Ringkeeper with one executor.
    Single(PathBuf),
    /// Ringkeeper with an executor for each role, and two that serve.
    LargeHost(PathBuf),
    /// The same layout, with every executor on glommio.
    Glommio(PathBuf),
    /// ZooKeeper 3.9.5.
    ZooKeeper,
}

impl Variant {
    /// Returns the variants of those programs that can take part.
    pub(crate) fn of_programs(programs: &[Program]) -> Vec<Self> {
        let mut variants = Vec::new();
        for program in programs {
            match program {
                Program::Ringkeeper(binary) => {
                    variants.push(Self::Single(binary.clone()));
                    variants.push(Self::LargeHost(binary.clone()));
                    variants.push(Self::Glommio(binary.clone()));
                }
                Program::ZooKeeper395 => variants.push(Self::ZooKeeper),
                _ => {}
            }
        }
        variants
    }

    /// Returns the variant's name in the table and the chart.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Single(_) => "One executor",
            Self::LargeHost(_) => "Large host",
            Self::Glommio(_) => "glommio",
            Self::ZooKeeper => "ZooKeeper 3.9.5",
        }
    }

    /// Returns the binary, if the variant is a Ringkeeper.
    pub(crate) fn binary(&self) -> Option<&Path> {
        match self {
            Self::Single(binary) | Self::LargeHost(binary) | Self::Glommio(binary) => Some(binary),
            Self::ZooKeeper => None,
        }
    }

    fn kind(&self) -> Kind {
        match self.binary() {
            Some(binary) => Kind::Ringkeeper(binary.to_owned()),
            None => Kind::ZooKeeper395,
        }
    }

    fn settings(&self, authority: &Authority) -> Settings {
        let settings = common_settings(authority);
        match self {
            Self::Single(_) => settings.admin_port().line("ringkeeper.layout", "single"),
            Self::LargeHost(_) => with_large_layout(settings).admin_port(),
            Self::Glommio(_) => with_large_layout(settings)
                .admin_port()
                .drivers(&[Driver::Glommio; MEMBERS]),
            Self::ZooKeeper => settings.line("serverCnxnFactory", NETTY),
        }
    }
}

/// A running ensemble, with its cgroups and certificates.
#[derive(Debug)]
pub(crate) struct Deployment {
    variant: Variant,
    ensemble: Ensemble,
    cgroups: Vec<Arc<MemoryCgroup>>,
    tls_addresses: Vec<SocketAddr>,
    authority: Authority,
}

impl Deployment {
    /// Starts the members, and waits until they serve.
    ///
    /// # Errors
    /// Fails if the cgroups cannot be created.
    pub(crate) fn start(variant: Variant) -> io::Result<Self> {
        let mut cgroups = Vec::new();
        for _ in 0..MEMBERS {
            let cgroup = MemoryCgroup::create(LIMIT_BYTES)
                .map_err(|reason| io::Error::other(format!("months cannot run here: {reason}")))?;
            cgroups.push(Arc::new(cgroup));
        }

        let authority = Authority::new();
        authority.issue("server", "/CN=localhost", LOOPBACK);
        authority.issue("client", "/CN=client", "basicConstraints=CA:FALSE");

        let kinds = vec![variant.kind(); MEMBERS];
        let mut ensemble = Ensemble::prepare(&kinds, variant.settings(&authority));
        ensemble.list_client_ports();
        let tls_addresses: Vec<_> = (0..MEMBERS).map(|_| free_address()).collect();
        for (member, (cgroup, address)) in cgroups.iter().zip(&tls_addresses).enumerate() {
            ensemble.change_settings(member, |settings| {
                settings
                    .cgroup(cgroup)
                    .line("secureClientPortAddress", address.ip())
                    .line("secureClientPort", address.port())
            });
            ensemble.spawn(member);
        }
        ensemble.wait_until_all_serve();

        Ok(Self {
            variant,
            ensemble,
            cgroups,
            tls_addresses,
            authority,
        })
    }

    /// Returns what the members run.
    pub(crate) fn variant(&self) -> &Variant {
        &self.variant
    }

    /// Returns the members.
    pub(crate) fn ensemble(&self) -> &Ensemble {
        &self.ensemble
    }

    /// Returns the members, to pause one.
    pub(crate) fn ensemble_mut(&mut self) -> &mut Ensemble {
        &mut self.ensemble
    }

    /// Returns a member's cgroup.
    pub(crate) fn cgroup(&self, member: usize) -> &Arc<MemoryCgroup> {
        &self.cgroups[member]
    }

    /// Returns the address of each member's TLS port for clients.
    pub(crate) fn tls_addresses(&self) -> &[SocketAddr] {
        &self.tls_addresses
    }

    /// Returns the authority that has issued the certificates `server` and `client`.
    pub(crate) fn authority(&self) -> &Authority {
        &self.authority
    }
}

fn common_settings(authority: &Authority) -> Settings {
    let mut settings = Settings::new()
        .line("snapCount", SNAP_COUNT)
        .line("reconfigEnabled", true)
        .line("standaloneEnabled", false)
        .line("sslQuorum", true)
        .property("zookeeper.DigestAuthenticationProvider.superDigest", SUPER_DIGEST)
        .property("zookeeper.extendedTypesEnabled", true)
        .property("znode.container.checkIntervalMs", 1_000);
    for prefix in ["ssl.", "ssl.quorum."] {
        for (key, value) in authority.settings(prefix, "server") {
            settings = settings.line(&key, value);
        }
    }
    settings
}

/// Gives each role its own executor, on any host with two CPUs. No executor polls, because all members share the CPUs.
fn with_large_layout(settings: Settings) -> Settings {
    let machine = Machine::read();
    let first = machine.cpus()[0].id;
    let last = machine.cpus()[machine.cpus().len() - 1].id;
    let layout = format!("replica={last}/link={first}/log={first}/serve={first},{last}");
    settings.line("ringkeeper.layout", layout).line("ringkeeper.spin", 0)
}

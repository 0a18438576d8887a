//! What a test can choose about an ensemble, and the settings and peer addresses of each member that follow from it.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use crate::driver::Driver;
use crate::network::{Host, Network};
use crate::server::{self, free_address};

/// The `initLimit`. It is generous because several JVMs may share one core.
const INIT_LIMIT_TICKS: u32 = 40;
/// The `syncLimit`: the ticks of silence after which a member considers a peer failed.
const SYNC_LIMIT_TICKS: u32 = 6;
/// The quorum port of a member that runs on its own host.
const HOST_QUORUM_PORT: u16 = 2888;
/// The election port of a member that runs on its own host.
const HOST_ELECTION_PORT: u16 = 3888;

/// The settings that a test adds to the default configuration of all members.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    each: server::Settings,
    observers: usize,
    hosts: Vec<Arc<Host>>,
    drivers: Vec<Driver>,
    has_admin_port: bool,
    has_own_addresses: bool,
}

impl Settings {
    /// Returns the default settings, in which every member votes.
    pub fn new() -> Self {
        let each = server::Settings::new()
            .line("initLimit", INIT_LIMIT_TICKS)
            .line("syncLimit", SYNC_LIMIT_TICKS);
        Self {
            each,
            ..Self::default()
        }
    }

    /// Adds or overrides a line of every zoo.cfg.
    #[must_use]
    pub fn line(mut self, key: &str, value: impl ToString) -> Self {
        self.each = self.each.line(key, value);
        self
    }

    /// Adds a Java system property to every member.
    #[must_use]
    pub fn property(mut self, key: &str, value: impl ToString) -> Self {
        self.each = self.each.property(key, value);
        self
    }

    /// Modifies the per-server settings of every member.
    #[must_use]
    pub fn each(mut self, change: impl FnOnce(server::Settings) -> server::Settings) -> Self {
        self.each = change(self.each);
        self
    }

    /// Puts every member's data on a disk that can be frozen.
    #[must_use]
    pub fn disks_that_stall(mut self) -> Self {
        self.each = self.each.disk_that_stalls();
        self
    }

    /// Puts every member on its own host. The test must run in the namespace of the network's switch.
    #[must_use]
    pub fn on(mut self, network: &Network) -> Self {
        self.hosts = network.hosts().to_vec();
        self
    }

    /// Runs member `i` on `drivers[i]`. Members after the end of the list use the default.
    #[must_use]
    pub fn drivers(mut self, drivers: &[Driver]) -> Self {
        self.drivers = drivers.to_vec();
        self
    }

    /// Enables the admin port of every member.
    #[must_use]
    pub fn admin_port(mut self) -> Self {
        self.has_admin_port = true;
        self
    }

    /// Enables the PROXY protocol port of every member, with 127.0.0.1 as the trusted sender.
    #[must_use]
    pub fn proxy_protocol_port(self) -> Self {
        self.each(server::Settings::proxy_protocol_port)
    }

    /// Sets `observerMasterPort`. All members use the same number, so member `i` gets the address `127.0.0.(i + 1)`.
    #[must_use]
    pub fn observer_master_port(mut self, port: u16) -> Self {
        self.has_own_addresses = true;
        self.line("observerMasterPort", port)
    }

    /// Lets a quorum of the voters create the ensemble, for a test that starts the others later or never.
    #[must_use]
    pub fn quorum_bootstrap(self) -> Self {
        self.line("ringkeeper.bootstrapNeedsAll", false)
    }

    /// Makes the last `count` members observers.
    #[must_use]
    pub fn observers(mut self, count: usize) -> Self {
        self.observers = count;
        self
    }

    /// Allocates the ports on which `count` members reach each other.
    pub(super) fn allocate_peers(&self, count: usize) -> Vec<Peer> {
        let voters = count
            .checked_sub(self.observers)
            .expect("there are no more observers than members");
        (0..count).map(|index| self.allocate_peer(index, voters)).collect()
    }

    /// Allocates an admin address for each of `count` members, or none if the admin port is disabled.
    pub(super) fn allocate_admin_addresses(&self, count: usize) -> Vec<SocketAddr> {
        if !self.has_admin_port {
            return Vec::new();
        }
        (0..count).map(|_| free_address()).collect()
    }

    /// Returns the settings of the member `index` in an ensemble of `peers`.
    pub(super) fn of_member(
        &self,
        index: usize,
        peers: &[Peer],
        admin_address: Option<SocketAddr>,
    ) -> server::Settings {
        let mut settings = self.each.clone().logged();
        for peer in peers {
            settings = settings.line(&peer.key(), peer);
        }

        if peers[index].is_observer {
            settings = settings.line("peerType", "observer");
        }
        if let Some(address) = admin_address {
            settings = settings.admin_port(address);
        }
        if let Some(host) = self.hosts.get(index) {
            settings = settings.host(host);
        }
        if let Some(driver) = self.drivers.get(index) {
            settings = settings.driver(*driver);
        }
        settings
    }

    fn allocate_peer(&self, index: usize, voters: usize) -> Peer {
        let server_id = index + 1;
        let (quorum_address, election_port) = if let Some(host) = self.hosts.get(index) {
            (host.at(HOST_QUORUM_PORT), HOST_ELECTION_PORT)
        } else {
            let mut address = free_address();
            if self.has_own_addresses {
                let last_octet = u8::try_from(server_id).expect("an ensemble is small");
                address.set_ip(Ipv4Addr::new(127, 0, 0, last_octet).into());
            }
            (address, free_address().port())
        };
        Peer {
            server_id,
            quorum_address,
            election_port,
            is_observer: index >= voters,
        }
    }
}

/// A member as the other members see it. It is displayed as the value of its `server.N` line.
#[derive(Debug)]
pub(super) struct Peer {
    server_id: usize,
    pub(super) quorum_address: SocketAddr,
    pub(super) election_port: u16,
    pub(super) is_observer: bool,
}

impl Peer {
    /// Returns the key of the member's line in zoo.cfg.
    pub(super) fn key(&self) -> String {
        format!("server.{}", self.server_id)
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = if self.is_observer { ":observer" } else { "" };
        write!(f, "{}:{}{role}", self.quorum_address, self.election_port)
    }
}

//! The members of one program, which reach each other through relays (`crate::relay`). Clients reach them directly.

use std::io;
use std::net::SocketAddr;

use support::server::free_address;
use support::volume::{Volume, VolumeConfig};

use super::{etcd, failover};
use crate::relay::Relays;
use crate::server::{Program, Server};
use crate::{Setup, warm_up};

/// Running members, by their client protocol.
pub(super) enum Members {
    ZooKeeper(Vec<Server>),
    Etcd(etcd::Cluster),
}

impl Members {
    /// Starts `count` members, or a standalone server, and warms JVMs up. With `volume`, each gets a volume of its own.
    pub(super) fn start(
        program: &Program,
        count: usize,
        setup: &Setup,
        relays: &mut Relays,
        volume: Option<VolumeConfig>,
    ) -> io::Result<Self> {
        if *program == Program::Etcd {
            let cluster = etcd::Cluster::start(setup, count, volume, |address| relays.add(address))?;
            return Ok(Self::Etcd(cluster));
        }
        let servers = Server::start_each(program, &setup.base, &member_lists(count, relays)?, volume)?;
        warm_up::until_steady(program, setup, &warm_up::pass(&servers, setup))?;
        Ok(Self::ZooKeeper(servers))
    }

    /// Returns the client addresses, with the leader's first.
    pub(super) fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        let mut addresses = match self {
            Self::ZooKeeper(servers) => servers.iter().map(Server::address).collect(),
            Self::Etcd(cluster) => cluster.addresses().to_vec(),
        };
        let leader = match self {
            Self::ZooKeeper(servers) if servers.len() == 1 => 0,
            Self::ZooKeeper(servers) => failover::find(servers, "leader")?,
            Self::Etcd(cluster) => cluster.wait_for_leader()?,
        };
        addresses.swap(0, leader);
        Ok(addresses)
    }

    /// Returns the members' volumes, if they have any.
    pub(super) fn volumes(&self) -> Vec<&Volume> {
        match self {
            Self::ZooKeeper(servers) => servers.iter().filter_map(Server::volume).collect(),
            Self::Etcd(cluster) => cluster.volumes(),
        }
    }
}

/// Returns the `server.N` lines of each member. Its own line has the port on which it listens, and the other lines have
/// the relays to the others. Elections are not delayed. A standalone server has no such lines.
pub(super) fn member_lists(count: usize, relays: &mut Relays) -> io::Result<Vec<String>> {
    let mut lists = vec![String::new(); count];
    if count == 1 {
        return Ok(lists);
    }
    for listed in 0..count {
        let direct = free_address();
        let relayed = relays.add(direct)?;
        let election_port = free_address().port();
        for (reader, list) in lists.iter_mut().enumerate() {
            let address = if reader == listed { direct } else { relayed };
            list.push_str(&format!("server.{}={address}:{election_port}\n", listed + 1));
        }
    }
    Ok(lists)
}

//! Two network namespaces, one for servers and one for clients, with a link of limited rate towards the clients.
//!
//! A relay on loopback cannot replace it. Sockets there get buffers of megabytes, so no reply would wait in a server.

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use support::namespace::{Kind, Namespace};
use support::needs;

/// The address at which the clients reach the servers.
pub(crate) const SERVERS_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 78, 0, 1);
const CLIENTS_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 78, 0, 2);
/// The queue has room for what all sockets pass to it, so that no packet is lost.
const SHAPER: &str = "tbf rate 400mbit burst 256kb limit 256mb";

/// The link and its two ends.
pub(crate) struct Link {
    servers: Namespace,
    clients: Namespace,
}

impl Link {
    /// Creates the link. Panics if that is not permitted.
    pub(crate) fn new() -> Link {
        needs::root();
        needs::programs(&["ip", "tc"]);
        let script = format!(
            "ip link set lo up && ip link add wire up type veth peer name far && \
             ip address add {SERVERS_ADDRESS}/24 dev wire && tc qdisc add dev wire root {SHAPER}"
        );
        let servers = Namespace::hold(Kind::Net, &script, &[]);

        let script = format!(
            "nsenter --target {} --net ip link set far netns $$ && \
             ip address add {CLIENTS_ADDRESS}/24 dev far && ip link set far up",
            servers.process_id()
        );
        let clients = Namespace::hold(Kind::Net, &script, &[]);
        Link { servers, clients }
    }

    /// Moves this thread to the servers' end. The threads and processes that it starts later are there too.
    pub(crate) fn enter_servers(&self) -> io::Result<()> {
        enter(&self.servers)
    }

    /// Moves this thread to the clients' end.
    pub(crate) fn enter_clients(&self) -> io::Result<()> {
        enter(&self.clients)
    }
}

fn enter(namespace: &Namespace) -> io::Result<()> {
    let file = File::open(namespace.folder().join("ns/net"))?;
    Ok(move_into_link_name_space(
        file.as_fd(),
        Some(LinkNameSpaceType::Network),
    )?)
}

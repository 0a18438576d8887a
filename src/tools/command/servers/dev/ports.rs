//! Chooses the ports of a `dev` ensemble, and reserves them while it exists.
//!
//! A member needs some time to listen on its ports, and releases them when it exits. So a port that is free may still
//! belong to another `dev`.
//!
//! Invariant: no two ensembles have the same port, and the kernel assigns a reserved port to no other socket. Only a
//! program that asks for the port by its number can take it.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::thread;
use std::time::{Duration, Instant};

use client::connect_string::Address;
use output::errln;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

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

/// The ports of one member.
#[derive(Clone, Copy)]
pub(super) struct Ports {
    pub client: u16,
    pub admin: u16,
    pub quorum: u16,
    pub election: u16,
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

/// The ports of all members. Dropping it ends their reservation.
pub(super) struct EnsemblePorts {
    members: Vec<Ports>,
    _reservations: Vec<Reservation>,
}

impl EnsemblePorts {
    /// Reserves the ports of `count` members. Each kind of port is numbered consecutively, as far as those ports are
    /// free. `first_port` is the value of `--port`.
    pub(crate) fn reserve(count: u8, first_port: Option<u16>) -> io::Result<EnsemblePorts> {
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
        let mut reservations = Vec::new();
        let mut reserve = |first: u16, index: u8| -> io::Result<u16> {
            let wanted = match first {
                ANY_PORT => ANY_PORT,
                _ => first.checked_add(index.into()).unwrap_or(ANY_PORT),
            };
            let reservation = reserve_or_any(wanted, deadline)?;
            let port = reservation.port;
            reservations.push(reservation);
            Ok(port)
        };

        let mut members = Vec::new();
        for index in 0..count {
            members.push(Ports {
                client: reserve(first.client, index)?,
                admin: reserve(first.admin, index)?,
                quorum: reserve(first.quorum, index)?,
                election: reserve(first.election, index)?,
            });
        }
        Ok(EnsemblePorts {
            members,
            _reservations: reservations,
        })
    }

    /// Returns the ports of each member.
    pub(crate) fn members(&self) -> &[Ports] {
        &self.members
    }
}

/// A port on 127.0.0.1, on which a member can listen.
struct Reservation {
    port: u16,
    /// A socket that is bound with `SO_REUSEADDR`, and never listens. The kernel does not assign its port, but a
    /// server, which sets that option too, can bind it. So can another `dev`.
    _socket: OwnedFd,
    /// An abstract socket that is named after the port, and excludes every other `dev`. Like the port, the name is
    /// shared by all users of a network namespace, and is released when this process dies.
    _lock: UnixDatagram,
}

impl Reservation {
    /// Reserves the port `wanted`. Fails with [`io::ErrorKind::AddrInUse`] if it has a listener or a reservation.
    fn new(wanted: u16) -> io::Result<Reservation> {
        let socket = rustix::net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        sockopt::set_socket_reuseaddr(&socket, true)?;
        rustix::net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, wanted))?;
        let port = SocketAddrV4::try_from(rustix::net::getsockname(&socket)?)?.port();

        let name = SocketAddr::from_abstract_name(format!("ringkeeper-dev-port-{port}"))?;
        Ok(Reservation {
            port,
            _socket: socket,
            _lock: UnixDatagram::bind_addr(&name)?,
        })
    }
}

/// Reserves the port `wanted`, or any free port if that one is still unavailable at `deadline`.
fn reserve_or_any(wanted: u16, deadline: Instant) -> io::Result<Reservation> {
    reserve_before(wanted, deadline).or_else(|error| {
        errln!("port {wanted} is not available, so another port is used: {error}");
        reserve_before(ANY_PORT, Instant::now() + PORTS_TIMEOUT)
    })
}

/// Reserves the port `wanted`, and retries until `deadline` while it is in use.
fn reserve_before(wanted: u16, deadline: Instant) -> io::Result<Reservation> {
    loop {
        match Reservation::new(wanted) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                thread::sleep(PORTS_PAUSE);
            }
            reserved => return reserved,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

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
        assert_eq!(reserve_or_any(port, far_deadline).unwrap().port, port);
        releasing.join().unwrap();
    }

    #[test]
    fn a_reserved_port_admits_a_server_but_no_second_reservation() {
        let reservation = Reservation::new(ANY_PORT).unwrap();
        let port = reservation.port;
        assert_ne!(reserve_or_any(port, Instant::now()).unwrap().port, port);

        // The server closes its connection first, so the port stays in TIME_WAIT.
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        let client = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
        drop(listener.accept().unwrap());
        drop(client);
        drop(listener);
        drop(reservation);

        // A child that another test is starting can hold the sockets for a moment.
        let deadline = Instant::now() + Duration::from_secs(30);
        assert_eq!(reserve_or_any(port, deadline).unwrap().port, port);
    }
}

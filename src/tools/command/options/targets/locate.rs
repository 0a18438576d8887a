//! Finds a server's admin port from a client address or a server id (`status::identity`). All functions block.
//!
//! Only a protected member list needs a session. Otherwise this also works at a member that is draining or has no
//! leader.
//!
//! Invariant: nothing is guessed. A server counts as a member only if it reports that member's id. In addition, either
//! the user must have named the server, or it must report the same ensemble id as the named servers.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backup::admin_client::{Location, Locator};
use client::connect_string::{Address, ConnectString};
use client::internal::roster::{Roster, list_addresses};
use client::internal::transport::{self, Stream};
use client::internal::{Port, diagnose};
use client::members;
use client::survey::survey;
use futures_lite::future;
use shell::member_list::id_list;
use status::identity::{COMMAND, INSTANCE_HEADER, Identity};
use zab::config::EnsembleConfig;

use crate::error::CommandError;
use crate::options::client::ClientArguments;
use crate::options::credentials::{Auth, Credentials};

/// The timeout for connecting, and for each read.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum length of a response's first line. An identity has about 120 bytes.
const LINE_LEN_MAX: u64 = 1024;
/// The timeout of the session that reads a protected member list.
const SESSION_TIMEOUT_MS: u32 = 10_000;

/// Why a server's admin port cannot be found.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LocateError {
    #[error("this is a client port of ZooKeeper or an older Ringkeeper; select the server by its admin address")]
    Unsupported,
    #[error(
        "this is a client port, at which member {id} has responded; to select that member, pass `{id} --server {server}`"
    )]
    ClientPort { id: u64, server: Address },
    #[error(
        "no server provides the member list without credentials; pass --auth-file, or list the members in --server instead of --all"
    )]
    NoMemberList,
    #[error("cannot read the member list: {0}. Listing the members in --server avoids that")]
    UnreadableList(String),
    #[error("member {id}: there is no such member; the members are {}", id_list(.members))]
    UnknownId { id: u64, members: Vec<u64> },
    /// The member list lacks an id. The message omits that id, because the admin client adds it.
    #[error("there is no such member; the members are {}", id_list(.0))]
    NotListed(Vec<u64>),
    #[error("both {0} and {1} have this id; pass an admin address instead")]
    Ambiguous(Address, Address),
    /// Holds the problem of each server.
    #[error("cannot look up members; check --server: {}", .0.join("; "))]
    NoMemberResponds(Vec<String>),
    #[error("the servers belong to different ensembles; list only one ensemble in --server")]
    SeveralEnsembles,
    #[error("{cause}. Check that the member runs, and list its client address in --server")]
    Unconfirmed { cause: String },
    #[error("the server has no admin port; set admin.enableServer=true")]
    NoAdminPort,
}

/// Turns a function that finds an admin port into the locator of an admin client. If the function returns `None`, the
/// client connects to its own address.
pub(super) fn locator(locate: impl Fn() -> Result<Option<Location>, LocateError> + Send + Sync + 'static) -> Locator {
    Arc::new(move || locate().map_err(|error| error.to_string()))
}

/// Returns a locator for an address that is either a client port or an admin port.
pub(super) fn any_port(server: Address) -> Locator {
    let is_admin_port = AtomicBool::new(false);
    locator(move || {
        if is_admin_port.load(Ordering::Relaxed) {
            return Ok(None);
        }
        // A failed probe is treated as an empty response. The admin client then connects to `server` directly, and
        // reports the cause if that fails too.
        let line = probe(&server).unwrap_or_default();
        if line.starts_with(b"Zookeeper version") || line.starts_with(b"This ZooKeeper") {
            return Err(LocateError::Unsupported);
        }
        is_admin_port.store(line.starts_with(b"HTTP/"), Ordering::Relaxed);
        match serde_json::from_slice(&line) {
            Ok(identity) => location(&server, &identity).map(Some),
            Err(_) => Ok(None),
        }
    })
}

/// Returns whether a Ringkeeper server reports its identity at `server`.
pub(super) fn is_client_port(server: &Address) -> bool {
    probe(server).is_ok_and(|line| serde_json::from_slice::<Identity>(&line).is_ok())
}

/// Fails if `server` is the client port of a member, and names that member.
pub(super) fn reject_client_port(server: &Address) -> Result<(), LocateError> {
    // If the probe fails, the admin client reports the cause when it connects.
    let line = probe(server).unwrap_or_default();
    match serde_json::from_slice(&line) {
        Ok(Identity { id: Some(id), .. }) => Err(LocateError::ClientPort {
            id,
            server: server.clone(),
        }),
        _ => Ok(()),
    }
}

/// Returns the ids of all members, and at least one.
pub(super) fn member_ids(servers: &[Address], auth: Option<&Auth>) -> Result<Vec<u64>, LocateError> {
    let mut ensemble = Ensemble::ask(servers)?;
    ensemble.read_withheld_list(auth)?;
    let ids: Vec<u64> = ensemble.listed.into_keys().collect();
    if ids.is_empty() {
        return Err(LocateError::NoMemberList);
    }
    Ok(ids)
}

/// Fails if the member list lacks one of `ids`. A list that is unavailable is no error, because a command may retry.
pub(super) fn check_ids(servers: &[Address], auth: Option<&Auth>, ids: &[u64]) -> Result<(), LocateError> {
    let Ok(members) = member_ids(servers, auth) else {
        return Ok(());
    };
    match ids.iter().find(|id| !members.contains(id)) {
        Some(&id) => Err(LocateError::UnknownId { id, members }),
        None => Ok(()),
    }
}

/// Finds the admin port of the member `id`.
pub(super) fn member(servers: &[Address], auth: Option<&Auth>, id: u64) -> Result<Location, LocateError> {
    let mut ensemble = Ensemble::ask(servers)?;
    // A named member needs no list. It may be draining, and would then refuse the session.
    let is_named = ensemble.named.iter().any(|(_, identity)| identity.id == Some(id));
    if !is_named {
        ensemble.read_withheld_list(auth)?;
    }

    let listed = ensemble.listed_member(id);
    let named = ensemble.named.iter().filter(|(_, identity)| identity.id == Some(id));
    // Prefer the address in the member list, because an address that the user has named may belong to a proxy on
    // another host.
    let mut found = listed.iter().chain(named);
    let Some((server, identity)) = found.next() else {
        return Err(listed.expect_err("a listed member would have been found"));
    };
    match found.find(|(_, other)| other.instance != identity.instance) {
        Some((other, _)) => Err(LocateError::Ambiguous(server.clone(), other.clone())),
        None => location(server, identity),
    }
}

/// What the servers that the user has named report.
struct Ensemble {
    id: Option<u64>,
    /// The members among those servers that have responded.
    named: Vec<(Address, Identity)>,
    /// The client address of each member. Empty if the servers withhold the member list.
    listed: BTreeMap<u64, Address>,
}

impl Ensemble {
    fn ask(servers: &[Address]) -> Result<Ensemble, LocateError> {
        let mut named = Vec::new();
        let mut problems = Vec::new();
        let responses = future::block_on(survey(servers, identify));
        for (server, response) in servers.iter().zip(responses) {
            match response {
                Ok(Identity { id: None, .. }) => {
                    problems.push(format!("{server} is standalone, so select it by its admin address"));
                }
                Ok(identity) => named.push((server.clone(), identity)),
                Err(error) => problems.push(format!("{server}: {error}")),
            }
        }

        let responding: Vec<Address> = named.iter().map(|(server, _)| server.clone()).collect();
        let first_responding = responding.first().ok_or(LocateError::NoMemberResponds(problems))?;
        let ids: BTreeSet<u64> = named.iter().filter_map(|(_, identity)| identity.ensemble).collect();
        if ids.len() > 1 {
            return Err(LocateError::SeveralEnsembles);
        }

        let mut roster = Roster::default();
        future::block_on(roster.ask(&responding));
        let listed = roster.list.map(|list| addresses_by_id(&list, first_responding));

        Ok(Ensemble {
            id: ids.first().copied(),
            named,
            listed: listed.unwrap_or_default(),
        })
    }

    /// Reads the member list in a session, if the servers have withheld it and the user has credentials.
    fn read_withheld_list(&mut self, auth: Option<&Auth>) -> Result<(), LocateError> {
        if let Some(auth) = auth
            && self.listed.is_empty()
        {
            let servers: Vec<Address> = self.named.iter().map(|(server, _)| server.clone()).collect();
            let list = read_list(&servers, auth).map_err(|error| LocateError::UnreadableList(error.text))?;
            self.listed = addresses_by_id(&list, &servers[0]);
        }
        Ok(())
    }

    /// Returns the listed address of member `id`, and the identity of the server there. Fails unless that server
    /// confirms both the member's id and the ensemble's id.
    fn listed_member(&self, id: u64) -> Result<(Address, Identity), LocateError> {
        if self.listed.is_empty() {
            let cause = "no server provides the member list without credentials".to_owned();
            return Err(LocateError::Unconfirmed { cause });
        }
        let Some(server) = self.listed.get(&id) else {
            return Err(LocateError::NotListed(self.listed.keys().copied().collect()));
        };

        let is_member = |found: &Identity| found.id == Some(id) && self.id.is_some() && found.ensemble == self.id;
        let cause = match identify(server) {
            Ok(found) if is_member(&found) => return Ok((server.clone(), found)),
            Ok(_) => format!("the server at {server} does not confirm that it is this member"),
            Err(error) => format!("{server}: {error}"),
        };
        Err(LocateError::Unconfirmed { cause })
    }
}

/// Reads the member list in a session with these credentials.
fn read_list(servers: &[Address], auth: &Auth) -> Result<EnsembleConfig, CommandError> {
    let arguments = ClientArguments {
        server: ConnectString {
            servers: servers.to_vec(),
            chroot: Box::default(),
        },
        credentials: Credentials(Some(auth.clone())),
        auth: None,
        acl: None,
        session_timeout: SESSION_TIMEOUT_MS,
    };
    let client = arguments.client();
    let read = async { members::current(&client).await.map_err(CommandError::from) };
    arguments.drive(&client, future::or(read, arguments.fail_if_unreachable(&client)))
}

/// Returns the client address of each member. One without a client port is assumed to use that of `known`.
fn addresses_by_id(list: &EnsembleConfig, known: &Address) -> BTreeMap<u64, Address> {
    let addresses = list_addresses(list, known).into_iter();
    addresses.map(|(id, address)| (id.to_u64(), address)).collect()
}

/// Returns the admin port that a server has reported at its client address `server`.
fn location(server: &Address, identity: &Identity) -> Result<Location, LocateError> {
    let admin = identity.admin.ok_or(LocateError::NoAdminPort)?;
    let host = if admin.ip().is_unspecified() {
        server.host.clone()
    } else {
        admin.ip().to_string().into()
    };
    let address = Address {
        host,
        port: admin.port(),
    };
    Ok(Location {
        address,
        host: server.host.clone(),
        marker: (INSTANCE_HEADER, identity.instance.clone()),
    })
}

/// Asks a client port for the server's identity. An error names the cause.
fn identify(server: &Address) -> io::Result<Identity> {
    let error = match probe(server) {
        Ok(line) => match serde_json::from_slice(&line) {
            Ok(identity) => return Ok(identity),
            Err(_) => io::Error::other(LocateError::Unsupported),
        },
        Err(error) => error,
    };

    if let Some(diagnosis) = diagnose(server, Port::Client, transport::process_wide()) {
        return Err(io::Error::other(diagnosis.to_string()));
    }
    match transport::explain(&error) {
        Some(explanation) => Err(io::Error::other(explanation)),
        None => Err(error),
    }
}

/// Sends a request to which both a client port and an HTTP port respond, and returns the first line of the response.
fn probe(server: &Address) -> io::Result<Vec<u8>> {
    // Use the first address that accepts the connection, or else report the error of the last one.
    let mut socket = Err(io::Error::other("the name has no address"));
    for address in (&*server.host, server.port).to_socket_addrs()? {
        socket = socket.or_else(|_| TcpStream::connect_timeout(&address, TIMEOUT));
    }
    let socket = socket?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let mut stream = Stream::open(socket, &server.host)?;
    stream.write_all(format!("{COMMAND} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut line = Vec::new();
    BufReader::new(stream.take(LINE_LEN_MAX)).read_until(b'\n', &mut line)?;
    Ok(line)
}

//! The options that select the servers of `drain`, `rebalance` and `backup`, which work through admin ports.
//!
//! Invariant: as for every other command, `--server` takes precedence over `RINGKEEPER_CONNECT`, and that over the
//! server on this host.

pub(crate) mod locate;

use std::env;
use std::str::FromStr;

use backup::admin_client::AdminClient;
use clap::Args;
use client::connect_string::{Address, ConnectString, ConnectStringError};
use client::internal::transport;
use hyper::Uri;

use super::credentials::Auth;
use locate::LocateError;

const VARIABLE: &str = "RINGKEEPER_CONNECT";
const LOCAL_CLIENT_PORT: &str = "127.0.0.1:2181";
const LOCAL_ADMIN_PORT: &str = "127.0.0.1:8080";

#[derive(Debug, Args)]
pub(crate) struct Targets {
    /// The servers to use: a connect string, or admin addresses or URLs. [environment: RINGKEEPER_CONNECT] [default:
    /// 127.0.0.1:2181, or the admin port 127.0.0.1:8080 if no Ringkeeper responds there]
    #[arg(long, value_name = "HOST:PORT[,HOST:PORT…]")]
    server: Vec<Servers>,
    /// Use all members of the ensemble, not only those in --server.
    #[arg(long, conflicts_with = "member")]
    all: bool,
    /// Use only the members with these server ids.
    #[arg(long, value_name = "ID[,ID…]", value_delimiter = ',')]
    member: Vec<u64>,
}

/// Why the options select no server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TargetError {
    #[error(transparent)]
    Syntax(#[from] ServersError),
    #[error("{VARIABLE}: {0}")]
    Variable(ServersError),
    #[error("{0} names several servers; pass a server id, and the list in --server")]
    SeveralServers(String),
    #[error("an https URL requires TLS; pass --tls with the server's CA certificate")]
    NeedsTls,
    #[error("the address is empty; pass HOST:PORT")]
    Empty,
    #[error(transparent)]
    Locate(#[from] LocateError),
}

impl Targets {
    /// Returns a client for each selected server, and at least one. `auth` is needed for a protected member list.
    pub(crate) fn clients(&self, auth: Option<&Auth>) -> Result<Vec<AdminClient>, TargetError> {
        let servers = ensemble(&self.server)?;
        if self.all || !self.member.is_empty() {
            let ids = if self.all {
                locate::member_ids(&servers, auth)?
            } else {
                locate::check_ids(&servers, auth, &self.member)?;
                self.member.clone()
            };
            return Ok(ids.into_iter().map(|id| member(servers.clone(), auth, id)).collect());
        }

        // ZooKeeper cannot be asked for its admin port, and a local server may have another client port or need TLS there.
        let is_default = self.server.is_empty() && connect_variable().is_none();
        if is_default && !servers.iter().any(locate::is_client_port) {
            return Ok(vec![AdminClient::new(LOCAL_ADMIN_PORT)]);
        }
        let client = |server: Address| AdminClient::new(&server.to_string()).with_locator(locate::any_port(server));
        Ok(servers.into_iter().map(client).collect())
    }
}

/// A connect string, or a list of addresses and URLs. A chroot and the paths of URLs are ignored.
#[derive(Clone, Debug)]
pub(crate) struct Servers {
    addresses: Vec<Address>,
    needs_tls: bool,
}

/// Why a text is not a list of servers.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServersError {
    #[error(transparent)]
    ConnectString(#[from] ConnectStringError),
    #[error("expected a URL with a port, as in http://one.example:8080/")]
    Url,
}

impl FromStr for Servers {
    type Err = ServersError;

    fn from_str(text: &str) -> Result<Servers, ServersError> {
        if !text.contains("://") && !text.is_empty() {
            let addresses = ConnectString::from_str(text)?.servers;
            return Ok(Servers {
                addresses,
                needs_tls: false,
            });
        }

        let mut servers = Servers {
            addresses: Vec::new(),
            needs_tls: false,
        };
        for url in text.split(',').map(str::trim).filter(|url| !url.is_empty()) {
            let url = parse_url(url).ok_or(ServersError::Url)?;
            servers.addresses.push(url.address);
            servers.needs_tls |= url.is_https;
        }
        Ok(servers)
    }
}

/// Returns the servers in `option`, or else those in the environment, or else the one on this host.
pub(crate) fn ensemble(option: &[Servers]) -> Result<Vec<Address>, TargetError> {
    if !option.is_empty() {
        return addresses(option);
    }
    let servers = connect_variable().as_deref().unwrap_or(LOCAL_CLIENT_PORT).parse();
    addresses(&[servers.map_err(TargetError::Variable)?])
}

/// Returns a client for the member `id` of the ensemble at `servers`.
pub(crate) fn member(servers: Vec<Address>, auth: Option<&Auth>, id: u64) -> AdminClient {
    let auth = auth.cloned();
    let locator = locate::locator(move || locate::member(&servers, auth.as_ref(), id).map(Some));
    AdminClient::new(&format!("member {id}")).with_locator(locator)
}

/// Returns a client for one admin address or URL. A client address is rejected, because it may belong to a proxy.
pub(crate) fn admin_address(text: &str) -> Result<AdminClient, TargetError> {
    let servers = addresses(&[text.parse()?])?;
    let Ok([server]) = <[Address; 1]>::try_from(servers) else {
        return Err(TargetError::SeveralServers(text.to_owned()));
    };

    let client = AdminClient::new(&server.to_string());
    let locator = locate::locator(move || {
        locate::reject_client_port(&server)?;
        Ok(None)
    });
    Ok(client.with_locator(locator))
}

/// Returns the addresses in all `lists`, and at least one.
fn addresses(lists: &[Servers]) -> Result<Vec<Address>, TargetError> {
    if lists.iter().any(|list| list.needs_tls) && transport::process_wide().is_none() {
        return Err(TargetError::NeedsTls);
    }
    if lists.iter().all(|list| list.addresses.is_empty()) {
        return Err(TargetError::Empty);
    }
    Ok(lists.iter().flat_map(|list| list.addresses.clone()).collect())
}

/// Returns the connect string in the environment. An empty variable is treated as unset.
fn connect_variable() -> Option<String> {
    env::var_os(VARIABLE)
        .filter(|value| !value.is_empty())
        .map(|value| value.to_string_lossy().into_owned())
}

/// The parts of a URL that select a server.
struct Url {
    address: Address,
    is_https: bool,
}

/// Parses an `http` or `https` URL with a port. The scheme may be omitted.
fn parse_url(text: &str) -> Option<Url> {
    let url = Uri::from_str(text).ok()?;
    let is_https = match url.scheme_str() {
        None | Some("http") => false,
        Some("https") => true,
        Some(_) => return None,
    };
    let address = Address {
        host: url.host()?.trim_matches(['[', ']']).into(),
        port: url.port_u16()?,
    };
    Some(Url { address, is_https })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the addresses that these values of `--server` select.
    fn names(server: &[&str]) -> Result<Vec<String>, TargetError> {
        let server = server.iter().map(|text| text.parse()).collect::<Result<_, _>>()?;
        let targets = Targets {
            server,
            all: false,
            member: Vec::new(),
        };
        let clients = targets.clients(None)?;
        Ok(clients.iter().map(|client| client.address().to_owned()).collect())
    }

    #[test]
    fn connect_strings_and_urls_are_accepted() {
        assert_eq!(names(&["a:1, b/x,y", "", "c:3"]).unwrap(), ["a:1", "b:2181", "c:3"]);
        assert_eq!(names(&["http://[::1]:1/#tree,b:2"]).unwrap(), ["[::1]:1", "b:2"]);
    }

    #[test]
    fn empty_and_unusable_addresses_are_rejected() {
        for text in ["", "://", "ftp://a:1", "http://a:99999", "HTTPS://a:1"] {
            assert!(names(&[text]).is_err(), "{text}");
        }
    }
}

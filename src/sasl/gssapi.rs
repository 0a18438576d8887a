//! GSSAPI (RFC 4752): a client shows a ticket of Kerberos, and both agree to sign nothing afterwards.
//!
//! ```text
//! client  a ticket                                  server  its own proof, if the client wants one
//! client  nothing                                   server  signed: no layer, 65,536 bytes
//! client  signed: no layer, whom it wants to be     server  success
//! ```
//! Whom a client wants to be is not looked at: it is whose ticket it shows. Ours names nobody else, and needs no proof in return: who has
//! signed the offer could read the ticket.

use std::ffi::OsString;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};

use crate::sys::{Context, Credentials, GssError};

/// No security layer, and what ZooKeeper says of the longest message of one.
const OFFER: [u8; 4] = [1, 1, 0, 0];
/// What a host's name is put in place of.
const HOST: &str = "_HOST";
/// No security layer.
const CHOICE: u8 = 1;

/// Who servers are to Kerberos.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Service {
    /// A principal; `_HOST` stands for the host of each.
    pub principal: Box<str>,
    /// The host's own name counts, whatever it was called by.
    pub is_canonical: bool,
}

impl Service {
    /// The one at `host`. Takes long where names are looked up.
    fn at(&self, host: &str) -> String {
        let host = if self.is_canonical { canonical(host) } else { host.to_owned() };
        self.principal.replace(HOST, &host.to_lowercase())
    }
}

/// A host's own name, by the system's resolver; `host` itself where it has none. Takes long.
pub fn canonical(host: &str) -> String {
    let addresses = (host, 0).to_socket_addrs().ok();
    let address = addresses.and_then(|addresses| addresses.map(|address| address.ip()).min_by_key(IpAddr::is_ipv6));
    address.and_then(|address| dns_lookup::lookup_addr(&address).ok()).unwrap_or_else(|| host.to_owned())
}

/// Where a client's tickets come from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Source {
    /// The KDC, asked with the keys in this file. Tickets stay in memory, and are renewed when half their time is over.
    Keytab(PathBuf),
    /// Somebody else, who puts them into this file; without one, where the system has them.
    Cache(Option<PathBuf>),
}

/// Who a client is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Client {
    /// `None`: whose the first key or ticket is.
    pub principal: Option<Box<str>>,
    /// Where its tickets come from.
    pub source: Source,
}

/// A client's exchange, which begins with its ticket.
#[derive(Debug)]
pub struct Introduction {
    context: Context,
    /// What to say first.
    pub ticket: Vec<u8>,
}

impl Introduction {
    /// Gets a ticket for the server at `host`. Takes long where the KDC has to be asked.
    ///
    /// # Errors
    /// When there is none.
    pub fn begin(client: &Client, service: &Service, host: &str) -> Result<Introduction, GssError> {
        let server = service.at(host);
        let begun = Introduction::for_server(client, &server);
        begun.map_err(|error| GssError(format!("there is no ticket for {server}: {error}")))
    }

    fn for_server(client: &Client, server: &str) -> Result<Introduction, GssError> {
        let principal = client.principal.as_deref();
        let credentials = match &client.source {
            Source::Keytab(path) => {
                let (tickets, keytab) = (OsString::from("MEMORY:ringkeeper"), path.as_os_str());
                Credentials::of_client(principal, &[(c"client_keytab", keytab), (c"ccache", &tickets)])?
            }
            Source::Cache(Some(path)) => Credentials::of_client(principal, &[(c"ccache", path.as_os_str())])?,
            Source::Cache(None) => Credentials::of_client(principal, &[])?,
        };
        let mut context = Context::default();
        let ticket = context.initiate(&credentials, server)?;
        Ok(Introduction { context, ticket })
    }

    /// Answers the server's offer.
    ///
    /// # Errors
    /// When it is not the server's, or not to sign nothing.
    pub fn agree(&self, offer: &[u8]) -> Result<Vec<u8>, GssError> {
        match self.context.unwrap(offer)?.first() {
            Some(offered) if offered & CHOICE != 0 => self.context.wrap(&[CHOICE, 0, 0, 0]),
            _ => Err(GssError("the server wants messages signed or sealed, which ZooKeeper never does".to_owned())),
        }
    }
}

/// One client's exchange, as a server has it.
#[derive(Debug, Default)]
pub struct Exchange {
    context: Context,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Stage {
    #[default]
    Ticket,
    /// The client has our proof.
    Proven,
    /// It has the offer.
    Offered,
}

/// What a token leads to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// Go on with this.
    Said(Vec<u8>),
    /// It is this principal.
    Known(String),
}

/// Whether tickets can be read with a keytab.
///
/// # Errors
/// Why not.
pub fn check(keytab: &Path) -> Result<(), GssError> {
    Credentials::of_keytab(keytab).map(drop)
}

impl Exchange {
    /// Judges what the client says. Takes long: files are read, and names may be looked up.
    ///
    /// # Errors
    /// When the client has proven nothing.
    pub fn step(&mut self, keytab: &Path, token: &[u8]) -> Result<Answer, GssError> {
        match self.stage {
            Stage::Ticket => {
                // Each time anew: keytabs are replaced.
                let (proof, is_complete) = self.context.accept(&Credentials::of_keytab(keytab)?, token)?;
                match (is_complete, proof.is_empty()) {
                    (true, true) => self.offer(),
                    (true, false) => {
                        self.stage = Stage::Proven;
                        Ok(Answer::Said(proof))
                    }
                    (false, _) => Ok(Answer::Said(proof)),
                }
            }
            Stage::Proven => self.offer(),
            Stage::Offered => {
                let choice = self.context.unwrap(token)?;
                match (choice.first(), self.context.peer()) {
                    (Some(&CHOICE), Some(peer)) => Ok(Answer::Known(peer.to_owned())),
                    _ => Err(GssError(
                        "the client wants its messages signed or sealed, which ZooKeeper never does".to_owned(),
                    )),
                }
            }
        }
    }

    fn offer(&mut self) -> Result<Answer, GssError> {
        self.stage = Stage::Offered;
        self.context.wrap(&OFFER).map(Answer::Said)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_has_its_hosts_name() {
        let at = |principal: &str, is_canonical, host| Service { principal: principal.into(), is_canonical }.at(host);
        assert_eq!(at("zk/_HOST@REALM", false, "One.Example"), "zk/one.example@REALM");
        assert_eq!(at("zk/_HOST", true, "127.0.0.1"), "zk/localhost");
        assert_eq!(at("zk/_HOST", true, "no.such.host.invalid"), "zk/no.such.host.invalid");
        assert_eq!(at("zk/fixed", true, "127.0.0.1"), "zk/fixed");
    }
}

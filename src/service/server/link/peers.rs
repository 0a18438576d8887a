//! The other members' hosts, and the means to authenticate a connection: TLS (`tls.rs`) and SASL (`login.rs`).

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use config::{MemberLoginMethod, MemberTicket};
use futures_lite::future;
use net::buffer::Pool;
use net::conn::{Connection, ConnectionOptions, Handshakes};
use net::dns::Resolver;
use output::logging::log_throttle::LogThrottle;
use runtime::blocking::ThreadPool;
use runtime::notify::Notify;
use runtime::{clock, sleep};
use sasl::gssapi::GssContext;

use super::dial::{DialTarget, dial, with_handshake_timeout};
use super::messages::Reached;
use super::{LinkError, LinkSettings};

/// Concurrent calls to the resolver, or to Kerberos. A call can hang long after its caller has timed out.
const BLOCKING_CALLS_MAX: usize = 32;
/// The shortest and the longest pause between background lookups of the members' hosts.
const REFRESH_PAUSE_MIN: Duration = Duration::from_secs(1);
const REFRESH_PAUSE_MAX: Duration = Duration::from_secs(10);
/// The interval between checks of our tickets. A check takes less than a millisecond unless a ticket has to be renewed.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// What a link knows about its peers.
pub(super) struct Peers {
    pub(super) settings: LinkSettings,
    pub(super) pool: Rc<Pool>,
    /// The hosts of the current members.
    pub(super) hosts: RefCell<Box<[Box<str>]>>,
    pub(super) names: Resolver,
    /// Notified when the addresses of the members may have changed.
    pub(super) names_outdated: Notify,
    /// Runs TLS handshakes.
    pub(super) handshakes: Handshakes,
    /// Calls that obtain our Kerberos tickets. Limited separately, so that a hung KDC does not block the verification
    /// of peers.
    ticket_requests: ThreadPool,
    /// Calls that verify the Kerberos tickets of peers.
    pub(super) ticket_checks: ThreadPool,
    /// Throttles the logging of failed logins.
    failed_logins: RefCell<LogThrottle>,
}

impl Peers {
    /// Creates the state without any hosts. The replica sends them later.
    pub(super) fn new(settings: LinkSettings, pool: Rc<Pool>) -> Peers {
        Peers {
            hosts: RefCell::default(),
            names: Resolver::new(
                ThreadPool::parallel("names", BLOCKING_CALLS_MAX),
                settings.names.clone(),
            ),
            names_outdated: Notify::default(),
            handshakes: Handshakes::default(),
            ticket_requests: ThreadPool::parallel("tickets", BLOCKING_CALLS_MAX),
            ticket_checks: ThreadPool::parallel("tickets", BLOCKING_CALLS_MAX),
            failed_logins: RefCell::new(LogThrottle::of_members()),
            settings,
            pool,
        }
    }

    /// Replaces the hosts of the members, and looks up their addresses soon.
    pub(super) fn set_hosts(&self, hosts: Box<[Box<str>]>) {
        self.hosts.replace(hosts);
        self.names_outdated.notify();
    }

    /// Returns the socket options of all connections between members.
    pub(super) fn connection_options(&self) -> ConnectionOptions {
        ConnectionOptions {
            keepalive: self.settings.keepalive,
            retransmits_early: true,
        }
    }

    /// Connects, and performs the TLS handshake if TLS is enabled.
    pub(super) async fn connect(&self, target: &DialTarget) -> Result<(Connection, Reached), LinkError> {
        let (connection, reached) = dial(target, &self.names, self.connection_options(), &self.pool).await?;
        with_handshake_timeout(self.secure_dialled(&connection, &target.host, reached)).await?;
        Ok((connection, reached))
    }

    /// Keeps the last known addresses of the members current.
    pub(super) async fn refresh_names(self: Rc<Self>) {
        loop {
            let mut has_names = false;
            for host in self.hosts.borrow().iter() {
                has_names |= self.names.refresh(host);
            }

            // If all hosts are IP addresses, there is nothing to refresh until the list changes.
            if has_names {
                sleep(REFRESH_PAUSE_MIN).await;
                future::or(self.names_outdated.wait(), sleep(REFRESH_PAUSE_MAX)).await;
            } else {
                self.names_outdated.wait().await;
            }
        }
    }

    /// Keeps a valid ticket for every member, if Kerberos is in use.
    pub(super) async fn renew_tickets(self: Rc<Self>) {
        let own = self.settings.login.as_ref().and_then(|login| login.own.as_ref());
        let Some(MemberLoginMethod::Ticket(ticket)) = own else {
            return;
        };

        loop {
            sleep(CHECK_INTERVAL).await;
            let hosts: BTreeSet<Box<str>> = self.hosts.borrow().iter().cloned().collect();
            for host in hosts {
                if let Err(reason) = self.ticket(ticket, &host).await
                    && self.should_log_for(&host, &reason)
                {
                    tracing::warn!("{host} may be unreachable if the leader fails: {reason}");
                }
            }
        }
    }

    /// Gets a ticket for the member at `host`.
    ///
    /// # Errors
    /// No ticket could be obtained in time.
    pub(super) async fn ticket(&self, ticket: &MemberTicket, host: &str) -> Result<GssContext, LinkError> {
        let ticket = ticket.clone();
        let host = host.to_owned();
        let begin = move || GssContext::begin(&ticket.client, &ticket.service, &host);
        let pending = self.ticket_requests.run(begin);
        let requested = async {
            match pending.await {
                Ok(begun) => begun.map_err(LinkError::other),
                Err(error) => Err(format!("cannot get a Kerberos ticket: {error}").into()),
            }
        };
        with_handshake_timeout(requested).await.map_err(|reason| match reason {
            LinkError::HandshakeTimedOut => "cannot get a Kerberos ticket: timed out waiting for the KDC".into(),
            _ => reason,
        })
    }

    /// Records a failure, and returns whether to log it. The same failure is not logged again for a while.
    pub(super) fn should_log(&self, peer: SocketAddr, reason: &LinkError) -> bool {
        self.should_log_for(&peer.ip().to_string(), reason)
    }

    fn should_log_for(&self, host: &str, reason: &LinkError) -> bool {
        let mut failed_logins = self.failed_logins.borrow_mut();
        failed_logins.on_failed(host, &reason.to_string(), clock::monotonic())
    }
}

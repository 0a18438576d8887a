//! Listens on the election port and the quorum port.
//!
//! Each port has a task that resolves the member's own host name, binds, and accepts connections. After an error it
//! starts over with backoff, for up to `bind_retries` seconds. An accepted connection resets that time. The first
//! delays are short, because the kernel closes the sockets of a killed server asynchronously, and a restarted server
//! may be faster.
//!
//! Unlike in ZooKeeper, the quorum port is always open. A member that is not the leader closes the connections it gets
//! there.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::future;
use net::listener::{ListenAddress, ListenOptions, Listener};
use runtime::sleep;

use super::Endpoint;
use super::links::Links;
use super::messages::MemberPort;
use crate::process::signals::StopReason;
use crate::start::port;
use crate::task::notify::Notify;

/// The first retry delay, which doubles up to the maximum.
const PAUSE_FIRST: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The listen backlog. It can be small, because there are few members.
const BACKLOG: i32 = 256;

impl Links {
    /// Spawns a task that listens on each member port.
    pub(super) fn listen(self: &Rc<Self>) {
        let election = self.settings.election.iter().map(|at| (MemberPort::Election, at));
        let quorum = self.settings.quorum.iter().map(|at| (MemberPort::Quorum, at));
        for (member_port, at) in election.chain(quorum) {
            let shut = Rc::new(Notify::default());
            self.shut.borrow_mut().push(Rc::clone(&shut));
            let (links, at) = (Rc::clone(self), at.clone());
            runtime::spawn(async move {
                let failed = future::or(async { Some(listen_with_retries(&links, member_port, &at).await) }, async {
                    shut.wait().await;
                    None
                });
                if let Some(error) = failed.await {
                    let (name, advice) = (name(member_port), port::advice(at.port, &error));
                    links.stop.set(StopReason::Fatal(format!("cannot listen on {at} for {name}: {error}{advice}")));
                }
            })
            .detach();
        }
    }
}

/// Returns the port's purpose, for log messages.
fn name(member_port: MemberPort) -> &'static str {
    match member_port {
        MemberPort::Election => "elections",
        MemberPort::Quorum => "the quorum",
    }
}

/// Accepts connections, retrying after errors. Returns the last error once the retry time is used up.
///
/// # Cancel safety
/// If cancelled, a connection that arrives at the same time may be lost without being closed.
async fn listen_with_retries(links: &Rc<Links>, member_port: MemberPort, at: &Endpoint) -> io::Error {
    let patience = links.settings.bind_retries.map(|retries| PAUSE_MAX * retries);
    let mut pause = PAUSE_FIRST;
    let mut failing_since = None;
    loop {
        let error = match accept(links, member_port, at, &mut failing_since).await {
            Ok(never) => match never {},
            Err(error) => error,
        };
        let since = *failing_since.get_or_insert_with(|| {
            tracing::warn!("cannot listen on {at} for {}: {error}; trying again", name(member_port));
            pause = PAUSE_FIRST;
            Instant::now()
        });
        if patience.is_some_and(|patience| since.elapsed() >= patience) {
            return error;
        }
        sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
}

/// Binds and accepts until an error occurs. Each accepted connection resets `failing_since`.
async fn accept(
    links: &Rc<Links>,
    member_port: MemberPort,
    at: &Endpoint,
    failing_since: &mut Option<Instant>,
) -> io::Result<std::convert::Infallible> {
    let options = ListenOptions { backlog: BACKLOG, connection: links.options() };
    let listener = Listener::bind(address(links, at).await?, &options, &links.pool)?;
    let bound = listener.local_addr()?;
    tracing::info!(address = %bound, "listening for {}", name(member_port));
    let _listed = ListeningGuard::new(links, member_port, bound);
    loop {
        let accepted = listener.accept_any().await?;
        *failing_since = None;
        links.on_accepted(member_port, accepted);
        // Without a yield, the ring would not be polled as long as connections are pending.
        runtime::yield_now().await;
    }
}

/// Resolves the endpoint. Uses the host's first address, because peers will pick that one too.
async fn address(links: &Links, at: &Endpoint) -> io::Result<ListenAddress> {
    let Some(host) = &at.host else { return Ok(ListenAddress::Any { port: at.port }) };
    let addresses = links.names.resolve(host, at.port).await;
    Ok(ListenAddress::At(addresses.map_err(|reason| io::Error::other(String::from(reason)))?[0]))
}

/// Keeps an address in `Links::listening` until dropped.
struct ListeningGuard<'l>(&'l Links, (MemberPort, SocketAddr));

impl<'l> ListeningGuard<'l> {
    fn new(links: &'l Links, member_port: MemberPort, address: SocketAddr) -> ListeningGuard<'l> {
        links.listening.borrow_mut().push((member_port, address));
        ListeningGuard(links, (member_port, address))
    }
}

impl Drop for ListeningGuard<'_> {
    fn drop(&mut self) {
        self.0.listening.borrow_mut().retain(|listed| *listed != self.1);
    }
}

//! The tasks of one thread: its mailbox, the health checks, the member list and, on the first thread, the listeners.

use std::future::poll_fn;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_channel::{Receiver, Sender};
use client::connect_string::Address;
use futures_channel::oneshot;
use net::listener::{Accepted, ListenOptions, Listener, retry_while_in_use};
use runtime::Task;

use crate::admission::{Admission, Permit};
use crate::config::Config;
use crate::core::Status;
use crate::greeting;
use crate::member_list::MemberList;
use crate::members::{Hosts, Membership};
use crate::metrics::{Rejection, Report};
use crate::options::{ProxyProtocol, Server};
use crate::worker::Worker;

/// How often the member list is derived again without a known reason, because host names may have changed.
const LIST_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// How often the thread checks for a reason to derive the member list again.
const LIST_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long no member may be in step before the configured servers are tried again. It outlasts an ordinary election.
const FALL_BACK_AFTER: Duration = Duration::from_secs(1);

/// The values of `is_secure`: whether the clients of a port must use TLS.
const PLAINTEXT: bool = false;
const SECURE: bool = true;

/// A message to a thread. The mailbox is bounded by the limits on client and HTTP connections.
pub(crate) enum Message {
    /// A client to serve. `is_secure` is whether it must use TLS.
    Client {
        accepted: Accepted,
        is_secure: bool,
        permit: Permit,
    },
    /// New settings.
    Reload(Arc<Config>),
    /// A request for the thread's state.
    Report(oneshot::Sender<Report>),
}

/// A client port cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {cause}")]
pub struct ListenError {
    address: Address,
    cause: io::Error,
}

/// Serves until the mailbox is closed.
pub(crate) async fn run(worker: Rc<Worker>, mailbox: Receiver<Message>) {
    let _tasks = [
        runtime::spawn(follow_members(Rc::clone(&worker))),
        runtime::spawn(tick(Rc::clone(&worker))),
        runtime::spawn(check_health(Rc::clone(&worker))),
    ];
    while let Ok(message) = mailbox.recv().await {
        match message {
            Message::Client {
                accepted,
                is_secure,
                permit,
            } => {
                // This fails if the client has already disconnected.
                if let Ok(client) = accepted.bind(&worker.dialer.buffers) {
                    greeting::spawn(&worker, client, is_secure, permit);
                }
            }
            Message::Reload(config) => reload(&worker, config),
            // The send fails if the HTTP request has timed out.
            Message::Report(reply) => drop(reply.send(worker.report())),
        }
    }
}

/// Opens the client ports, and returns the tasks that distribute their connections among the threads.
pub(crate) async fn listen(
    worker: &Rc<Worker>,
    admission: &Arc<Admission>,
    threads: &[Sender<Message>],
) -> Result<Vec<Task<()>>, ListenError> {
    let config = Arc::clone(&worker.config());
    let mut tasks = Vec::new();
    let plaintext_port = (&config.options.listen, PLAINTEXT);
    let tls_port = (&config.options.secure_listen, SECURE);
    for (address, is_secure) in [plaintext_port, tls_port] {
        let Some(address) = address else { continue };
        let listeners = bind(worker, address).await.map_err(|cause| ListenError {
            address: address.clone(),
            cause,
        })?;
        for listener in listeners {
            let address = listener
                .local_addr()
                .map_or_else(|_| address.to_string(), |bound| bound.to_string());
            tracing::info!(%address, tls = is_secure, "listening for clients");
            let accepting = accept(
                Rc::clone(worker),
                listener,
                is_secure,
                Arc::clone(admission),
                threads.to_vec(),
            );
            tasks.push(runtime::spawn(accepting));
        }
    }
    Ok(tasks)
}

/// Listens on each IP address that `address` resolves to. Waits briefly for a port that is in use.
async fn bind(worker: &Worker, address: &Address) -> io::Result<Vec<Listener>> {
    let all = resolve(address)?;
    retry_while_in_use(|| Listener::bind_each(&all, &ListenOptions::default(), &worker.dialer.buffers)).await
}

/// Resolves an address to listen on. This blocks, so it is only for the start.
pub(crate) fn resolve(address: &Address) -> io::Result<Vec<SocketAddr>> {
    let mut all: Vec<_> = (&*address.host, address.port).to_socket_addrs()?.collect();
    all.sort();
    all.dedup();
    Ok(all)
}

/// Accepts clients, and passes each to the thread that has the fewest.
async fn accept(
    worker: Rc<Worker>,
    listener: Listener,
    is_secure: bool,
    admission: Arc<Admission>,
    threads: Vec<Sender<Message>>,
) {
    loop {
        let accepted = listener.accept_any().await.expect("the listening socket stays open");
        let connections_max = worker.config().options.max_connections;
        let Some(permit) = admission.admit(connections_max) else {
            worker.reject(None, Rejection::Connections, None);
            continue;
        };

        let mailbox = &threads[permit.thread];
        // The mailbox is closed only when the proxy stops.
        let _ = mailbox.try_send(Message::Client {
            accepted,
            is_secure,
            permit,
        });
    }
}

/// Applies new settings to one thread.
fn reload(worker: &Worker, config: Arc<Config>) {
    let is_known = |server: &Server| {
        let name = server.address.to_string();
        worker.pool.borrow().members().any(|member| member.name == name)
    };
    let has_new_list = config.options.server != worker.config().options.server;
    // If the new list has none of the current members, it may describe another ensemble. Forget the known
    // configuration, because its version could make the new ensemble's configuration look outdated.
    if has_new_list && !config.options.server.iter().any(is_known) {
        worker.membership.replace(Membership::default());
    }
    worker.set_config(config);
}

/// Runs the pool's health checks at each interval.
async fn tick(worker: Rc<Worker>) {
    let mut has_skipped = false;
    loop {
        let interval = Duration::from_millis(worker.config().options.check_interval_ms.unsigned_abs());
        let due = runtime::now() + interval;
        runtime::sleep_until(due).await;
        // A late tick means that the proxy itself was paused, and the members' answers may be waiting unread. Skip that
        // tick, so that those answers are read before any check counts as overdue. Two ticks in a row are never
        // skipped, so the checks continue on an overloaded thread.
        let skips = !has_skipped && runtime::since(due) > interval;
        has_skipped = skips;
        if !skips {
            worker.pool.borrow_mut().on_tick(worker.now());
            worker.perform_actions();
        }
    }
}

/// Sends and receives on the health connections.
async fn check_health(worker: Rc<Worker>) {
    loop {
        poll_fn(|cx| worker.poll_checks(cx)).await;
        runtime::yield_now().await;
    }
}

/// Keeps the pool's member list current, and adds the fallbacks while no member is in step.
async fn follow_members(worker: Rc<Worker>) {
    let mut current = MemberList::default();
    let mut applied_config = Arc::clone(&worker.config());
    let mut in_step_at = runtime::now();
    loop {
        let config = Arc::clone(&worker.config());
        let members = derive_list(&worker, &config).await;

        let refresh_at = runtime::now() + LIST_REFRESH_INTERVAL;
        loop {
            if is_any_in_step(&worker, &members) {
                in_step_at = runtime::now();
            }
            let mut list = MemberList::new(&members);
            let mut addresses = Vec::new();
            if runtime::since(in_step_at) >= FALL_BACK_AFTER {
                let configured = &config.options.server;
                let names = configured.iter().map(|server| server.address.host.clone()).collect();
                addresses = list.add_fallbacks(configured, &look_up(&worker, names).await);
            }

            worker.pool.borrow_mut().set_configured_addresses(addresses);
            let is_new_choice = worker.pool.borrow_mut().set_choice(&config.ensemble);
            if is_new_choice || list != current {
                set_members(&worker, &list);
                current = list;
            }
            // Report a reload only now, so that the pool cannot follow an address which the reload has removed.
            if !Arc::ptr_eq(&applied_config, &config) {
                applied_config = Arc::clone(&config);
                worker.pool.borrow_mut().on_reload(worker.now());
            }

            runtime::sleep(LIST_POLL_INTERVAL).await;
            let is_stale = worker.take_list_is_stale();
            if is_stale || runtime::now() >= refresh_at {
                break;
            }
        }
    }
}

fn is_any_in_step(worker: &Worker, servers: &[Server]) -> bool {
    let is_listed = |name: &str| servers.iter().any(|server| server.address.to_string() == name);
    worker
        .pool
        .borrow()
        .members()
        .any(|member| member.status == Status::InStep && is_listed(&member.name))
}

/// Replaces the pool's members.
fn set_members(worker: &Rc<Worker>, list: &MemberList) {
    let weighted = list.weighted();
    let names: Vec<&str> = weighted.iter().map(|(name, _)| *name).collect();

    tracing::info!(members = names.join(","), "using a new member list");
    worker.pool.borrow_mut().set_members(&weighted, worker.now());
    worker.pool.borrow_mut().mark_fallbacks(|name| list.is_fallback(name));
    worker.perform_actions();
}

/// Returns the last known addresses of the host `names`.
async fn look_up(worker: &Worker, names: Vec<Box<str>>) -> Hosts {
    let mut hosts = Hosts::new();
    for name in names {
        if let Ok(addresses) = worker.dialer.resolver.cached(&name).await {
            hosts.insert(name, addresses);
        }
    }
    hosts
}

/// Returns the members to use, sorted by address. It resolves host names to recognize the configured servers.
async fn derive_list(worker: &Worker, config: &Config) -> Vec<Server> {
    let options = &config.options;
    if options.fixed_members {
        return options.server.clone();
    }
    let names = worker.membership.borrow().hosts(&options.server);
    let hosts = look_up(worker, names).await;

    let uses_other_ports = options.tls.is_some() || options.proxy_protocol == ProxyProtocol::Always;
    let mut list = worker
        .membership
        .borrow_mut()
        .list(&options.server, uses_other_ports, &hosts);
    list.sort_by(|left, right| left.address.cmp(&right.address));
    list.dedup_by(|left, right| left.address == right.address);
    list
}

//! Starts the server's executors from a plan, and waits for them to stop.
//!
//! [`run`] creates the mailboxes and starts one thread per executor, and the heartbeat thread of an ensemble member. It
//! returns when all of them have ended.
//!
//! Invariant: no client is served until every tree has all acknowledged writes. On a signal, the server stops accepting
//! requests, makes those in flight durable, answers them, and exits with code 0.

pub mod dump;
pub mod port;

use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::{process, thread};

use client::transport;
use config::{Config, EffectiveSetting, Membership, TlsStores, without_secrets};
use futures_channel::oneshot;
use output::cause::with_cause;
use runtime::{Driver, Executor};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tls::verify::explain_to_client;
use tuning::{Plan, Role};

use crate::admin::balance::Balancing;
use crate::admin::tls::AdminTls;
use crate::admin::{self, AdminState, PageHistory, RestoreGate};
use crate::backup_source::BackupChannels;
use crate::error::RunError;
use crate::executor::shared::Shared;
use crate::executor::wiring::Wiring;
use crate::executor::{ExecutorContext, run_executor, wiring};
use crate::link::{ACCEPTED_MAX, Endpoint, LinkSettings, LinkTls, heartbeat};
use crate::process::reload::{Reloader, Reloads};
use crate::process::signals::{Stop, StopReason};
use crate::process::systemd;
use crate::security::audit;
use crate::security::certificates::Certificates;
use crate::serve::four_letter::TRACE_MASK_DEFAULT;
use crate::task::request_channel::RequestChannel;
use dump::ThreadDump;

/// The exit code after a panic on any thread. It is the same as for a panic on the main thread.
const PANIC_EXIT: i32 = 101;

/// How a server run ended, if it did not fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ended {
    /// It was stopped by a signal.
    Stopped,
    /// It must be restarted with restored data.
    Restored,
}

/// Runs a server until it is stopped. `greeting` is printed once it is listening, and `settings` are shown on the admin
/// port. If there is a `reloader`, SIGHUP reloads the configuration.
///
/// # Errors
/// The server failed to start, or had to stop.
pub fn run(
    config: Config,
    settings: Vec<EffectiveSetting>,
    plan: &Plan,
    greeting: Option<String>,
    reloader: Option<Reloader>,
) -> Result<Ended, RunError> {
    disable_core_dumps();
    let audit = config.local.audit.clone();
    if let Some(file) = audit.as_ref().and_then(|audit| audit.file.as_ref()) {
        audit::open(file).map_err(|source| RunError::Audit { file: file.clone(), source })?;
    }
    let tls = config.local.tls.as_ref();
    let certificates = tls.map(|tls| certificates_of(&tls.stores, "clients")).transpose()?;
    if let Some(certificates) = certificates.clone().filter(|_| config.local.client_port == 0) {
        transport::enable(move || certificates.client(), explain_to_client);
    }
    let dump = ThreadDump::default();
    let reloads = reloader.as_ref().map_or_else(Reloads::default, Reloader::reloads);
    let stop = Stop::on_signals(dump.clone(), reloader).map_err(|source| RunError::Runtime(source.into()))?;
    let serve_cores = plan.holders(Role::Serve).count();
    let link = config.membership.as_ref().map(link_settings).transpose()?;
    let has_peers = config.membership.is_some();
    let shared = Arc::new(Shared::new(serve_cores, TRACE_MASK_DEFAULT));
    let (desk, views, copies) = (RequestChannel::default(), RequestChannel::default(), BackupChannels::default());
    let file = config.local.file.as_deref().and_then(without_secrets);
    let operators_tls = match &config.local.operators.tls {
        Some(rules) => {
            let (client_port, certificates) = (certificates.clone(), certificates_of(&rules.stores, "operators")?);
            Some(AdminTls { rules: rules.clone(), certificates, client_port })
        }
        None => None,
    };
    let restore_gate = RestoreGate::default();
    admin::start(AdminState {
        secure: operators_tls,
        config: config.clone(),
        file,
        settings,
        desk: desk.clone(),
        views: views.clone(),
        copies: copies.clone(),
        reloads: reloads.clone(),
        shared: Arc::clone(&shared),
        stop: stop.clone(),
        last_snapshot: Mutex::default(),
        last_restore: Mutex::default(),
        restore_gate: restore_gate.clone(),
        record: PageHistory::default(),
        balancing: Balancing::default(),
    });
    systemd::notify_when_ready(desk.clone());
    let common = ExecutorContext {
        config,
        layout: plan.to_string(),
        greeting,
        stop,
        shared,
        desk,
        views,
        copies,
        reloads,
        certificates,
        serve_cores,
        link,
        has_peers,
    };
    let stop = common.stop.clone();
    let ended = run_plan(plan, common, &dump);
    restore_gate.on_stopped();
    audit.iter().for_each(audit::end);
    ended?;
    Ok(if stop.reason() == Some(StopReason::Restored) { Ended::Restored } else { Ended::Stopped })
}

/// Disables core dumps, which would write private keys, passwords and user data to disk. The hard limit is unchanged,
/// so an operator can enable them with `prlimit`.
fn disable_core_dumps() {
    // Lowering one's own soft limit is always allowed.
    let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), ..getrlimit(Resource::Core) });
}

/// Starts each executor of the plan on its own thread, and waits until all have ended. The main thread runs none, so it
/// keeps the process's CPU affinity even if the executors are pinned.
fn run_plan(plan: &Plan, common: ExecutorContext, dump: &ThreadDump) -> Result<(), RunError> {
    let mut wirings = wiring::wire(plan);
    let (running, finished) = oneshot::channel();
    let heartbeat = wiring::wire_heartbeat(plan, &mut wirings).zip(common.link.clone());
    let heartbeat =
        heartbeat.map(|(wiring, link)| spawn_heartbeat(wiring, link, common.stop.clone(), finished)).transpose()?;
    let mut threads = Vec::new();
    for (executor, wiring) in plan.executors.iter().zip(wirings) {
        let (planned, common, dump, roles) = (executor.clone(), common.clone(), dump.clone(), roles(executor));
        let thread = thread::Builder::new().name(thread_name(&roles)).spawn(move || {
            let _guard = EndProcessOnPanic;
            let (stop, place) = (common.stop.clone(), dump.register(roles));
            let ended = create_executor(&planned, common.config.local.driver)
                .and_then(|executor| executor.run(run_executor(common, wiring, place)));
            if let Err(error) = &ended {
                stop.set(StopReason::Fatal(with_cause(error)));
            }
            ended
        });
        threads.push(thread.map_err(|source| RunError::Runtime(source.into()))?);
    }
    let join = |thread: JoinHandle<_>| thread.join().expect("a panic exits the process");
    let mut ended: Vec<_> = threads.into_iter().map(join).collect();
    drop(running);
    ended.extend(heartbeat.map(join));
    finish(ended)
}

/// Starts the heartbeat thread, which runs until the sender of `finished` is dropped. It is not pinned, so that a busy
/// core cannot delay it, and it uses epoll, which needs no locked memory.
fn spawn_heartbeat(
    wiring: Wiring,
    settings: LinkSettings,
    stop: Stop,
    finished: oneshot::Receiver<()>,
) -> Result<JoinHandle<Result<(), RunError>>, RunError> {
    let thread = thread::Builder::new().name("heartbeat".to_owned()).spawn(move || {
        let _guard = EndProcessOnPanic;
        let executor = Executor::new(Some(Driver::Epoll));
        let executor = executor.inspect_err(|error| _ = stop.set(StopReason::Fatal(with_cause(error))))?;
        executor.run(async {
            let ends = wiring.connect(&Rc::default()).await.link.expect("the thread is wired like a link");
            heartbeat::run(settings, ends, stop, async { _ = finished.await }).await;
        });
        Ok(())
    });
    thread.map_err(|source| RunError::Runtime(source.into()))
}

/// Creates an executor on this thread, and logs its driver.
fn create_executor(planned: &tuning::Executor, driver: Option<Driver>) -> Result<Executor, RunError> {
    let executor = Executor::planned(planned, driver).map_err(|error| match driver {
        Some(_) => RunError::Runtime(format!("{error}; set ringkeeper.runtime=auto to use another driver").into()),
        None => error.into(),
    })?;
    tracing::info!(roles = roles(planned), driver = %executor.driver(), reason = executor.reason(), "runtime chosen");
    Ok(executor)
}

fn certificates_of(stores: &TlsStores, of: &'static str) -> Result<Certificates, RunError> {
    Certificates::start(stores.clone(), of).map_err(|error| RunError::Fatal(error.to_string()))
}

/// Builds the settings of the link role.
pub(crate) fn link_settings(membership: &Membership) -> Result<LinkSettings, RunError> {
    let tls = match &membership.tls {
        Some(rules) => Some(LinkTls { rules: rules.clone(), certificates: certificates_of(&rules.stores, "members")? }),
        None => None,
    };
    let me = membership.me();
    let host = (!membership.listen.on_all_addresses).then(|| me.host.clone());
    let endpoint = |port| vec![Endpoint { host: host.clone(), port }];
    Ok(LinkSettings {
        tls,
        election: endpoint(me.election_port),
        quorum: endpoint(me.quorum_port),
        bind_retries: membership.listen.bind_retries,
        keepalive: membership.listen.keep_alive,
        login: membership.login.clone(),
        accepted_max: ACCEPTED_MAX,
    })
}

/// Combines the results of all executors. An executor that stopped because another failed returns `Fatal`, so other
/// errors take precedence: they have the original cause.
fn finish(ended: Vec<Result<(), RunError>>) -> Result<(), RunError> {
    let (fatal, others): (Vec<_>, Vec<_>) =
        ended.into_iter().filter_map(Result::err).partition(|error| matches!(error, RunError::Fatal(_)));
    match others.into_iter().chain(fatal).next() {
        Some(error) => Err(error),
        None => {
            tracing::info!("stopped");
            Ok(())
        }
    }
}

/// Exits the process if its thread panics. Otherwise the remaining roles would wait forever for the dead one.
struct EndProcessOnPanic;

impl Drop for EndProcessOnPanic {
    fn drop(&mut self) {
        if thread::panicking() {
            process::exit(PANIC_EXIT);
        }
    }
}

fn roles(executor: &tuning::Executor) -> String {
    let roles: Vec<&str> = executor.roles.iter().map(|role| role.name()).collect();
    roles.join("+")
}

/// Returns the thread name for `roles`, truncated to the kernel's limit of 15 bytes.
fn thread_name(roles: &str) -> String {
    roles.chars().take(15).collect()
}

#[cfg(test)]
mod tests;

//! Start and stop: from a plan to executors that serve, and back to a quiet disk.
//!
//! Flow       wire -> one thread per executor (`executor::live`) -> (signal) -> every executor ends -> exit.
//! Invariant  nothing is served before everything that was ever acknowledged is in every tree; on a signal nothing new is
//!            taken, what is in flight is made durable and answered, and the process ends with 0.

pub mod dump;
pub mod port;

use std::sync::{Arc, Mutex};
use std::{process, thread};

use client::secure;
use config::{Config, Effective, Membership, Stores, without_secrets};
use output::cause::with_cause;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tls::verify::explain_to_client;
use tuning::{Plan, Role};

use crate::admin::secure::Secure;
use crate::admin::{self, Office, Record, RestoreGate};
use crate::backup_source::Copies;
use crate::error::RunError;
use crate::executor::shared::Shared;
use crate::executor::{Common, live, wiring};
use crate::link::{ACCEPTED_MAX, Endpoint, LinkSettings, LinkTls};
use crate::process::reload::{Reloader, Reloads};
use crate::process::signals::{Reason, Stop};
use crate::process::systemd;
use crate::security::audit;
use crate::security::certificates::Certificates;
use crate::serve::four_letter::TRACE_MASK_DEFAULT;
use crate::task::request_channel::Desk;
use dump::ThreadDump;

/// Exit code of a thread that panicked, as of a process whose main thread does.
const PANIC_EXIT: i32 = 101;

/// How a server has ended that could.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ended {
    /// As it was told to.
    Stopped,
    /// To start again, with other data.
    Restored,
}

/// Runs a server until it is told to stop. `greeting` is printed once it listens. Operators are shown the `settings`.
/// With a reloader, SIGHUP has it read the configuration again.
///
/// # Errors
/// When it cannot start, or had to stop by itself.
pub fn run(
    config: Config,
    settings: Vec<Effective>,
    plan: &Plan,
    greeting: Option<String>,
    reloader: Option<Reloader>,
) -> Result<Ended, RunError> {
    dump_no_core();
    let audit = config.local.audit.clone();
    if let Some(file) = audit.as_ref().and_then(|audit| audit.file.as_ref()) {
        audit::open(file).map_err(|source| RunError::Audit { file: file.clone(), source })?;
    }
    let tls = config.local.tls.as_ref();
    let certificates = tls.map(|tls| certificates_of(&tls.stores, "clients")).transpose()?;
    if let Some(certificates) = certificates.clone().filter(|_| config.local.client_port == 0) {
        secure::enable(move || certificates.client(), explain_to_client);
    }
    let dump = ThreadDump::default();
    let reloads = reloader.as_ref().map_or_else(Reloads::default, Reloader::reloads);
    let stop = Stop::on_signals(dump.clone(), reloader).map_err(|source| RunError::Runtime(source.into()))?;
    let serve_cores = plan.holders(Role::Serve).count();
    let link = config.membership.as_ref().map(link_settings).transpose()?;
    let has_peers = config.membership.is_some();
    let shared = Arc::new(Shared::new(serve_cores, TRACE_MASK_DEFAULT));
    let (desk, views, copies) = (Desk::default(), Desk::default(), Copies::default());
    let file = config.local.file.as_deref().and_then(without_secrets);
    let operators_tls = match &config.local.operators.tls {
        Some(rules) => {
            let (client_port, certificates) = (certificates.clone(), certificates_of(&rules.stores, "operators")?);
            Some(Secure { rules: rules.clone(), certificates, client_port })
        }
        None => None,
    };
    let restore_gate = RestoreGate::default();
    admin::start(Office {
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
        record: Record::default(),
    });
    systemd::tell_when_ready(desk.clone());
    let common = Common {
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
    let ended = follow(plan, common, &dump);
    restore_gate.on_stopped();
    audit.iter().for_each(audit::end);
    ended?;
    Ok(if stop.reason() == Some(Reason::Restored) { Ended::Restored } else { Ended::Stopped })
}

/// Memory holds private keys, passwords and everybody's data, which a core dump would leave on a disk. The hard limit stays, so
/// that an operator can allow one by `prlimit`.
fn dump_no_core() {
    // Lowering one's own soft limit is always allowed.
    let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), ..getrlimit(Resource::Core) });
}

/// Starts the executors of a plan, each on a thread, and waits until all have ended. The first thread keeps the CPUs that were given
/// to the process, where executors may be bound to one.
fn follow(plan: &Plan, common: Common, dump: &ThreadDump) -> Result<(), RunError> {
    let wirings = wiring::wire(plan);
    let mut threads = Vec::new();
    for (executor, wiring) in plan.executors.iter().zip(wirings) {
        let (builder, common, polls) = (runtime::builder(executor)?, common.clone(), executor.spin_us > 0);
        let (dump, roles) = (dump.clone(), roles(executor));
        let thread = thread::Builder::new().name(thread_name(&roles)).spawn(move || {
            let _guard = EndProcessOnPanic;
            let (stop, place) = (common.stop.clone(), dump.enrol(roles));
            let ended = runtime::make(builder, polls)
                .map_err(RunError::from)
                .and_then(|executor| runtime::run(&executor, live(common, wiring, place)));
            if let Err(error) = &ended {
                stop.set(Reason::Fatal(with_cause(error)));
            }
            ended
        });
        threads.push(thread.map_err(|source| RunError::Runtime(source.into()))?);
    }
    finish(threads.into_iter().map(|thread| thread.join().expect("a panic has ended the process")).collect())
}

fn certificates_of(stores: &Stores, of: &'static str) -> Result<Certificates, RunError> {
    Certificates::start(stores.clone(), of).map_err(|error| RunError::Fatal(error.to_string()))
}

/// Where a member listens for the others.
fn link_settings(membership: &Membership) -> Result<LinkSettings, RunError> {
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

/// What all executors came to. An executor that stops because another has failed says so as `Fatal`: the other knows why.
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

/// A role that is gone would leave the others waiting for it: the process ends as if its only thread had panicked.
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

/// As the kernel shows it, which takes 15 bytes.
fn thread_name(roles: &str) -> String {
    roles.chars().take(15).collect()
}

#[cfg(test)]
mod tests;

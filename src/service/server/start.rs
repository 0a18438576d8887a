//! Starts the server's executors from a plan, and waits for them to stop.
//!
//! [`run`] sets up what exists once in a process: signals, locks, the audit log, certificates and the admin port. It
//! then calls [`run_executors`], which the simulator calls too, and returns when all executors have ended.
//!
//! Invariant: no client is served until every tree has all acknowledged writes. On a signal, the server stops accepting
//! requests, makes those in flight durable, answers them, and exits with code 0.

mod executors;
mod zookeeper;

use std::net::SocketAddr;
use std::sync::Mutex;

use admin::balance::Balancing;
use admin::tls::AdminTls;
use admin::{AccessState, AdminState, PageHistory, RestoreGate};
use client::internal::transport;
use config::auto_limits::Copies;
use config::{AdminSettings, AdminTlsSettings, Config, EffectiveSetting, MemberVerifier, TlsStores, without_secrets};
use data_dir::host::OsHost;
use data_dir::offline::restored;
use data_dir::recovery;
use data_dir::recovery::data_paths::DataPaths;
use data_dir::recovery::zookeeper_watch::{ZooKeeperWatch, claim_from_zookeeper};
use futures_lite::future::block_on;
use net::buffer::Pool;
use process::dump::ThreadDump;
use process::error::RunError;
use process::reload::{Reloader, Reloads};
use process::signals::{Stop, StopReason};
use process::systemd;
use runtime::held_lock;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use security::audit;
use security::certificates::Certificates;
use storage::DirLock;
use tls::verify::explain_to_client;
use tuning::Plan;

use crate::executor::{ExecutorContext, client_ports};
pub use executors::run_executors;

/// How a server run ended, if it did not fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ended {
    /// It was stopped by a signal.
    Stopped,
    /// It must be restarted with restored data.
    Restored,
}

/// The optional parts of a server's start.
pub struct StartOptions {
    /// Printed once the server is listening.
    pub greeting: Option<String>,
    /// Reloads the configuration on SIGHUP. Without it, that signal stops the server.
    pub reloader: Option<Reloader>,
    /// The copies of the state for which the automatic limits leave memory, if those are more than the plan has.
    pub copies: Option<Copies>,
}

/// Runs a server until it is stopped. `greeting` is printed once it is listening, and `settings` are shown on the admin
/// port. If there is a `reloader`, SIGHUP reloads the configuration.
///
/// The data directories are normally unlocked when this returns. If a write still waits for a stalled disk, they stay
/// locked until it has ended, and another server cannot start on them before.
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
    let options = StartOptions {
        greeting,
        reloader,
        copies: None,
    };
    run_with(config, settings, plan, options)
}

/// Like [`run`], with all options.
///
/// # Errors
/// As for [`run`].
pub fn run_with(
    config: Config,
    settings: Vec<EffectiveSetting>,
    plan: &Plan,
    options: StartOptions,
) -> Result<Ended, RunError> {
    disable_core_dumps();
    random::check().map_err(|source| RunError::Runtime(source.into()))?;
    // Look the user up now, so that no executor waits for a directory service.
    status::host::user();
    let audit = config.local.audit.clone();
    if let Some(file) = audit.as_ref().and_then(|audit| audit.file.as_ref()) {
        audit::open(file).map_err(|source| RunError::Audit {
            file: file.clone(),
            source,
        })?;
    }

    let certificates = start_client_tls(&config)?;

    let dump = ThreadDump::default();
    let reloads = options
        .reloader
        .as_ref()
        .map_or_else(Reloads::default, Reloader::reloads);
    let stop = Stop::on_signals(dump.clone(), options.reloader).map_err(|source| RunError::Runtime(source.into()))?;
    let context = ExecutorContext::new(config, plan, stop.clone())?;
    let context = ExecutorContext {
        greeting: options.greeting,
        reloads,
        certificates,
        copies: options.copies.unwrap_or(context.copies),
        on_recovered: Some(claim_from_zookeeper),
        ..context
    };

    let restore_gate = RestoreGate::default();
    admin::start(admin_state(&context, settings, restore_gate.clone())?);
    systemd::notify_when_ready(context.status_queries.clone());

    let ended = claim_data(&context.config).and_then(|(locks, watch)| {
        let serve = || block_on(run_executors::<OsHost>(plan, context, &dump));
        held_lock::protect(locks, || zookeeper::while_watching(watch, &stop, serve))
    });
    restore_gate.on_stopped();
    if let Some(audit) = &audit {
        audit::end(audit);
    }
    ended?;

    match stop.reason() {
        Some(StopReason::Restored) => Ok(Ended::Restored),
        _ => Ok(Ended::Stopped),
    }
}

/// Binds the client ports, and releases them. Keeping them during a long import would make a TCP probe report that the
/// server is ready. Call this on an executor with epoll, because io_uring closes a socket late.
///
/// # Errors
/// If a port cannot be bound, as while ZooKeeper runs with the same configuration.
pub async fn check_client_ports(config: &Config) -> Result<(), RunError> {
    client_ports::listen(&config.local, &Pool::new()).await.map(drop)
}

/// Loads the certificates of the client port. Without a plaintext port, this process's own clients use them too.
fn start_client_tls(config: &Config) -> Result<Option<Certificates>, RunError> {
    let tls = config.local.tls.as_ref().or(config.local.unused_tls.as_ref());
    let certificates = tls.map(|tls| load_certificates(&tls.stores, "clients")).transpose()?;
    if let Some(certificates) = certificates.clone() {
        transport::set_suspended(config.local.client_port != 0);
        transport::enable(move || certificates.client(), explain_to_client);
    }
    Ok(certificates)
}

/// Disables core dumps, which would write private keys, passwords and user data to disk. The hard limit is unchanged,
/// so an operator can enable them with `prlimit`.
fn disable_core_dumps() {
    let limit = Rlimit {
        current: Some(0),
        ..getrlimit(Resource::Core)
    };
    // Lowering one's own soft limit is always allowed.
    let _ = setrlimit(Resource::Core, limit);
}

/// Puts restored data in place, and locks the directories against other servers until the locks are dropped.
fn claim_data(config: &Config) -> Result<(Vec<DirLock>, Option<ZooKeeperWatch>), RunError> {
    let paths = DataPaths::new(config);
    restored::activate(config)?;
    // Check before locking, because locking creates files.
    recovery::refuse_foreign_data(config, &paths)?;
    recovery::import_source::refuse_later_writes(config)?;
    let locks = recovery::lock(&paths, config)?;
    recovery::import_source::forget_export(config);
    let watch = ZooKeeperWatch::begin(config)?;
    if verifies_tickets(config) {
        sasl::gssapi::reserve(&config::kerberos::replay_cache(&config.local.data_dir));
    }
    Ok((locks, watch))
}

/// Returns whether clients or other members log in to this server with Kerberos.
fn verifies_tickets(config: &Config) -> bool {
    let member_login = config
        .membership
        .as_ref()
        .and_then(|membership| membership.login.as_ref());
    let is_for_members = member_login.is_some_and(|login| matches!(login.others, MemberVerifier::Tickets(_)));
    is_for_members || config.local.auth.sasl.keytab.is_some()
}

fn admin_state(
    context: &ExecutorContext,
    settings: Vec<EffectiveSetting>,
    restore_gate: RestoreGate,
) -> Result<AdminState, RunError> {
    let ExecutorContext {
        config,
        status_queries,
        node_queries,
        backups,
        reloads,
        shared,
        stop,
        certificates,
        ..
    } = context.clone();
    let secure = match &config.local.admin.tls {
        Some(rules) => {
            let client_port = certificates.filter(|_| config.local.tls.is_some());
            let certificates = load_certificates(&rules.stores, "operators")?;
            Some(AdminTls {
                rules: rules.clone(),
                certificates,
                client_port,
            })
        }
        None => None,
    };
    Ok(AdminState {
        secure,
        secure_metrics: secure_metrics(&config.local.admin)?,
        file: config.local.file.as_deref().and_then(without_secrets),
        config,
        settings,
        status_queries,
        node_queries,
        backups,
        reloads,
        shared,
        stop,
        last_snapshot: Mutex::default(),
        restore_gate,
        access: AccessState::default(),
        record: PageHistory::default(),
        balancing: Balancing::default(),
    })
}

/// Returns the address and the certificates of the metrics port for HTTPS, if that is configured and usable.
fn secure_metrics(settings: &AdminSettings) -> Result<Option<(SocketAddr, AdminTls)>, RunError> {
    let Some(https) = &settings.metrics_https else {
        return Ok(None);
    };
    let tls = AdminTls {
        certificates: load_certificates(&https.stores, "metrics")?,
        rules: AdminTlsSettings {
            is_forced: settings.metrics != Some(https.address),
            stores: https.stores.clone(),
        },
        client_port: None,
    };
    Ok(Some((https.address, tls)))
}

fn load_certificates(stores: &TlsStores, peers: &'static str) -> Result<Certificates, RunError> {
    Certificates::start(stores.clone(), peers).map_err(|error| RunError::Fatal(error.to_string()))
}

#[cfg(test)]
mod tests;

//! Starts, reloads and stops the proxy's threads.
//!
//! Invariant: [`Proxy::start`] returns only when every thread runs and every port is open.

use std::io;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use async_channel::Receiver;
use client::connect_string::Address;
use runtime::task_limit::explain_thread;
use runtime::{Driver, Executor};

use crate::admission::Admission;
use crate::config::Config;
use crate::core::Stats;
use crate::event_loop::{self, ListenError, Message};
use crate::http::{self, Monitored};
use crate::worker::Worker;
use crate::{port_check, warnings};

/// The file descriptors that are reserved for the process and the metrics port.
const DESCRIPTORS_RESERVED: usize = 16 + ::http::server::CONNECTIONS_MAX;
/// The file descriptors that are reserved for each thread's event loop, health connections and DNS lookups.
const DESCRIPTORS_PER_THREAD: usize = 32;

/// Why a proxy cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// This limit on open files leaves no descriptors for clients.
    #[error("the open-file limit of {0} is too low; raise it with ulimit -n or LimitNOFILE")]
    OpenFileLimit(usize),
    /// A client port cannot be opened.
    #[error(transparent)]
    ClientPort(#[from] ListenError),
    /// The metrics port cannot be opened.
    #[error("cannot listen on {address} for HTTP: {cause}")]
    MetricsPort {
        /// The value of `--metrics-listen`.
        address: Address,
        /// The error of the operating system.
        cause: io::Error,
    },
    /// A thread cannot be created.
    #[error(transparent)]
    Thread(io::Error),
    /// A thread's event loop cannot be created.
    #[error(transparent)]
    Executor(Box<dyn std::error::Error + Send + Sync>),
    /// A thread has panicked before it reported its start.
    #[error("a thread failed while it started")]
    Panicked,
}

/// A running proxy.
pub struct Proxy {
    config: Arc<Config>,
    /// The threads' mailboxes, the connection counts and what else the metrics port reports.
    shared: Arc<Monitored>,
    threads: Vec<JoinHandle<()>>,
}

/// What one of a proxy's serving threads needs. [`ProxyThread::run`] consumes it.
pub struct ProxyThread {
    /// The thread's position among the mailboxes. Thread 0 also accepts the clients.
    index: usize,
    config: Arc<Config>,
    /// The threads' mailboxes, the connection counts and what else the metrics port reports.
    shared: Arc<Monitored>,
    mailbox: Receiver<Message>,
}

/// Calls a function when it is dropped, which includes a panic.
struct OnDrop<F: Fn()> {
    action: F,
}

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.action)();
    }
}

impl Proxy {
    /// Starts the proxy. Each of its threads calls `on_exit` when it ends. A call before [`Proxy::stop`] means that a
    /// thread has failed.
    ///
    /// # Errors
    /// A port cannot be opened, or a thread or its event loop cannot be created.
    pub fn start(config: Config, on_exit: impl Fn() + Clone + Send + 'static) -> Result<Proxy, StartError> {
        let thread_count = config.threads();
        let descriptors_wanted = 0; // The proxy needs no fixed number, and uses as many as it gets.
        let descriptor_limit = tuning::host::raise_limits(thread_count, descriptors_wanted);
        let descriptors = descriptor_limit.map_or(usize::MAX, |limit| limit as usize);
        let reserved = DESCRIPTORS_RESERVED + thread_count * DESCRIPTORS_PER_THREAD;
        // Each client has a connection to a member too.
        let capacity = descriptors.saturating_sub(reserved) / 2;
        if capacity == 0 {
            return Err(StartError::OpenFileLimit(descriptors));
        }

        let (mut proxy, threads) = Proxy::new(config, capacity);
        // The first thread accepts clients, so it starts last.
        for thread in threads.into_iter().rev() {
            proxy.start_thread(thread, on_exit.clone())?;
        }

        if let Some(address) = &proxy.config.options.metrics_listen {
            let started = event_loop::resolve(address).and_then(|all| http::start(&all, Arc::clone(&proxy.shared)));
            started.map_err(|cause| StartError::MetricsPort {
                address: address.clone(),
                cause,
            })?;
        }
        port_check::spawn(Arc::clone(&proxy.config), Arc::clone(&proxy.shared));
        Ok(proxy)
    }

    /// Creates a proxy for at most `capacity` clients. The caller must run each of its threads on an executor.
    pub fn new(config: Config, capacity: usize) -> (Proxy, Vec<ProxyThread>) {
        let thread_count = config.threads();
        let (senders, mailboxes): (Vec<_>, Vec<_>) = (0..thread_count).map(|_| async_channel::unbounded()).unzip();
        let shared = Arc::new(Monitored {
            threads: senders,
            admission: Admission::new(thread_count, capacity),
            connections_max: 0.into(),
            reloads: 0.into(),
            failed_reloads: 0.into(),
            is_stopping: false.into(),
        });
        let proxy = Proxy {
            config: Arc::new(config),
            shared,
            threads: Vec::new(),
        };
        proxy.publish_limit();

        let thread = |(index, mailbox)| ProxyThread {
            index,
            config: Arc::clone(&proxy.config),
            shared: Arc::clone(&proxy.shared),
            mailbox,
        };
        let threads = mailboxes.into_iter().enumerate().map(thread).collect();
        (proxy, threads)
    }

    /// Returns the totals of each thread, or nothing once the proxy stops.
    pub async fn stats(&self) -> Vec<Stats> {
        let reports = self.shared.reports().await.unwrap_or_default();
        reports.into_iter().map(|report| report.stats).collect()
    }

    /// Reads the configuration file and the certificates again. If that fails, the old ones stay in use. Either outcome
    /// is logged.
    pub fn reload(&mut self) {
        let (config, ignored) = match self.config.reload() {
            Ok(reloaded) => reloaded,
            Err(problem) => {
                self.shared.failed_reloads.fetch_add(1, Ordering::Relaxed);
                return tracing::error!("cannot reload the configuration, so the old settings stay in use: {problem}");
            }
        };
        for name in ignored {
            tracing::warn!("the new value of {name} takes effect after a restart");
        }

        self.config = Arc::new(config);
        self.publish_limit();
        for thread in &self.shared.threads {
            // The send fails only if the thread has ended, and then the proxy is stopping anyway.
            let _ = thread.try_send(Message::Reload(Arc::clone(&self.config)));
        }
        self.shared.reloads.fetch_add(1, Ordering::Relaxed);
        tracing::info!("reloaded the configuration");
    }

    /// Makes `/ready` fail, and returns how long the proxy should keep serving before it stops.
    pub fn announce_stop(&self) -> Duration {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        Duration::from_millis(self.config.options.stop_delay_ms.into())
    }

    /// Closes the client ports and stops the threads. The clients' sessions stay valid.
    pub fn stop(self) {
        for thread in &self.shared.threads {
            thread.close();
        }
        // A panic has already been logged.
        for thread in self.threads {
            let _ = thread.join();
        }
    }

    fn publish_limit(&self) {
        let configured = self.config.options.max_connections;
        let limit = self.shared.admission.limit(configured);
        if configured.is_some_and(|configured| configured as usize > limit) {
            tracing::warn!(
                "the open-file limit allows only {limit} connections; raise it with ulimit -n or LimitNOFILE"
            );
        }
        self.shared.connections_max.store(limit as u64, Ordering::Relaxed);
    }

    /// Starts a thread, and waits until it serves or has failed.
    fn start_thread(&mut self, thread: ProxyThread, on_exit: impl Fn() + Send + 'static) -> Result<(), StartError> {
        let name = format!("proxy-{}", thread.index);
        let (report, outcome) = mpsc::channel();
        let body = move || {
            let _on_exit = OnDrop { action: on_exit };
            // Neither send can fail, because the starting thread waits for the first report.
            let on_started = || drop(report.send(Ok(())));
            if let Err(error) = thread.block_on(on_started) {
                let _ = report.send(Err(error));
            }
        };

        let handle = thread::Builder::new()
            .name(name)
            .spawn(body)
            .map_err(|cause| StartError::Thread(explain_thread(cause)))?;
        self.threads.push(handle);
        outcome.recv().unwrap_or(Err(StartError::Panicked))
    }
}

impl ProxyThread {
    /// Serves clients on the current executor until the proxy stops. Calls `on_started` once its ports are open.
    ///
    /// # Errors
    /// A port cannot be opened.
    pub async fn run(self, on_started: impl FnOnce()) -> Result<(), StartError> {
        let ProxyThread {
            index,
            config,
            shared,
            mailbox,
        } = self;
        let worker = Worker::new(config, shared.threads.len());
        let mut listeners = Vec::new();
        let mut _capacity_check = None;
        if index == 0 {
            listeners = event_loop::listen(&worker, &shared.admission, &shared.threads).await?;
            let check = warnings::watch_capacity(Rc::clone(&worker), Arc::clone(&shared.admission));
            _capacity_check = Some(runtime::spawn(check));
        }

        on_started();
        event_loop::run(worker, mailbox).await;
        for listener in listeners {
            listener.cancel().await;
        }
        Ok(())
    }

    fn block_on(self, on_started: impl FnOnce()) -> Result<(), StartError> {
        let driver = Driver::from_name(&self.config.options.runtime);
        let executor = Executor::new(driver).map_err(|error| StartError::Executor(error.into()))?;
        tracing::info!(driver = %executor.driver(), thread = self.index, "runtime chosen");
        executor.run(self.run(on_started))
    }
}

#[cfg(test)]
mod tests;

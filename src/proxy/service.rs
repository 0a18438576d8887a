//! Starts, reloads and stops the proxy's threads.
//!
//! Invariant: [`Proxy::start`] returns only when every thread runs and every port is open.

use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use async_channel::Receiver;
use runtime::{Driver, Executor};

use crate::admission::Admission;
use crate::config::Config;
use crate::core::Stats;
use crate::event_loop::{self, Message};
use crate::http::{self, Monitored};
use crate::worker::Worker;
use crate::{port_check, warnings};

/// File descriptors that are not available to clients: for the process and the metrics port, and for each thread's event
/// loop, health connections and DNS lookups.
const DESCRIPTORS_RESERVED: usize = 16 + http_server::CONNECTIONS_MAX;
const DESCRIPTORS_PER_THREAD: usize = 32;

/// A running proxy.
pub struct Proxy {
    config: Arc<Config>,
    shared: Arc<Monitored>,
    threads: Vec<JoinHandle<()>>,
}

/// One of the threads that serve a proxy's clients, before it runs.
pub struct ProxyThread {
    index: usize,
    config: Arc<Config>,
    shared: Arc<Monitored>,
    mailbox: Receiver<Message>,
}

/// Calls a function when it is dropped, which includes a panic.
struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}

impl Proxy {
    /// Starts the proxy. Each of its threads calls `on_exit` when it ends, which before [`Proxy::stop`] is a failure.
    ///
    /// # Errors
    /// A port cannot be opened, or a thread or its event loop cannot be created.
    pub fn start(config: Config, on_exit: impl Fn() + Clone + Send + 'static) -> Result<Proxy, String> {
        let count = config.threads();
        let descriptors = tuning::host::raise_limits(count, 0).map_or(usize::MAX, |limit| limit as usize);
        let capacity = descriptors.saturating_sub(DESCRIPTORS_RESERVED + count * DESCRIPTORS_PER_THREAD) / 2;
        if capacity == 0 {
            return Err(format!(
                "the open-file limit of {descriptors} is too low; raise it with ulimit -n or LimitNOFILE"
            ));
        }
        let (mut proxy, threads) = Proxy::new(config, capacity);
        // The first thread accepts clients, so it starts last.
        for thread in threads.into_iter().rev() {
            proxy.start_thread(thread, on_exit.clone())?;
        }
        if let Some(address) = &proxy.config.options.metrics_listen {
            let started = event_loop::resolve(address).and_then(|all| http::start(&all, Arc::clone(&proxy.shared)));
            started.map_err(|error| format!("cannot listen on {address} for HTTP: {error}"))?;
        }
        port_check::spawn(Arc::clone(&proxy.config), Arc::clone(&proxy.shared));
        Ok(proxy)
    }

    /// Creates a proxy for at most `capacity` clients. The caller must run each of its threads on an executor.
    pub fn new(config: Config, capacity: usize) -> (Proxy, Vec<ProxyThread>) {
        let count = config.threads();
        let (senders, mailboxes): (Vec<_>, Vec<_>) = (0..count).map(|_| async_channel::unbounded()).unzip();
        let shared = Arc::new(Monitored {
            threads: senders,
            admission: Admission::new(count, capacity),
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
        self.shared
            .reports()
            .await
            .into_iter()
            .flatten()
            .map(|report| report.stats)
            .collect()
    }

    /// Reads the configuration file and the certificates again. If that fails, the old ones stay in use. Either outcome is
    /// logged.
    pub fn reload(&mut self) {
        let (config, ignored) = match self.config.reload() {
            Ok(reloaded) => reloaded,
            Err(problem) => {
                self.shared.failed_reloads.fetch_add(1, Ordering::Relaxed);
                return tracing::error!("cannot reload the configuration, so the old settings stay in use: {problem}");
            }
        };
        for name in ignored.iter() {
            tracing::warn!("the new value of {name} takes effect after a restart");
        }
        self.config = Arc::new(config);
        self.publish_limit();
        for thread in &self.shared.threads {
            // A thread that has ended stops the proxy.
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
        for thread in self.shared.threads.iter() {
            _ = thread.close();
        }
        // A panic has already been logged.
        for thread in self.threads {
            drop(thread.join());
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

    fn start_thread(&mut self, thread: ProxyThread, on_exit: impl Fn() + Send + 'static) -> Result<(), String> {
        let name = format!("proxy-{}", thread.index);
        let (report, outcome) = mpsc::channel();
        let body = move || {
            let _on_exit = OnDrop(on_exit);
            if let Err(problem) = thread.block_on(|| drop(report.send(Ok(())))) {
                drop(report.send(Err(problem)));
            }
        };
        let spawned = thread::Builder::new().name(name).spawn(body);
        self.threads
            .push(spawned.map_err(|error| format!("cannot start a thread: {error}"))?);
        outcome
            .recv()
            .unwrap_or_else(|_| Err("a thread failed while it started".to_owned()))
    }
}

impl ProxyThread {
    /// Serves clients on the current executor until the proxy stops. Calls `on_started` once its ports are open.
    ///
    /// # Errors
    /// A port cannot be opened.
    pub async fn run(self, on_started: impl FnOnce()) -> Result<(), String> {
        let ProxyThread {
            index,
            config,
            shared,
            mailbox,
        } = self;
        let worker = Worker::new(config, shared.threads.len());
        let listeners = if index == 0 {
            event_loop::listen(&worker, &shared.admission, &shared.threads)?
        } else {
            Vec::new()
        };
        let _capacity_check = (index == 0).then(|| {
            runtime::spawn(warnings::watch_capacity(
                Rc::clone(&worker),
                Arc::clone(&shared.admission),
            ))
        });
        on_started();
        event_loop::run(worker, mailbox).await;
        for listener in listeners {
            listener.cancel().await;
        }
        Ok(())
    }

    fn block_on(self, on_started: impl FnOnce()) -> Result<(), String> {
        let driver = Driver::from_name(&self.config.options.runtime);
        let executor = Executor::new(driver).map_err(|error| error.to_string())?;
        tracing::info!(driver = %executor.driver(), thread = self.index, "runtime chosen");
        executor.run(self.run(on_started))
    }
}

//! The validated settings, with the certificates that they name.
//!
//! Invariant: a [`Config`] is complete and never changes. A reload builds a new one, and replaces the old one only if
//! that succeeds.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;

use client::connect_string::Address;
use net::conn::Connection;
use rustls::{ClientConfig, ServerConfig};
use tls::settings::{ClientAuth, TlsRules};

use crate::core::{EnsembleChoice, Settings};
use crate::options::{Flags, Options, OptionsError, Server};

/// The most threads that the proxy starts by default. Each has its own health connections.
const THREADS_DEFAULT_MAX: usize = 4;
/// The default limit for client buffers is the available memory divided by this. The rest is for sessions, watches, TLS
/// and the kernel's socket buffers, which count towards a container's limit too.
const MEMORY_DIVISOR: u64 = 4;
/// The upper bound of the default memory for buffers.
const BUFFER_BYTES_DEFAULT_MAX: u64 = 1 << 30;
/// The size of each kernel socket buffer when memory is scarce. Without this limit, the kernel lets the buffers of a
/// slow reader grow to several MiB.
const SOCKET_BUFFER_BYTES: usize = 256 * 1024;
/// The values of the `is_slow` argument of [`tls::settings::server`].
const FAST_KEY_EXCHANGES: bool = false;
const SLOW_KEY_EXCHANGES: bool = true;

/// The settings of a proxy.
pub struct Config {
    flags: Flags,
    file: Option<PathBuf>,
    pub(crate) options: Options,
    /// `--max-buffer-bytes`, or its default.
    pub(crate) buffer_bytes_max: usize,
    client_tls: Option<ClientTls>,
    /// TLS towards members.
    pub(crate) member_tls: Option<Arc<ClientConfig>>,
    /// The ensemble that the servers belong to. A reload keeps it, unless it replaces all servers.
    pub(crate) ensemble: EnsembleChoice,
}

/// TLS towards clients.
struct ClientTls {
    usual: Arc<ServerConfig>,
    /// For clients that support only slow key exchanges.
    slow: Arc<ServerConfig>,
}

/// Why the settings cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The flags or the configuration file are invalid.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// A setting is missing, or contradicts another.
    #[error("{0}")]
    Inconsistent(&'static str),
    /// `--server` has this address more than once.
    #[error("--server lists {0} twice; give it a weight instead")]
    DuplicateServer(Address),
    /// A file with keys or certificates cannot be read. The cause names it.
    #[error(transparent)]
    TlsFile(Box<dyn Error + Send + Sync>),
    /// The key that clients would see cannot be used for TLS.
    #[error("{}: {cause}", .key.display())]
    UnusableKey {
        /// The key's file.
        key: PathBuf,
        /// What is wrong with it.
        cause: Box<dyn Error + Send + Sync>,
    },
}

impl Config {
    /// Reads the configuration file, if there is one, and the certificates.
    ///
    /// # Errors
    /// A file cannot be read, or a setting is invalid. The text names the file or the setting.
    pub fn load(flags: Flags, file: Option<PathBuf>) -> Result<Config, ConfigError> {
        let options = flags.options(file.as_deref())?;
        Config::new(flags, file, options)
    }

    /// Reads the same files again. Also returns the names of changed settings that need a restart, which keep their
    /// values.
    pub(crate) fn reload(&self) -> Result<(Config, Vec<&'static str>), ConfigError> {
        let mut new = self.flags.options(self.file.as_deref())?;
        let old = &self.options;
        let mut restart_only = RestartOnly::default();
        restart_only.reset("listen", &mut new.listen, &old.listen);
        restart_only.reset("secure-listen", &mut new.secure_listen, &old.secure_listen);
        restart_only.reset("metrics-listen", &mut new.metrics_listen, &old.metrics_listen);
        restart_only.reset("threads", &mut new.threads, &old.threads);
        restart_only.reset("runtime", &mut new.runtime, &old.runtime);

        let mut config = Config::new(self.flags.clone(), self.file.clone(), new)?;
        // A list that keeps one of the old servers still describes the same ensemble.
        let was_listed = |server: &Server| old.server.iter().any(|listed| listed.address == server.address);
        if config.options.server.iter().any(was_listed) {
            config.ensemble = self.ensemble.clone();
        }
        Ok((config, restart_only.names))
    }

    fn new(flags: Flags, file: Option<PathBuf>, mut options: Options) -> Result<Config, ConfigError> {
        check(&options)?;
        let mut seen = BTreeSet::new();
        for server in &mut options.server {
            server.address.host.make_ascii_lowercase();
            if !seen.insert(server.address.clone()) {
                return Err(ConfigError::DuplicateServer(server.address.clone()));
            }
        }

        // If the files for both sides are invalid, the error names those for clients.
        let member_tls = member_tls(&options);
        let buffer_bytes_max = options.max_buffer_bytes.unwrap_or_else(default_buffer_bytes) as usize;
        Ok(Config {
            client_tls: client_tls(&options)?,
            member_tls: member_tls?,
            buffer_bytes_max,
            ensemble: EnsembleChoice::default(),
            flags,
            file,
            options,
        })
    }

    /// Returns the number of threads that serve clients.
    pub(crate) fn threads(&self) -> usize {
        if let Some(threads) = self.options.threads {
            return threads.into();
        }
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        (cpus / 2).clamp(1, THREADS_DEFAULT_MAX)
    }

    /// Returns the settings of one of `threads` pools.
    pub(crate) fn settings(&self, threads: usize) -> Settings {
        let options = &self.options;
        Settings {
            policy: options.policy,
            check_interval_ms: options.check_interval_ms,
            check_timeout_ms: options.check_timeout_ms,
            moves_per_second: options.moves_per_second.div_ceil(threads as u32),
            pipelines_writes: options.pipeline_writes,
            requires_extension: options.tls_key.is_some() && !options.share_identity,
            watch_bytes_max: options.max_watch_bytes,
        }
    }

    /// Limits the kernel's buffers for a new connection. A limit on the bytes in flight slows down distant peers, so it
    /// applies only if memory is scarce: if the limit for client buffers is below [`BUFFER_BYTES_DEFAULT_MAX`].
    pub(crate) fn limit_socket_buffers(&self, connection: &Connection) {
        if (self.buffer_bytes_max as u64) < BUFFER_BYTES_DEFAULT_MAX {
            connection.limit_socket_buffers(SOCKET_BUFFER_BYTES);
        }
        connection.bound_socket_memory();
    }

    /// Returns the TLS configuration for a client whose handshake starts with `hello`.
    pub(crate) fn client_tls(&self, hello: &[u8]) -> Option<Arc<ServerConfig>> {
        let configs = self.client_tls.as_ref()?;
        let config = if tls::settings::is_slow(hello) {
            &configs.slow
        } else {
            &configs.usual
        };
        Some(Arc::clone(config))
    }
}

/// The settings that a reload has changed, but that need a restart.
#[derive(Default)]
struct RestartOnly {
    names: Vec<&'static str>,
}

impl RestartOnly {
    /// Resets a setting to its old value, and records its name if it had changed.
    fn reset<T: Clone + PartialEq>(&mut self, name: &'static str, new: &mut T, old: &T) {
        if new != old {
            new.clone_from(old);
            self.names.push(name);
        }
    }
}

fn default_buffer_bytes() -> u64 {
    (tuning::cgroup::memory_bytes() / MEMORY_DIVISOR).min(BUFFER_BYTES_DEFAULT_MAX)
}

/// Checks the settings against each other.
fn check(options: &Options) -> Result<(), ConfigError> {
    let is_secure = options.secure_listen.is_some();
    let problem = if options.listen.is_none() && !is_secure {
        "no address to listen on; set --listen or --secure-listen"
    } else if options.server.is_empty() {
        "no members; list their client addresses in --server"
    } else if options.check_timeout_ms < 2 * options.check_interval_ms {
        "--check-timeout-ms must be at least twice --check-interval-ms"
    } else if is_secure && options.secure_key.is_none() {
        "--secure-listen requires --secure-key"
    } else if !is_secure && options.secure_key.is_some() {
        "--secure-key requires --secure-listen"
    } else if !is_secure && options.secure_trust.is_some() {
        "--secure-trust requires --secure-listen"
    } else if options.optional_client_certificate && options.secure_trust.is_none() {
        "--optional-client-certificate requires --secure-trust"
    } else if options.tls_key.is_some() && options.tls.is_none() {
        "--tls-key requires --tls"
    } else {
        return Ok(());
    };
    Err(ConfigError::Inconsistent(problem))
}

/// Reads the files for TLS towards members, if that is enabled.
fn member_tls(options: &Options) -> Result<Option<Arc<ClientConfig>>, ConfigError> {
    let Some(trusted) = options.tls.as_deref() else {
        return Ok(None);
    };
    let config = tls::files::client(
        trusted,
        options.tls_key.as_deref(),
        options.tls_password_file.as_deref(),
    )
    .map_err(|cause| ConfigError::TlsFile(cause.into()))?;
    Ok(Some(Arc::new(config)))
}

/// Reads the files for TLS towards clients, if that is enabled.
fn client_tls(options: &Options) -> Result<Option<ClientTls>, ConfigError> {
    let Some(key) = options.secure_key.as_deref() else {
        return Ok(None);
    };
    let trusted = options.secure_trust.as_deref();
    let contents = tls::files::read(trusted, Some(key), options.secure_password_file.as_deref())
        .map_err(|cause| ConfigError::TlsFile(cause.into()))?;

    let client_auth = match trusted {
        None => ClientAuth::None,
        Some(_) if options.optional_client_certificate => ClientAuth::Want,
        Some(_) => ClientAuth::Need,
    };

    let tls_1_2_and_1_3 = [true, true];
    let rules = TlsRules {
        versions: tls_1_2_and_1_3,
        ciphers: Vec::new(),
        client_auth,
    };
    let build = |is_slow: bool| match tls::settings::server(&contents, &rules, is_slow) {
        Ok(config) => Ok(Arc::new(config)),
        Err(cause) => Err(ConfigError::UnusableKey {
            key: key.to_owned(),
            cause: cause.into(),
        }),
    };
    Ok(Some(ClientTls {
        usual: build(FAST_KEY_EXCHANGES)?,
        slow: build(SLOW_KEY_EXCHANGES)?,
    }))
}

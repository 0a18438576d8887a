//! The validated settings, with the certificates that they name.
//!
//! Invariant: a [`Config`] is complete and never changes. A reload builds a new one, and replaces the old one only if
//! that succeeds.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;

use net::conn::Connection;
use rustls::{ClientConfig, ServerConfig};
use tls::settings::{ClientAuth, TlsRules};

use crate::core::{EnsembleChoice, Settings};
use crate::options::{Flags, Options};

/// The most threads that the proxy starts by default. Each has its own health connections.
const THREADS_DEFAULT_MAX: usize = 4;
/// By default, buffers get the available memory divided by this. The rest is for sessions, watches, TLS and the kernel's
/// socket buffers, which count towards a container's limit too.
const MEMORY_DIVISOR: u64 = 4;
/// The upper bound of that default.
const BUFFER_BYTES_DEFAULT_MAX: u64 = 1 << 30;
/// The size of a socket buffer where memory is scarce. The kernel would let those of a slow reader grow to several MiB.
const SOCKET_BUFFER_BYTES: usize = 256 * 1024;

/// The settings of a proxy.
pub struct Config {
    flags: Flags,
    file: Option<PathBuf>,
    pub(crate) options: Options,
    /// `--max-buffer-bytes`, or its default.
    pub(crate) buffer_bytes_max: usize,
    /// TLS towards clients: for most clients, and for those that support only slow key exchanges.
    secure: Option<[Arc<ServerConfig>; 2]>,
    /// TLS towards members.
    pub(crate) member_tls: Option<Arc<ClientConfig>>,
    /// The ensemble that the servers belong to. A reload keeps it, unless it replaces all servers.
    pub(crate) ensemble: EnsembleChoice,
}

impl Config {
    /// Reads the configuration file, if there is one, and the certificates.
    ///
    /// # Errors
    /// A file cannot be read, or a setting is invalid. The text names the file or the setting.
    pub fn load(flags: Flags, file: Option<PathBuf>) -> Result<Config, String> {
        let options = flags.options(file.as_deref())?;
        Config::new(flags, file, options)
    }

    /// Reads the same files again. Also returns the names of changed settings that need a restart, which keep their
    /// values.
    pub(crate) fn reload(&self) -> Result<(Config, Vec<&'static str>), String> {
        fn keep<T: Clone + PartialEq>(new: &mut T, old: &T) -> bool {
            std::mem::replace(new, old.clone()) != *old
        }
        let mut new = self.flags.options(self.file.as_deref())?;
        let old = &self.options;
        let changes = [
            ("listen", keep(&mut new.listen, &old.listen)),
            ("secure-listen", keep(&mut new.secure_listen, &old.secure_listen)),
            ("metrics-listen", keep(&mut new.metrics_listen, &old.metrics_listen)),
            ("threads", keep(&mut new.threads, &old.threads)),
            ("runtime", keep(&mut new.runtime, &old.runtime)),
        ];
        let ignored = changes
            .into_iter()
            .filter_map(|(name, has_changed)| has_changed.then_some(name))
            .collect();
        let mut config = Config::new(self.flags.clone(), self.file.clone(), new)?;
        if config
            .options
            .server
            .iter()
            .any(|new| old.server.iter().any(|old| old.address == new.address))
        {
            config.ensemble = self.ensemble.clone();
        }
        Ok((config, ignored))
    }

    fn new(flags: Flags, file: Option<PathBuf>, mut options: Options) -> Result<Config, String> {
        check(&options)?;
        for server in options.server.iter_mut() {
            server.address.host.make_ascii_lowercase();
        }
        let mut seen = BTreeSet::new();
        if let Some(server) = options.server.iter().find(|server| !seen.insert(&server.address)) {
            return Err(format!(
                "--server lists {} twice; give it a weight instead",
                server.address
            ));
        }
        let member_tls = options.tls.as_deref().map(|trusted| {
            tls::files::client(
                trusted,
                options.tls_key.as_deref(),
                options.tls_password_file.as_deref(),
            )
            .map(Arc::new)
        });
        let default = || (tuning::cgroup::memory_bytes() / MEMORY_DIVISOR).min(BUFFER_BYTES_DEFAULT_MAX);
        let buffer_bytes_max = options.max_buffer_bytes.unwrap_or_else(default) as usize;
        let ensemble = EnsembleChoice::default();
        Ok(Config {
            secure: secure(&options)?,
            member_tls: member_tls.transpose()?,
            buffer_bytes_max,
            ensemble,
            flags,
            file,
            options,
        })
    }

    /// Returns the number of threads that serve clients.
    pub(crate) fn threads(&self) -> usize {
        let default = || (thread::available_parallelism().map_or(1, usize::from) / 2).clamp(1, THREADS_DEFAULT_MAX);
        self.options.threads.map_or_else(default, usize::from)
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

    /// Limits the kernel's buffers for a new connection, unless memory is plentiful. That slows down distant peers.
    pub(crate) fn limit_socket_buffers(&self, connection: &Connection) {
        if (self.buffer_bytes_max as u64) < BUFFER_BYTES_DEFAULT_MAX {
            connection.limit_socket_buffers(SOCKET_BUFFER_BYTES);
        }
    }

    /// Returns the TLS configuration for a client whose handshake starts with `hello`.
    pub(crate) fn client_tls(&self, hello: &[u8]) -> Option<Arc<ServerConfig>> {
        self.secure
            .as_ref()
            .map(|configs| Arc::clone(&configs[usize::from(tls::settings::is_slow(hello))]))
    }
}

/// Checks the settings against each other.
fn check(options: &Options) -> Result<(), String> {
    let is_secure = options.secure_listen.is_some();
    let problems = [
        (
            options.listen.is_none() && !is_secure,
            "no address to listen on; set --listen or --secure-listen",
        ),
        (
            options.server.is_empty(),
            "no members; list their client addresses in --server",
        ),
        (
            options.check_timeout_ms < 2 * options.check_interval_ms,
            "--check-timeout-ms must be at least twice --check-interval-ms",
        ),
        (
            is_secure && options.secure_key.is_none(),
            "--secure-listen requires --secure-key",
        ),
        (
            !is_secure && options.secure_key.is_some(),
            "--secure-key requires --secure-listen",
        ),
        (
            !is_secure && options.secure_trust.is_some(),
            "--secure-trust requires --secure-listen",
        ),
        (
            options.optional_client_certificate && options.secure_trust.is_none(),
            "--optional-client-certificate requires --secure-trust",
        ),
        (
            options.tls_key.is_some() && options.tls.is_none(),
            "--tls-key requires --tls",
        ),
    ];
    problems
        .into_iter()
        .find(|(is_found, _)| *is_found)
        .map_or(Ok(()), |(_, problem)| Err(problem.to_owned()))
}

fn secure(options: &Options) -> Result<Option<[Arc<ServerConfig>; 2]>, String> {
    let Some(key) = options.secure_key.as_deref() else {
        return Ok(None);
    };
    let contents = tls::files::read(
        options.secure_trust.as_deref(),
        Some(key),
        options.secure_password_file.as_deref(),
    )?;
    let client_auth = match (&options.secure_trust, options.optional_client_certificate) {
        (None, _) => ClientAuth::None,
        (Some(_), true) => ClientAuth::Want,
        (Some(_), false) => ClientAuth::Need,
    };
    let rules = TlsRules {
        versions: [true, true],
        ciphers: Vec::new(),
        client_auth,
    };
    let build = |is_slow| {
        tls::settings::server(&contents, &rules, is_slow)
            .map(Arc::new)
            .map_err(|error| format!("{}: {error}", key.display()))
    };
    Ok(Some([build(false)?, build(true)?]))
}

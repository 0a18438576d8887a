//! The configuration of a benchmark, and its errors.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use client::error::describe_code;
use runtime::RuntimeError;
use rustls::ClientConfig;

use crate::fault::Fault;
use crate::hdr::HdrLog;
use crate::session::Lost;
use crate::workload::{KeyDistribution, Mix, Pace, ValueLengths};

/// The timeout for connecting and for each reply.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The configuration of a benchmark.
#[derive(Clone, Debug)]
pub struct Load {
    /// The servers over which the sessions are spread.
    pub servers: Vec<SocketAddr>,
    /// The TLS configuration, or `None` for plaintext.
    pub tls: Option<Arc<ClientConfig>>,
    /// The number of sessions that send requests.
    pub sessions: usize,
    /// The number of idle sessions. They only watch the znode that `Operation::Notify` changes.
    pub idle: usize,
    /// The requested session timeout.
    pub session_timeout: Duration,
    /// The mixes of operations. Each is measured separately.
    pub mixes: Vec<Mix>,
    /// The pacing of the requests.
    pub pace: Pace,
    /// The number of znodes to operate on.
    pub nodes: u32,
    /// The distribution of requests over those znodes.
    pub keys: KeyDistribution,
    /// The distribution of value lengths.
    pub values: ValueLengths,
    /// The warm-up time before each measurement.
    pub warm_up: Duration,
    /// The measurement time for each mix.
    pub time: Duration,
    /// If set, searches for the highest rate whose p99 latency is at most this. The search starts at the rate of
    /// `pace`, and measures each rate for `time`.
    pub p99_max: Option<Duration>,
    /// The faults to inject during a measurement.
    pub faults: Vec<Fault>,
    /// The HdrHistogram log. The caller that created it must finish it.
    pub log: Option<Arc<HdrLog>>,
    /// Whether to keep the test znodes afterwards.
    pub keep: bool,
    /// The seed for all randomness. It also names the benchmark's parent znode.
    pub seed: u64,
    /// Set this to end the benchmark early. The results so far are returned, and the znodes are deleted.
    pub stop: Arc<AtomicBool>,
}

impl Load {
    /// Returns the default benchmark for these servers. It has 16 sessions, which send 1,000 requests per second in
    /// total, with three gets for each set, to 1,000 znodes of 100 bytes. It measures for 10 s after a 2 s warm-up.
    ///
    /// # Panics
    /// If `servers` is empty.
    pub fn of(servers: Vec<SocketAddr>) -> Load {
        assert!(!servers.is_empty(), "a load needs a server");
        Load {
            servers,
            tls: None,
            sessions: 16,
            idle: 0,
            session_timeout: Duration::from_secs(30),
            mixes: vec!["get=3,set=1".parse().expect("a mix")],
            pace: Pace::Random(1_000.0),
            nodes: 1_000,
            keys: KeyDistribution::Uniform,
            values: "100".parse().expect("a length"),
            warm_up: Duration::from_secs(2),
            time: Duration::from_secs(10),
            p99_max: None,
            faults: Vec::new(),
            log: None,
            keep: false,
            seed: random::bits(),
            stop: Arc::default(),
        }
    }

    /// Returns the parent znode of everything that the benchmark creates, relative to the chroot.
    pub fn parent(&self) -> String {
        format!("/ringkeeper-bench-{:016x}", self.seed)
    }
}

/// The credentials and the chroot of a benchmark's sessions. It is not `Debug`, so that the credentials cannot be
/// logged.
#[derive(Clone, Default)]
pub struct Access {
    /// The scheme and the credentials of each identity, as in `client::core::SessionConfig`.
    pub identities: Vec<(Box<str>, Box<[u8]>)>,
    /// An existing znode below which the benchmark works, or empty for the root.
    pub chroot: Box<str>,
}

/// Why a benchmark failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoadError {
    /// A session could not be opened.
    #[error("{server}: {source}")]
    Session {
        /// The server's address.
        server: SocketAddr,
        /// The I/O or protocol error.
        source: io::Error,
    },
    /// A server rejected the credentials.
    #[error("authentication failed: a server rejected the credentials")]
    AuthFailed,
    /// The chroot does not exist.
    #[error("the chroot does not exist: create it first")]
    NoChroot,
    /// A connection was lost while the test znodes were being created or deleted.
    #[error("the connection was lost while creating or deleting the test znodes")]
    Lost,
    /// A server returned this error code while the test znodes were being created or deleted.
    #[error("cannot create or delete the test znodes: {}", describe_code(*.0))]
    Refused(i32),
    /// A server did not respond in time.
    #[error("no response within {} s", RESPONSE_TIMEOUT.as_secs())]
    Silent,
    /// A session has reached its limit of outstanding requests.
    #[error("a server cannot keep up; reduce the rate, the number of outstanding requests or the value size")]
    Behind,
    /// The runtime could not be started.
    #[error("the runtime did not start: {0}")]
    Runtime(#[source] RuntimeError),
    /// A thread for a fault command could not be started.
    #[error("cannot start a thread for a fault command: {0}")]
    Thread(#[source] io::Error),
}

impl From<Lost> for LoadError {
    fn from(_: Lost) -> LoadError {
        LoadError::Lost
    }
}

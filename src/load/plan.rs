//! What a load is to do, and why it may come to nothing.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use std::{fmt, io};

use runtime::RuntimeError;
use rustls::ClientConfig;

use crate::fault::Fault;
use crate::hdr::HdrLog;
use crate::session::Lost;
use crate::workload::{Keys, Lengths, Mix, Pace};

/// For connecting, and for any answer.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);

/// What to do.
#[derive(Clone, Debug)]
pub struct Load {
    /// Over which sessions are spread.
    pub servers: Vec<SocketAddr>,
    /// How TLS is spoken with them, if it is.
    pub tls: Option<Arc<ClientConfig>>,
    /// Sessions that ask.
    pub sessions: usize,
    /// Sessions that do not, but for watching what `Operation::Notify` changes.
    pub idle: usize,
    /// What sessions ask for as their timeout.
    pub session_timeout: Duration,
    /// What is asked; each is measured by itself.
    pub mixes: Vec<Mix>,
    /// When.
    pub pace: Pace,
    /// Nodes that are chosen from.
    pub nodes: u32,
    /// How.
    pub keys: Keys,
    /// Of every value.
    pub values: Lengths,
    /// Before each mix counts.
    pub warm_up: Duration,
    /// For how long requests of each mix count.
    pub time: Duration,
    /// Looks for the highest rate at which 99 of 100 answers take so long at most, beginning with that of `pace`. Each rate
    /// takes `time`.
    pub p99_max: Option<Duration>,
    /// What is done to the servers while requests count.
    pub faults: Vec<Fault>,
    /// HdrHistogram's log, which its maker finishes.
    pub log: Option<Arc<HdrLog>>,
    /// Leaves its nodes when it ends.
    pub keep: bool,
    /// Of everything random. Names the load's own node, too.
    pub seed: u64,
    /// Set by others to end the load early. What has been seen is given, and nodes are removed.
    pub stop: Arc<AtomicBool>,
}

impl Load {
    /// Of these servers, with 16 sessions that together get three times and set once on average, 1,000 times a second, 100
    /// bytes of 1,000 nodes: for 10 s, after 2 s that do not count.
    ///
    /// # Panics
    /// When there is no server.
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
            keys: Keys::Uniform,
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

    /// The node under which everything happens.
    pub fn parent(&self) -> String {
        format!("/ringkeeper-bench-{:016x}", self.seed)
    }
}

/// Why there is no result.
#[derive(Debug)]
#[non_exhaustive]
pub enum LoadError {
    /// No session.
    Session {
        /// Where.
        server: SocketAddr,
        /// The kernel's reason, or what made no sense.
        source: io::Error,
    },
    /// A connection was lost while nodes were made or removed.
    Lost,
    /// A server answers with an error code while nodes are made or removed.
    Refused(i32),
    /// A server is silent.
    Silent,
    /// More requests are on their way to a server than a session takes.
    Behind,
    /// The kernel gives no ring.
    Runtime(RuntimeError),
    /// The kernel gives no thread for the faults.
    Thread(io::Error),
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LoadError::Session { server, source } => write!(f, "{server}: {source}"),
            LoadError::Lost => f.write_str("the connection was lost while nodes were made or removed"),
            LoadError::Refused(code) => write!(f, "a server answers with error {code} while nodes are made or removed"),
            LoadError::Silent => write!(f, "no answer within {} s", SILENCE_MAX.as_secs()),
            LoadError::Behind => {
                f.write_str("a server is too far behind; ask for less at a time, or for smaller values")
            }
            LoadError::Runtime(error) => write!(f, "the io_uring runtime did not start: {error}"),
            LoadError::Thread(error) => write!(f, "no thread for the faults: {error}"),
        }
    }
}

impl std::error::Error for LoadError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            LoadError::Session { source, .. } => Some(source),
            LoadError::Runtime(error) => Some(error),
            LoadError::Thread(source) => Some(source),
            LoadError::Lost | LoadError::Refused(_) | LoadError::Silent | LoadError::Behind => None,
        }
    }
}

impl From<Lost> for LoadError {
    fn from(_: Lost) -> LoadError {
        LoadError::Lost
    }
}

//! A client that follows the timeouts of ZooKeeper's Java library, and counts what a fault does to it.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, thread};

use support::client::{Handshake, Received, Session};
use support::wire::{ANY_VERSION, opcode, record};

use crate::server::LIMIT;

/// The znode that all clients read and write.
pub(crate) const ZNODE: &str = "/value";

const SESSION_TIMEOUT_MS: u64 = 10_000;
/// An idle client sends a ping after a third of its timeout. An attempt to connect may take as long.
const PING_INTERVAL: Duration = Duration::from_millis(SESSION_TIMEOUT_MS / 3);
/// A client gives up a connection on which it has received nothing for two thirds of its timeout.
const SILENCE_MAX: Duration = Duration::from_millis(SESSION_TIMEOUT_MS * 2 / 3);
/// The pause between two requests, and between two connection attempts.
const PAUSE: Duration = Duration::from_millis(20);
/// With this length, each writer adds up to 1 MB per second to the log.
const VALUE_LEN: usize = 20_000;

/// What a client does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    /// It only sends pings.
    Idle,
    Reading,
    Writing,
}

impl Activity {
    pub(crate) const ALL: [Activity; 3] = [Self::Idle, Self::Reading, Self::Writing];
}

/// What a fault has cost one or more clients.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Harm {
    pub lost_connections: u32,
    /// The gets and sets that had an error or no reply.
    pub failed_requests: u32,
    pub expired_sessions: u32,
    /// The longest time from a request or a ping until the next success.
    pub longest_wait: Duration,
}

impl Harm {
    /// Returns the harm of both together.
    pub(crate) fn plus(self, other: Harm) -> Harm {
        Harm {
            lost_connections: self.lost_connections + other.lost_connections,
            failed_requests: self.failed_requests + other.failed_requests,
            expired_sessions: self.expired_sessions + other.expired_sessions,
            longest_wait: self.longest_wait.max(other.longest_wait),
        }
    }
}

impl fmt::Display for Harm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let wait_s = self.longest_wait.as_secs_f64();
        write!(
            f,
            "{} / {} / {} ({wait_s:.1})",
            self.lost_connections, self.failed_requests, self.expired_sessions
        )
    }
}

/// One session, which moves to the next member whenever it loses its connection.
pub(crate) struct Client {
    members: Vec<SocketAddr>,
    /// The index of the member to which the session is connected.
    member: usize,
    activity: Activity,
    session: Session,
    heard_at: Instant,
    harm: Harm,
}

impl Client {
    /// Opens a session at `members[member]`, as soon as that member serves.
    pub(crate) fn connect(members: Vec<SocketAddr>, member: usize, activity: Activity) -> Client {
        let session = retry(|| Session::handshake_within(members[member], &new_session(), PING_INTERVAL).ok());
        Client {
            members,
            member,
            activity,
            session,
            heard_at: Instant::now(),
            harm: Harm::default(),
        }
    }

    /// Sends requests until one that was sent after `is_over` has succeeded, and closes the session.
    pub(crate) fn run(mut self, is_over: &AtomicBool) -> Harm {
        loop {
            let is_last = is_over.load(Ordering::Relaxed);
            let is_due = self.activity != Activity::Idle || self.heard_at.elapsed() >= PING_INTERVAL;
            if is_due || is_last {
                let began = Instant::now();
                retry(|| self.request());
                self.harm.longest_wait = self.harm.longest_wait.max(began.elapsed());
            }
            if is_last {
                // The measurement is complete, so the reply does not matter.
                _ = self.session.try_call(opcode::CLOSE_SESSION, &[]);
                return self.harm;
            }

            self.session.connection().set_limit(PAUSE);
            if self.session.connection().receive() == Received::Closed {
                self.reconnect();
            }
        }
    }

    /// Sends one request or ping. Returns `None` if it fails.
    fn request(&mut self) -> Option<()> {
        let (op, body) = match self.activity {
            Activity::Idle => (opcode::PING, Vec::new()),
            Activity::Reading => (opcode::GET_DATA, record::read(ZNODE, false)),
            Activity::Writing => (opcode::SET_DATA, record::set_data(ZNODE, &[0; VALUE_LEN], ANY_VERSION)),
        };
        let patience = SILENCE_MAX.saturating_sub(self.heard_at.elapsed());
        self.session.connection().set_limit(patience.max(PAUSE));

        let reply = self.session.try_call(op, &body);
        match reply {
            Ok(_) => self.heard_at = Instant::now(),
            Err(_) => self.reconnect(),
        }
        let has_succeeded = reply.is_ok_and(|reply| reply.err == 0);
        if !has_succeeded && self.activity != Activity::Idle {
            self.harm.failed_requests += 1;
        }
        has_succeeded.then_some(())
    }

    /// Resumes the session at the next member that accepts it, or opens a new one if it has expired.
    fn reconnect(&mut self) {
        self.harm.lost_connections += 1;
        // A member must not hear from the session any more.
        _ = self.session.connection().stream().shutdown(std::net::Shutdown::Both);

        let mut handshake = self.session.resume_handshake();
        self.session = retry(|| {
            self.member = (self.member + 1) % self.members.len();
            let session = Session::handshake_within(self.members[self.member], &handshake, PING_INTERVAL).ok()?;
            if session.id() == 0 {
                self.harm.expired_sessions += 1;
                handshake = new_session();
                return None;
            }
            Some(session)
        });
        self.heard_at = Instant::now();
    }
}

fn new_session() -> Handshake {
    Handshake {
        timeout_ms: SESSION_TIMEOUT_MS as i32,
        ..Handshake::default()
    }
}

/// Repeats `attempt` until it succeeds.
fn retry<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(result) = attempt() {
            return result;
        }
        assert!(began.elapsed() < LIMIT, "no member has served a client for {LIMIT:?}");
        thread::sleep(PAUSE);
    }
}

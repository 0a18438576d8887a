//! An ensemble of real server processes of any kind, which a test can start, kill, stop, wipe and replace.
//!
//! `Ensemble::start` writes a zoo.cfg and a myid for each member, spawns them all, and waits until they serve. A test
//! then injects faults into members by index. `dump` compares the members' state, and `lead` makes a chosen member the
//! leader.
//!
//! Invariant: member `i` has server id `i + 1`, and keeps its ports and its directory for the lifetime of the ensemble.
//! Dropping the ensemble kills every member, including stopped ones.
//!
//! TLS and multiple addresses per member are not supported here.

pub mod digest;
pub mod dump;
pub mod lead;
pub mod sync;

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use crate::client::{Handshake, Session};
use crate::disk::Stall;
use crate::driver::Driver;
use crate::four_letter;
use crate::network::{Host, Network};
use crate::server::{self, Kind, Server, free_address};

/// The timeout for electing a leader, synchronising or granting a session. Only a hang reaches it.
pub const LIMIT: Duration = Duration::from_secs(120);
/// The timeout of one status probe, after which it is retried.
const PROBE_LIMIT: Duration = Duration::from_millis(500);
/// The polling interval. It does not affect the outcome of a test.
const POLL: Duration = Duration::from_millis(10);
/// The `initLimit`. It is generous because several JVMs may share one core.
const INIT_LIMIT_TICKS: u32 = 40;
/// The `syncLimit`: the ticks of silence after which a member considers a peer failed.
const SYNC_LIMIT_TICKS: u32 = 6;
/// The quorum port and election port of a member that runs on its own host.
const HOST_PORTS: (u16, u16) = (2888, 3888);

/// The settings that a test adds to the default configuration of all members.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    each: server::Settings,
    observers: usize,
    hosts: Vec<Arc<Host>>,
    drivers: Vec<Driver>,
    has_admin_port: bool,
    has_own_addresses: bool,
}

impl Settings {
    /// Returns the default settings, in which every member votes.
    pub fn new() -> Self {
        let each = server::Settings::new()
            .line("initLimit", INIT_LIMIT_TICKS)
            .line("syncLimit", SYNC_LIMIT_TICKS);
        Self {
            each,
            ..Self::default()
        }
    }

    /// Adds or overrides a line of every zoo.cfg.
    #[must_use]
    pub fn line(mut self, key: &str, value: impl ToString) -> Self {
        self.each = self.each.line(key, value);
        self
    }

    /// Adds a Java system property to every member.
    #[must_use]
    pub fn property(mut self, key: &str, value: impl ToString) -> Self {
        self.each = self.each.property(key, value);
        self
    }

    /// Modifies the per-server settings of every member.
    #[must_use]
    pub fn each(mut self, change: impl FnOnce(server::Settings) -> server::Settings) -> Self {
        self.each = change(self.each);
        self
    }

    /// Puts every member's data on a disk that can be frozen.
    #[must_use]
    pub fn disks_that_stall(mut self) -> Self {
        self.each = self.each.disk_that_stalls();
        self
    }

    /// Puts every member on its own host. The test must run in the namespace of the network's switch.
    #[must_use]
    pub fn on(mut self, network: &Network) -> Self {
        self.hosts = network.hosts().to_vec();
        self
    }

    /// Runs member `i` on `drivers[i]`. Members after the end of the list use the default.
    #[must_use]
    pub fn drivers(mut self, drivers: &[Driver]) -> Self {
        self.drivers = drivers.to_vec();
        self
    }

    /// Enables the admin port of every member.
    #[must_use]
    pub fn admin_port(mut self) -> Self {
        self.has_admin_port = true;
        self
    }

    /// Enables the PROXY protocol port of every member, with 127.0.0.1 as the trusted sender.
    #[must_use]
    pub fn proxy_protocol_port(self) -> Self {
        self.each(server::Settings::proxy_protocol_port)
    }

    /// Sets `observerMasterPort`. All members use the same number, so member `i` gets the address `127.0.0.(i + 1)`.
    #[must_use]
    pub fn observer_master_port(mut self, port: u16) -> Self {
        self.has_own_addresses = true;
        self.line("observerMasterPort", port)
    }

    /// Makes the last `count` members observers.
    #[must_use]
    pub fn observers(mut self, count: usize) -> Self {
        self.observers = count;
        self
    }
}

/// The role that a member reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The leader.
    Leader,
    /// A voting follower.
    Follower,
    /// A non-voting observer.
    Observer,
}

/// A set of server processes, addressed by zero-based index.
#[derive(Debug)]
pub struct Ensemble {
    members: Vec<Server>,
    stopped: Vec<bool>,
    /// For each member, the length in bytes of every member's log output when that member was last started.
    logs_at_start: Vec<Vec<usize>>,
    observers: usize,
    /// The `server.N` configuration line of each member.
    lines: Vec<String>,
    /// The admin addresses, if the admin port is enabled.
    admin_addresses: Vec<SocketAddr>,
}

impl Ensemble {
    /// Starts one member per entry of `kinds` and waits until all serve.
    ///
    /// # Panics
    /// On timeout. The message includes the tail of each member's log.
    pub fn start(kinds: &[Kind], settings: Settings) -> Self {
        let mut ensemble = Self::prepare(kinds, settings);
        for index in 0..kinds.len() {
            ensemble.spawn(index);
        }
        ensemble.wait_until_all_serve();
        ensemble
    }

    /// Like `start`, but does not start any process.
    pub fn prepare(kinds: &[Kind], settings: Settings) -> Self {
        let voters = kinds
            .len()
            .checked_sub(settings.observers)
            .expect("there are no more observers than members");
        let is_observer = |index: usize| index >= voters;
        let mut each = settings.each.logged();
        let mut lines = Vec::new();
        for index in 0..kinds.len() {
            let (quorum, election) = match settings.hosts.get(index) {
                Some(host) => (host.at(HOST_PORTS.0), host.at(HOST_PORTS.1)),
                None if settings.has_own_addresses => {
                    let host = [127, 0, 0, u8::try_from(index + 1).expect("an ensemble is small")];
                    ((host, free_address().port()).into(), free_address())
                }
                None => (free_address(), free_address()),
            };
            let role = if is_observer(index) { ":observer" } else { "" };
            let value = format!("{quorum}:{}{role}", election.port());
            lines.push(format!("server.{}={value}", index + 1));
            each = each.line(&format!("server.{}", index + 1), value);
        }
        let operators: Vec<SocketAddr> = kinds
            .iter()
            .filter(|_| settings.has_admin_port)
            .map(|_| free_address())
            .collect();
        let members = kinds.iter().enumerate().map(|(index, kind)| {
            let mut own = if is_observer(index) {
                each.clone().line("peerType", "observer")
            } else {
                each.clone()
            };
            if let Some(address) = operators.get(index) {
                own = own.admin_port(*address);
            }
            if let Some(host) = settings.hosts.get(index) {
                own = own.host(host);
            }
            if let Some(driver) = settings.drivers.get(index) {
                own = own.driver(*driver);
            }
            Server::prepare(kind, own)
        });
        let members: Vec<Server> = members.collect();
        let count = members.len();
        let logs_at_start = vec![vec![0; count]; count];
        Self {
            members,
            stopped: vec![false; count],
            logs_at_start,
            observers: settings.observers,
            lines,
            admin_addresses: operators,
        }
    }

    /// Returns the number of members.
    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// Returns the number of voting members.
    pub fn voters(&self) -> usize {
        self.members.len() - self.observers
    }

    /// Returns a member's client address.
    pub fn address(&self, index: usize) -> SocketAddr {
        self.members[index].address()
    }

    /// Returns whether the members have an admin port.
    pub fn has_admin_port(&self) -> bool {
        !self.admin_addresses.is_empty()
    }

    /// Returns a member's admin address.
    pub fn admin_address(&self, index: usize) -> SocketAddr {
        self.admin_addresses[index]
    }

    /// Returns the client addresses of all members.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.members.iter().map(Server::address).collect()
    }

    /// Returns a member's `server.N` line including its client address, as `reconfig` expects it.
    pub fn line(&self, index: usize) -> String {
        format!("{};{}", self.lines[index], self.address(index))
    }

    /// Returns the address on which a member accepts learners.
    pub fn quorum_address(&self, index: usize) -> SocketAddr {
        self.port(index, 1)
    }

    /// Returns a member's election address.
    pub fn election_address(&self, index: usize) -> SocketAddr {
        self.port(index, 2)
    }

    fn port(&self, index: usize, field: usize) -> SocketAddr {
        let (_, value) = self.lines[index]
            .split_once('=')
            .expect("a configuration line has the form key=value");
        let fields: Vec<&str> = value.split(':').collect();
        format!("{}:{}", fields[0], fields[field])
            .parse()
            .expect("the generated address is valid")
    }

    /// Returns a member's server process.
    pub fn member(&self, index: usize) -> &Server {
        &self.members[index]
    }

    /// Returns whether a member has a process that is not stopped by SIGSTOP.
    pub fn is_running(&self, index: usize) -> bool {
        self.members[index].process_id().is_some() && !self.stopped[index]
    }

    /// Waits until a member exits by itself, and returns its exit code.
    ///
    /// # Panics
    /// On timeout.
    pub fn wait_for_exit(&mut self, index: usize) -> Option<i32> {
        let deadline = Instant::now() + LIMIT;
        loop {
            if let Some(status) = self.members[index].ended() {
                return status.code();
            }
            assert!(
                Instant::now() < deadline,
                "member {index} did not exit\n{}",
                self.logs()
            );
            thread::sleep(POLL);
        }
    }

    /// Changes the settings of a member that is not running. They take effect at its next start.
    ///
    /// # Panics
    /// If the member is running.
    pub fn change_settings(&mut self, index: usize, change: impl FnOnce(server::Settings) -> server::Settings) {
        self.members[index].change_settings(change);
    }

    /// Starts a member's process without waiting for it to serve.
    ///
    /// # Panics
    /// If the program cannot be started.
    pub fn spawn(&mut self, index: usize) {
        self.logs_at_start[index] = self.members.iter().map(|member| member.log().len()).collect();
        let data_dir = self.members[index].data_dir_from_here();
        fs::create_dir_all(&data_dir).expect("the member's directory is writable");
        fs::write(data_dir.join("myid"), format!("{}\n", index + 1)).expect("the member's directory is writable");
        self.members[index]
            .spawn()
            .unwrap_or_else(|problem| panic!("{problem}"));
    }

    /// Restarts a killed member with its existing data, and waits until it serves.
    ///
    /// # Panics
    /// See `wait_until_serving`.
    pub fn restart(&mut self, index: usize) {
        self.spawn(index);
        self.wait_until_serving(index);
    }

    /// Kills a member with SIGKILL.
    pub fn kill(&mut self, index: usize) {
        self.members[index].kill();
        self.stopped[index] = false;
    }

    /// Sends SIGTERM to a member and waits for it to exit.
    pub fn terminate(&mut self, index: usize) {
        self.members[index].terminate();
    }

    /// Stops a member with SIGSTOP. Its connections stay open but silent. When this returns, all its threads are
    /// stopped.
    ///
    /// # Panics
    /// If a thread keeps running.
    pub fn stop(&mut self, index: usize) {
        self.members[index].send_signal("STOP");
        self.stopped[index] = true;
    }

    /// Resumes a stopped member with SIGCONT. The member sees a jump in its clock.
    pub fn cont(&mut self, index: usize) {
        self.members[index].send_signal("CONT");
        self.stopped[index] = false;
    }

    /// Freezes a member's disk until the returned value is dropped. The member cannot exit while its disk is frozen.
    ///
    /// # Panics
    /// If the ensemble was not configured with `disks_that_stall`.
    pub fn stall_disk(&self, index: usize) -> Stall {
        self.members[index]
            .disk()
            .expect("the ensemble was configured with `disks_that_stall`")
            .stall()
    }

    /// Deletes a killed member's data, including any membership changes it has stored. It keeps its server id and
    /// ports.
    ///
    /// # Panics
    /// If the member is running.
    pub fn wipe(&mut self, index: usize) {
        assert!(
            self.members[index].process_id().is_none(),
            "cannot wipe a running member"
        );
        fs::remove_dir_all(self.members[index].data_dir()).expect("a member that has run has a data directory");
        fs::remove_file(self.members[index].config_path()).expect("a member that has run has a configuration file");
    }

    /// Changes the kind of a killed member from its next start on. Its data is kept.
    ///
    /// # Panics
    /// If the member is running.
    pub fn set_kind(&mut self, index: usize, kind: &Kind) {
        self.members[index].set_kind(kind);
    }

    /// Replaces a member with one of `kind` that has the same server id and ports, and waits until it serves. The data
    /// is kept only if the kind is unchanged.
    ///
    /// # Panics
    /// See `wait_until_serving`.
    pub fn replace(&mut self, index: usize, kind: &Kind) {
        if self.members[index].process_id().is_some() {
            self.terminate(index);
        }
        if self.members[index].kind() != kind {
            self.wipe(index);
            self.members[index].set_kind(kind);
        }
        self.restart(index);
    }

    /// Waits until a running member serves.
    ///
    /// # Panics
    /// If the member exits, or on timeout.
    pub fn wait_until_serving(&mut self, index: usize) {
        if let Err(problem) = self.members[index].wait_until_serving() {
            panic!("member {index}: {problem}\n{}", self.logs());
        }
    }

    /// Waits until all members serve. All of them must be running.
    ///
    /// # Panics
    /// See `wait_until_serving`.
    pub fn wait_until_all_serve(&mut self) {
        for index in 0..self.size() {
            self.wait_until_serving(index);
        }
    }

    /// Returns the role that a member reports, or `None` if it is not serving.
    pub fn mode(&self, index: usize) -> Option<Mode> {
        if !self.is_running(index) {
            return None;
        }
        let answer = four_letter::ask_bytes(self.address(index), b"srvr", PROBE_LIMIT).ok()?;
        match answer.lines().find_map(|line| line.strip_prefix("Mode: "))? {
            "leader" => Some(Mode::Leader),
            "follower" => Some(Mode::Follower),
            "observer" => Some(Mode::Observer),
            _ => None,
        }
    }

    /// Returns the leader, if exactly one member reports that role. A leader resumed after SIGSTOP briefly still claims
    /// it.
    pub fn leader(&self) -> Option<usize> {
        let mut leaders = (0..self.size()).filter(|index| self.mode(*index) == Some(Mode::Leader));
        let leader = leaders.next()?;
        leaders.next().is_none().then_some(leader)
    }

    /// Waits for a leader among the running members.
    ///
    /// # Panics
    /// On timeout.
    pub fn wait_for_leader(&self) -> usize {
        self.wait_for("single leader", Self::leader)
    }

    /// Waits until all members serve and exactly one leads, and returns that one. A leader that was stopped or
    /// partitioned keeps serving briefly before it becomes a follower.
    ///
    /// # Panics
    /// On timeout.
    pub fn wait_for_agreement(&self) -> usize {
        self.wait_for("agreement", |ensemble| {
            let modes: Vec<_> = (0..ensemble.size()).map(|index| ensemble.mode(index)).collect();
            let mut leaders = (0..modes.len()).filter(|index| modes[*index] == Some(Mode::Leader));
            let leader = leaders.next().filter(|_| !modes.contains(&None))?;
            leaders.next().is_none().then_some(leader)
        })
    }

    /// Polls `look` until it returns `Some`.
    ///
    /// # Panics
    /// On timeout. The message includes the members' logs.
    pub fn wait_for<T>(&self, what: &str, mut look: impl FnMut(&Self) -> Option<T>) -> T {
        let deadline = Instant::now() + LIMIT;
        let pause = self
            .members
            .iter()
            .map(|member| member.kind().poll_interval())
            .max()
            .unwrap_or(POLL);
        loop {
            if let Some(seen) = look(self) {
                return seen;
            }
            assert!(Instant::now() < deadline, "no {what} within {LIMIT:?}\n{}", self.logs());
            thread::sleep(pause);
        }
    }

    /// Opens a new session on a member, retrying until the member serves.
    ///
    /// # Panics
    /// On timeout.
    pub fn session(&self, index: usize) -> Session {
        self.wait_for("session", |ensemble| {
            let session = Session::handshake(ensemble.address(index), &Handshake::default()).ok()?;
            (session.id() != 0).then_some(session)
        })
    }

    /// Moves a session to another member, retrying until that member serves and has caught up with the session's last
    /// zxid.
    ///
    /// # Panics
    /// On timeout, or if the session has expired.
    pub fn moved(&self, session: &Session, index: usize) -> Session {
        self.wait_for("moved session", |ensemble| {
            let moved = session.reattach(ensemble.address(index)).ok()?;
            assert_eq!(
                moved.id(),
                session.id(),
                "member {index} reports that the session has expired"
            );
            Some(moved)
        })
    }

    /// Returns the tail of every member's log, for failure messages.
    pub fn logs(&self) -> String {
        let tail = |(index, member): (usize, &Server)| {
            format!(
                "--- end of the log of member {index} ({})\n{}\n",
                member.kind(),
                member.log_tail(25)
            )
        };
        self.members.iter().enumerate().map(tail).collect()
    }
}

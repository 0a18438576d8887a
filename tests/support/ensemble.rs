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
mod settings;
pub mod sync;

use std::fs;
use std::net::SocketAddr;

use std::thread;
use std::time::{Duration, Instant};

use self::settings::Peer;
pub use self::settings::Settings;
use crate::client::{Handshake, Session};
use crate::disk::Stall;
use crate::four_letter;
use crate::server::{self, Kind, Server};

/// The timeout for electing a leader, synchronising or granting a session. Only a hang reaches it.
pub const LIMIT: Duration = Duration::from_secs(120);
/// The timeout of one status probe, after which it is retried.
const PROBE_LIMIT: Duration = Duration::from_millis(500);
/// The polling interval. It does not affect the outcome of a test.
const POLL: Duration = Duration::from_millis(10);
/// The number of lines of each member's log in a failure message.
const LOG_TAIL_LINES: usize = 25;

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
    /// Whether each member is stopped by SIGSTOP.
    stopped: Vec<bool>,
    /// For each member, the length in bytes of every member's log output when that member was last started.
    logs_at_start: Vec<Vec<usize>>,
    peers: Vec<Peer>,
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
        let count = kinds.len();
        let peers = settings.allocate_peers(count);
        let admin_addresses = settings.allocate_admin_addresses(count);

        let mut members = Vec::new();
        for (index, kind) in kinds.iter().enumerate() {
            let admin_address = admin_addresses.get(index).copied();
            let member_settings = settings.of_member(index, &peers, admin_address);
            members.push(Server::prepare(kind, member_settings));
        }

        Self {
            members,
            stopped: vec![false; count],
            logs_at_start: vec![vec![0; count]; count],
            peers,
            admin_addresses,
        }
    }

    /// Like `start`, with each member's client address in its `server.N` line.
    pub fn start_with_client_ports(kinds: &[Kind], settings: Settings) -> Self {
        let mut ensemble = Self::prepare(kinds, settings);
        ensemble.list_client_ports();
        for index in 0..kinds.len() {
            ensemble.spawn(index);
        }
        ensemble.wait_until_all_serve();
        ensemble
    }

    /// Adds each member's client address to its `server.N` line in every zoo.cfg. No member may be running.
    pub fn list_client_ports(&mut self) {
        for listed in 0..self.size() {
            let line = self.line(listed);
            let (key, value) = line.split_once('=').expect("a line has a key");
            for member in &mut self.members {
                member.change_settings(|settings| settings.without(key).line(key, value));
            }
        }
    }

    /// Returns a member's `server.N` line without its client address.
    pub fn line_without_client(&self, index: usize) -> String {
        let peer = &self.peers[index];
        format!("{}={peer}", peer.key())
    }

    /// Returns the number of members.
    pub fn size(&self) -> usize {
        self.members.len()
    }

    /// Returns the number of voting members.
    pub fn voters(&self) -> usize {
        self.peers.iter().filter(|peer| !peer.is_observer).count()
    }

    /// Returns the indexes of all members except `index`.
    pub(crate) fn all_except(&self, index: usize) -> Vec<usize> {
        (0..self.size()).filter(|other| *other != index).collect()
    }

    /// Returns whether any member is currently a ZooKeeper.
    pub(crate) fn has_java_member(&self) -> bool {
        self.members.iter().any(|member| member.kind().is_java())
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

    /// Returns a member's `server.N` line including its client address.
    pub fn line(&self, index: usize) -> String {
        let peer = &self.peers[index];
        format!("{}={peer};{}", peer.key(), self.address(index))
    }

    /// Returns the address on which a member accepts learners.
    pub fn quorum_address(&self, index: usize) -> SocketAddr {
        self.peers[index].quorum_address
    }

    /// Returns a member's election address.
    pub fn election_address(&self, index: usize) -> SocketAddr {
        let peer = &self.peers[index];
        SocketAddr::new(peer.quorum_address.ip(), peer.election_port)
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

        if let Err(problem) = self.members[index].spawn() {
            panic!("{problem}");
        }
    }

    /// Starts the processes of several members without waiting for them to serve.
    pub(crate) fn spawn_each(&mut self, members: &[usize]) {
        for &index in members {
            self.spawn(index);
        }
    }

    /// Restarts a killed member with its existing data, and waits until it serves.
    ///
    /// # Panics
    /// See `wait_until_serving`.
    pub fn restart(&mut self, index: usize) {
        self.spawn(index);
        self.wait_until_serving(index);
    }

    /// Kills a member with SIGKILL. Its ports may accept connections for some milliseconds longer.
    pub fn kill(&mut self, index: usize) {
        self.members[index].kill();
        self.stopped[index] = false;
    }

    /// Kills several members with SIGKILL.
    pub(crate) fn kill_each(&mut self, members: &[usize]) {
        for &index in members {
            self.kill(index);
        }
    }

    /// Kills several members, and waits until their ports refuse connections. Use this before a command that must find
    /// them unreachable. The members must be on this host.
    pub fn kill_and_wait_for_ports(&mut self, members: &[usize]) {
        self.kill_each(members);
        for &index in members {
            for address in [
                self.address(index),
                self.election_address(index),
                self.quorum_address(index),
            ] {
                drop(server::listen_when_free(address));
            }
        }
    }

    /// Kills several members, starts them again, and waits until they serve.
    pub(crate) fn crash_and_restart(&mut self, members: &[usize]) {
        self.kill_each(members);
        self.spawn_each(members);
        for &index in members {
            self.wait_until_serving(index);
        }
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
        let member = &self.members[index];
        assert!(member.process_id().is_none(), "cannot wipe a running member");
        fs::remove_dir_all(member.data_dir()).expect("a member that has run has a data directory");
        fs::remove_file(member.config_path()).expect("a member that has run has a configuration file");
    }

    /// Changes the kind of a killed member from its next start on. Its data is kept.
    ///
    /// # Panics
    /// If the member is running.
    pub fn set_kind(&mut self, index: usize, kind: &Kind) {
        self.members[index].set_kind(kind);
    }

    /// Replaces a member with one of `kind` that has the same server id and ports, and waits until it serves. The data
    /// is kept only if the kind is unchanged, or if both kinds are versions of Ringkeeper.
    ///
    /// # Panics
    /// See `wait_until_serving`.
    pub fn replace(&mut self, index: usize, kind: &Kind) {
        if self.members[index].process_id().is_some() {
            self.terminate(index);
        }
        if !kind.can_use_data_of(self.members[index].kind()) {
            self.wipe(index);
        }
        self.set_kind(index, kind);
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
        single_leader(&self.modes())
    }

    fn modes(&self) -> Vec<Option<Mode>> {
        (0..self.size()).map(|index| self.mode(index)).collect()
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
            let modes = ensemble.modes();
            if modes.contains(&None) {
                return None;
            }
            single_leader(&modes)
        })
    }

    /// Polls `probe` until it returns `Some`.
    ///
    /// # Panics
    /// On timeout. The message includes the members' logs.
    pub fn wait_for<T>(&self, what: &str, mut probe: impl FnMut(&Self) -> Option<T>) -> T {
        let deadline = Instant::now() + LIMIT;
        let pause = self
            .members
            .iter()
            .map(|member| member.kind().poll_interval())
            .max()
            .unwrap_or(POLL);
        loop {
            if let Some(found) = probe(self) {
                return found;
            }
            assert!(Instant::now() < deadline, "no {what} within {LIMIT:?}\n{}", self.logs());
            thread::sleep(pause);
        }
    }

    /// Like `wait_for`, for a condition without a value.
    pub(crate) fn wait_until(&self, what: &str, mut condition: impl FnMut(&Self) -> bool) {
        self.wait_for(what, |ensemble| condition(ensemble).then_some(()));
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
        let mut text = String::new();
        for (index, member) in self.members.iter().enumerate() {
            let kind = member.kind().label();
            let tail = member.log_tail(LOG_TAIL_LINES);
            text.push_str(&format!("--- end of the log of member {index} ({kind})\n{tail}\n"));
        }
        text
    }
}

/// Returns the index of the leader in `modes`, if there is exactly one.
fn single_leader(modes: &[Option<Mode>]) -> Option<usize> {
    let mut leaders = (0..modes.len()).filter(|index| modes[*index] == Some(Mode::Leader));
    match (leaders.next(), leaders.next()) {
        (Some(leader), None) => Some(leader),
        _ => None,
    }
}

//! An ensemble with a proxy in front of it, which has its default settings.

use std::net::{Shutdown, SocketAddr, TcpStream};
use std::{io, thread};

use support::client::{Handshake, Session};
use support::ensemble::{Ensemble, Settings};
use support::four_letter;
use support::proxy::Proxy;
use support::server::{Kind, listen_when_free};

use crate::command_line::commands::binary;

/// The members and their proxy.
pub(crate) struct Cluster {
    pub proxy: Proxy,
    pub ensemble: Ensemble,
}

impl Cluster {
    /// Starts the members and the proxy, and waits until the proxy uses all members.
    pub(crate) fn start(kinds: &[Kind], settings: Settings) -> Self {
        let ensemble = Ensemble::start(kinds, settings.line("syncLimit", 120));
        let cluster = Self {
            proxy: Proxy::start(binary(), &ensemble.addresses(), &[]),
            ensemble,
        };
        cluster.wait_until_all_are_in_step();
        cluster
    }

    /// Waits until all members serve, and the proxy knows it.
    pub(crate) fn wait_until_all_are_in_step(&self) {
        self.ensemble.wait_for_agreement();
        let size = self.ensemble.size() as u64;
        self.proxy.wait_for("all members are in step", |proxy| {
            proxy.sum("member_status", "in_step") == size
        });
    }

    /// Returns the index of a follower and of the leader.
    pub(crate) fn follower_and_leader(&self) -> (usize, usize) {
        let leader = self.ensemble.wait_for_agreement();
        let follower = if leader == 0 { 1 } else { 0 };
        (follower, leader)
    }

    /// Returns the number of sessions that the proxy has moved.
    pub(crate) fn moves(&self) -> u64 {
        self.proxy.metric("moves_total")
    }

    /// Checks that the proxy has not closed any client's connection.
    #[track_caller]
    pub(crate) fn assert_no_closes(&self) {
        let mut closes = self.proxy.samples("closes_total");
        closes.extend(self.proxy.samples("rejections_total"));
        closes.retain(|(_, count)| *count > 0);
        assert!(
            closes.is_empty(),
            "the proxy closed connections: {closes:?}\n{}\n{}",
            self.proxy.log(),
            self.ensemble.logs()
        );
    }

    /// Returns the ids of the sessions that are connected to a member, including the proxy's health checks.
    pub(crate) fn sessions_on(&self, member: usize) -> Vec<i64> {
        let listed = four_letter::ask(self.ensemble.address(member), "cons").expect("the member serves");
        listed.lines().filter_map(session_id_in).collect()
    }

    /// Opens a session that the proxy places on `member`.
    pub(crate) fn session_on(&self, member: usize) -> Session {
        self.session_with(&Handshake::default(), member)
    }

    /// Opens a session with `handshake` that the proxy places on `member`.
    pub(crate) fn session_with(&self, handshake: &Handshake, member: usize) -> Session {
        // Sessions that reach another member stay open, so that the proxy prefers `member` for the next one.
        let mut others = Vec::new();
        let session = self.ensemble.wait_for("session on the member", |_| {
            let mut session = Session::handshake(self.address(), handshake).expect("the proxy grants a session");
            session.sync();
            if self.sessions_on(member).contains(&session.id()) {
                return Some(session);
            }
            others.push(session);
            None
        });
        for other in others {
            other.close();
        }
        session
    }

    /// Returns the address for clients.
    pub(crate) fn address(&self) -> SocketAddr {
        self.proxy.address()
    }

    /// Calls `action` while the proxy is suspended, so that no session moves before `action` is done.
    pub(crate) fn while_the_proxy_is_frozen<T>(&mut self, action: impl FnOnce(&mut Ensemble) -> T) -> T {
        self.proxy.send_signal("STOP");
        let result = action(&mut self.ensemble);
        self.proxy.send_signal("CONT");
        result
    }
}

/// Returns the session id in a line of the output of `cons`.
fn session_id_in(line: &str) -> Option<i64> {
    let (_, rest) = line.split_once("sid=0x")?;
    let (digits, _) = rest.split_once(',')?;
    u64::from_str_radix(digits, 16).ok().map(u64::cast_signed)
}

/// Makes the server at `to` answer at `from` too, which may have belonged to a killed server. The server does not
/// learn that a client has closed its connection, as if that packet were lost.
pub(crate) fn forward(from: SocketAddr, to: SocketAddr) {
    let listener = listen_when_free(from);
    let relay = |client: TcpStream, server: TcpStream| {
        thread::scope(|scope| {
            scope.spawn(|| io::copy(&mut &client, &mut &server));
            // An error means that one side has closed, which ends the relay anyway.
            let _ = io::copy(&mut &server, &mut &client);
            let _ = client.shutdown(Shutdown::Both);
        });
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(to) else { return };
            thread::spawn(move || relay(client, server));
        }
    });
}

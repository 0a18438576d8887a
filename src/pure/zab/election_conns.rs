//! Manages election-port connections: which servers to dial, which of two connections to keep, and what to send next.
//!
//! A pending notification or a dial-back request triggers `Dial`. After `on_dialled`, the manager emits `Introduce` and
//! then the queued notification. The caller maps incoming frames to a server with `sid_of` and passes them to the
//! election, along with `Reachability` changes.
//!
//! Invariant: each server has at most one connection (dialled by the larger sid), one dial in progress, and one unsent
//! notification (the newest). The number of unknown peers is bounded.
//!
//! The smaller sid only sends a *dial-back request*: it dials, sends its initial message and disconnects. The larger
//! sid then dials back. Both sides prefer the newer connection, which repairs half-open ones.
//!
//! Java redials only when the election resends its vote, which backs off to a minute. During an election, Ringkeeper
//! redials with a backoff from 50 ms to one second. A restarted server is thus found quickly, and a dead one costs one
//! attempt per second. The same backoff applies if connections are accepted and closed without a notification, as by a
//! proxy in front of a dead server.
//!
//! The caller handles sockets, name resolution, TLS and SASL. `on_dialled` means that bytes can be sent, and
//! `on_accepted` means that the peer has identified itself.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use ids::{Millis, Sid};

use crate::config::EnsembleConfig;
use crate::vote::Notification;

mod peer;

use peer::{DialCause, RemoteServer};

/// The maximum number of unknown peers (servers in no configuration) that are connected or being dialled back.
const UNKNOWN_PEERS_MAX: usize = 256;
/// How long a server has to dial back before the request is repeated. This is long because a request makes Java drop a
/// working connection.
const DIAL_BACK_TIMEOUT_MS: i64 = 1000;
/// How long a notification may go unanswered during an election before its connection is replaced. The connection may
/// be dead without being closed, which TCP would take about 15 minutes to detect.
///
/// The timeout doubles each time, up to [`SILENCE_MAX_MS`], because a peer that agrees with us does not reply, and Java
/// may stay silent for a minute.
const SILENCE_MIN_MS: i64 = 3000;
/// The upper bound of the timeout that starts at [`SILENCE_MIN_MS`].
const SILENCE_MAX_MS: i64 = 60_000;
/// The age at which a connection counts as *settled*. If a younger connection closes, the peer may only have replaced
/// it with another one.
const SETTLED_AGE_MS: i64 = 1000;

/// A server is considered down after this many consecutive connections were closed without a notification. One such
/// connection may just have been replaced.
const HANGUPS_MAX: u32 = 2;

/// The bound on the doublings of a timeout, which keeps the factor from overflowing.
const DOUBLINGS_MAX: u32 = 16;

/// Identifies a dialled or accepted TCP connection on the election port. The caller assigns ids and never reuses them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ElectionConnId(pub u64);

/// Where a server listens for elections.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DialAddress {
    /// A host name or IP address.
    pub host: Box<str>,
    /// The port.
    pub port: u16,
}

impl DialAddress {
    /// Returns whether this is a wildcard address, which cannot be dialled.
    pub fn is_wildcard(&self) -> bool {
        matches!(&*self.host, "0.0.0.0" | "::" | "0:0:0:0:0:0:0:0")
    }
}

/// The backoff for failed dials.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DialTiming {
    /// The delay after the first failure, in ms. It doubles each time.
    pub retry_min_ms: i64,
    /// The maximum delay, in ms.
    pub retry_max_ms: i64,
}

impl DialTiming {
    /// Returns the delay after a failure that was preceded by `earlier_failures`, in ms.
    pub fn delay_ms(&self, earlier_failures: u32) -> i64 {
        doubled(self.retry_min_ms, earlier_failures).min(self.retry_max_ms)
    }

    /// Returns the delay after `hangups` consecutive connections were accepted and closed without a reply, in ms.
    pub fn hangup_delay_ms(&self, hangups: u32) -> i64 {
        match hangups.checked_sub(HANGUPS_MAX) {
            Some(earlier_failures) => self.delay_ms(earlier_failures),
            None => 0,
        }
    }
}

impl Default for DialTiming {
    fn default() -> DialTiming {
        DialTiming {
            retry_min_ms: 50,
            retry_max_ms: 1000,
        }
    }
}

/// An action that the connection manager asks the caller to perform.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ElectionConnAction {
    /// Connect, then call `on_dialled` or `on_dial_failed`.
    Dial {
        /// The server to dial.
        sid: Sid,
        /// The address to dial.
        address: DialAddress,
    },
    /// Send the initial message in one write, and authenticate if enabled. This comes first on a dialled connection.
    Introduce {
        /// The connection.
        conn: ElectionConnId,
    },
    /// Send a notification, then call `on_written`.
    Write {
        /// The connection.
        conn: ElectionConnId,
        /// The notification.
        notification: Notification,
    },
    /// Close a connection after its pending writes. Calling `on_closed` is optional.
    Close {
        /// The connection.
        conn: ElectionConnId,
    },
    /// Inform the election whether it should wait for this server.
    Reachability {
        /// The server.
        sid: Sid,
        /// Whether it is reachable.
        is_reachable: bool,
    },
}

/// Manages one server's election-port connections.
#[derive(Debug)]
pub struct ElectionConnManager {
    me: Sid,
    timing: DialTiming,
    is_looking: bool,
    peers: BTreeMap<Sid, RemoteServer>,
}

impl ElectionConnManager {
    /// Creates the manager for server `me`. It has no peers until `on_config`.
    pub fn new(me: Sid, timing: DialTiming) -> ElectionConnManager {
        assert!(
            0 < timing.retry_min_ms && timing.retry_min_ms <= timing.retry_max_ms,
            "settings are validated when they are loaded"
        );
        ElectionConnManager {
            me,
            timing,
            is_looking: false,
            peers: BTreeMap::new(),
        }
    }

    /// Updates the peers. Disconnects servers that are in neither configuration, and dials those that are only in the
    /// proposed one.
    pub fn on_config(
        &mut self,
        committed: &EnsembleConfig,
        last_seen: Option<&EnsembleConfig>,
        now: Millis,
        out: &mut Vec<ElectionConnAction>,
    ) {
        let mut configured = election_addresses(committed, last_seen);
        configured.remove(&self.me);

        let has_left = |sid: &Sid, peer: &mut RemoteServer| !peer.is_unknown() && !configured.contains_key(sid);
        for (_, mut peer) in self.peers.extract_if(.., has_left) {
            peer.disconnect(out);
        }

        for (sid, addresses) in configured {
            let is_only_proposed = committed.member(sid).is_none();
            let peer = self.peers.entry(sid).or_default();
            peer.configured = addresses;
            peer.next_address = 0;
            if is_only_proposed {
                self.ensure_connected(sid, now, out);
            }
        }
        self.check_invariants();
    }

    /// Records whether an election is running. While one is, lost connections are redialled.
    pub fn on_looking(&mut self, is_looking: bool, now: Millis, out: &mut Vec<ElectionConnAction>) {
        self.is_looking = is_looking;
        for peer in self.peers.values_mut() {
            if let Some(link) = &mut peer.link {
                // Silence from before this state change is irrelevant.
                link.is_unanswered = false;
                link.silent_since = None;
            }
            peer.failures = 0;
            if !is_looking {
                peer.is_retry_scheduled = false;
            }
        }
        if is_looking {
            self.connect_all(now, out);
        }
    }

    /// Records that an election has started, and connects to all peers.
    pub fn on_election_started(&mut self, now: Millis, out: &mut Vec<ElectionConnAction>) {
        self.on_looking(true, now, out);
    }

    /// Queues a notification for `to`, replacing any unsent one.
    pub fn on_send(&mut self, to: Sid, notification: Notification, now: Millis, out: &mut Vec<ElectionConnAction>) {
        assert!(to != self.me, "a server never dials itself");
        // An unknown peer that disconnected after its request has no entry or address.
        let Some(peer) = self.peers.get_mut(&to) else { return };
        peer.queued = Some(notification);
        if peer.link.is_some() {
            peer.write_next(out);
        } else {
            self.ensure_connected(to, now, out);
        }
        self.check_invariants();
    }

    /// Dials every server of the configuration that has no connection.
    pub fn connect_all(&mut self, now: Millis, out: &mut Vec<ElectionConnAction>) {
        for sid in self.sids_where(|peer| peer.link.is_none() && !peer.is_unknown()) {
            self.ensure_connected(sid, now, out);
        }
        self.check_invariants();
    }

    /// Returns the connection to `sid`. If there is none, this server dials, provided that it has the larger id. It
    /// requests no dial-back, because that could destroy the connection that `sid` is establishing at the same time.
    pub fn keep_connected(
        &mut self,
        sid: Sid,
        now: Millis,
        out: &mut Vec<ElectionConnAction>,
    ) -> Option<ElectionConnId> {
        if sid < self.me {
            self.ensure_connected(sid, now, out);
        }
        self.peers.get(&sid)?.conn()
    }

    /// Returns whether `sid` keeps accepting connections and closing them without a notification.
    pub fn is_hanging_up(&self, sid: Sid) -> bool {
        self.peers.get(&sid).is_some_and(|peer| peer.hangups >= HANGUPS_MAX)
    }

    /// Returns whether a notification was written to `sid`. If so, each new connection to it starts with one.
    pub fn has_notified(&self, sid: Sid) -> bool {
        self.peers.get(&sid).is_some_and(|peer| peer.last_sent.is_some())
    }

    /// Called when the dial to `sid` has produced a writable connection.
    pub fn on_dialled(&mut self, sid: Sid, conn: ElectionConnId, now: Millis, out: &mut Vec<ElectionConnAction>) {
        let Some(peer) = self.peers.get_mut(&sid).filter(|peer| peer.is_dialling) else {
            out.push(ElectionConnAction::Close { conn }); // The server has since left the configuration.
            return;
        };
        peer.is_dialling = false;
        peer.has_requested_dial_back = false;
        peer.failures = 0;

        if sid < self.me {
            // After repeated hangups, an accepted connection no longer shows that the server is alive.
            if peer.hangups < HANGUPS_MAX {
                peer.report_reachable(sid, out);
            }
            out.push(ElectionConnAction::Introduce { conn });
            peer.attach(conn, now, out);
        } else {
            // This server has the smaller id, so the dial only requests a dial-back. An accepted request does not prove
            // that the peer is alive; only its dial-back does (see `on_closed`). An introduction makes the peer drop
            // its connection to this server, so none is sent if that connection already exists.
            if peer.link.is_none() {
                out.push(ElectionConnAction::Introduce { conn });
                peer.not_before = now.plus(DIAL_BACK_TIMEOUT_MS);
                peer.is_retry_scheduled = self.is_looking;
            }
            out.push(ElectionConnAction::Close { conn });
        }
        self.check_invariants();
    }

    /// Called when the dial to `sid` was refused or timed out.
    pub fn on_dial_failed(&mut self, sid: Sid, now: Millis, out: &mut Vec<ElectionConnAction>) {
        let Some(peer) = self.peers.get_mut(&sid).filter(|peer| peer.is_dialling) else {
            return;
        };
        peer.is_dialling = false;
        if peer.has_requested_dial_back {
            // The peer requested a dial-back during the failed dial, so it is alive, and the dial may have gone to an
            // outdated address. Dial again at once, starting with the address that the peer has advertised.
            peer.has_requested_dial_back = false;
            self.dial(sid, DialCause::DialBackRequest, out);
        } else {
            peer.not_before = now.plus(self.timing.delay_ms(peer.failures));
            peer.failures = peer.failures.saturating_add(1);
            peer.is_retry_scheduled = self.is_looking;
            if peer.link.is_none() {
                peer.report_unreachable(sid, out);
                self.remove_idle_unknown(sid);
            }
        }
        self.check_invariants();
    }

    /// Called when a peer has connected and identified itself as `sid`, listening at `advertised`.
    pub fn on_accepted(
        &mut self,
        conn: ElectionConnId,
        sid: Sid,
        mut advertised: Vec<DialAddress>,
        now: Millis,
        out: &mut Vec<ElectionConnAction>,
    ) {
        let unknown_count = self.peers.values().filter(|peer| peer.is_unknown()).count();
        let has_room = unknown_count < UNKNOWN_PEERS_MAX || self.peers.contains_key(&sid);
        if sid == self.me || !has_room {
            out.push(ElectionConnAction::Close { conn });
            return;
        }

        let peer = self.peers.entry(sid).or_default();
        advertised.retain(|address| !address.is_wildcard());
        peer.advertised = advertised;
        peer.failures = 0;
        peer.hangups = 0;
        peer.report_reachable(sid, out);

        if sid > self.me {
            // The larger sid has dialled, so this is the connection to keep.
            peer.attach(conn, now, out);
        } else {
            // This is a dial-back request, so the peer has no connection.
            peer.disconnect(out);
            out.push(ElectionConnAction::Close { conn });
            if peer.is_dialling {
                peer.has_requested_dial_back = true;
            } else {
                self.dial(sid, DialCause::DialBackRequest, out);
            }
        }
        self.remove_idle_unknown(sid);
        self.check_invariants();
    }

    /// Called when the last write to `conn` has completed.
    pub fn on_written(&mut self, conn: ElectionConnId, out: &mut Vec<ElectionConnAction>) {
        let Some(sid) = self.sid_of(conn) else { return };
        let Some(peer) = self.peers.get_mut(&sid) else { return };
        if let Some(link) = &mut peer.link {
            link.is_writing = false;
        }
        peer.write_next(out);
    }

    /// Called when `conn` was closed by the peer, or by the caller after a protocol error.
    pub fn on_closed(&mut self, conn: ElectionConnId, now: Millis, out: &mut Vec<ElectionConnAction>) {
        let Some(sid) = self.sid_of(conn) else { return };
        let Some(peer) = self.peers.get_mut(&sid) else { return };
        let Some(link) = peer.link.take() else { return };
        if !peer.is_unknown() {
            // A process that is being killed still accepts connections for a while. Treat the server as unreachable
            // until it is heard from or has a lasting connection.
            peer.report_unreachable(sid, out);
        }

        let is_settled = now >= link.since.plus(SETTLED_AGE_MS);
        let is_hangup = !link.is_heard && !is_settled;
        peer.hangups = if is_hangup { peer.hangups.saturating_add(1) } else { 0 };
        let delay_ms = self.timing.hangup_delay_ms(peer.hangups);
        peer.postpone_dial(now.plus(delay_ms));

        if self.is_looking && !peer.is_unknown() {
            // The peer may have replaced a young connection with one that we are about to accept. A dial-back request
            // would destroy that one.
            if !is_settled && sid > self.me {
                peer.postpone_dial(now.plus(self.timing.retry_min_ms));
            }
            self.ensure_connected(sid, now, out);
        }
        self.remove_idle_unknown(sid);
        self.check_invariants();
    }

    /// Called when a notification arrives on `conn`.
    pub fn on_heard(&mut self, conn: ElectionConnId) {
        let Some(sid) = self.sid_of(conn) else { return };
        let Some(peer) = self.peers.get_mut(&sid) else { return };
        peer.silences = 0;
        peer.hangups = 0;
        // No `Reachability` action is needed, because the election receives the notification itself.
        peer.is_unreachable = false;
        if let Some(link) = &mut peer.link {
            link.is_heard = true;
            link.is_unanswered = false;
            link.silent_since = None;
        }
    }

    /// Closes and redials connections that have gone unanswered for too long.
    fn replace_silent(&mut self, now: Millis, out: &mut Vec<ElectionConnAction>) {
        let mut disconnected = Vec::new();
        for (sid, peer) in self.peers.iter_mut().filter(|(_, peer)| !peer.is_unknown()) {
            let timeout_ms = doubled(SILENCE_MIN_MS, peer.silences).min(SILENCE_MAX_MS);
            let Some(link) = peer.link.as_mut().filter(|link| link.is_unanswered) else {
                continue;
            };
            let since = *link.silent_since.get_or_insert(now);
            if now.to_i64() - since.to_i64() >= timeout_ms {
                peer.disconnect(out);
                peer.silences = peer.silences.saturating_add(1);
                disconnected.push(*sid);
            }
        }

        for sid in disconnected {
            self.ensure_connected(sid, now, out);
        }
    }

    /// Returns the server on `conn`. Returns `None` if the connection was replaced, in which case its notifications are
    /// ignored.
    pub fn sid_of(&self, conn: ElectionConnId) -> Option<Sid> {
        let (sid, _) = self.peers.iter().find(|(_, peer)| peer.conn() == Some(conn))?;
        Some(*sid)
    }

    /// Handles timers. Call this at `next_deadline`; extra calls are harmless.
    pub fn on_tick(&mut self, now: Millis, out: &mut Vec<ElectionConnAction>) {
        for sid in self.sids_where(|peer| peer.is_retry_scheduled && peer.not_before <= now) {
            self.ensure_connected(sid, now, out);
        }
        if self.is_looking {
            self.replace_silent(now, out);
        }
        self.check_invariants();
    }

    /// Returns when `on_tick` must next be called, if nothing else happens.
    pub fn next_deadline(&self) -> Option<Millis> {
        self.peers
            .values()
            .filter(|peer| peer.is_retry_scheduled)
            .map(|peer| peer.not_before)
            .min()
    }

    /// Returns the peers that `is_selected` accepts, for a loop that changes this manager.
    fn sids_where(&self, is_selected: impl Fn(&RemoteServer) -> bool) -> Vec<Sid> {
        let selected = self.peers.iter().filter(|(_, peer)| is_selected(peer));
        selected.map(|(sid, _)| *sid).collect()
    }

    /// Dials `sid` unless it is connected, either now or when its backoff ends.
    fn ensure_connected(&mut self, sid: Sid, now: Millis, out: &mut Vec<ElectionConnAction>) {
        let Some(peer) = self.peers.get_mut(&sid) else { return };
        peer.is_retry_scheduled = false;
        if peer.link.is_some() || peer.is_dialling {
            return;
        }
        if now < peer.not_before {
            peer.is_retry_scheduled = true;
        } else {
            self.dial(sid, DialCause::NoConnection, out);
        }
    }

    fn dial(&mut self, sid: Sid, cause: DialCause, out: &mut Vec<ElectionConnAction>) {
        let Some(peer) = self.peers.get_mut(&sid) else { return };
        assert!(!peer.is_dialling, "one dial at a time");
        peer.is_retry_scheduled = false;
        if let Some(address) = peer.next_dial_address(cause) {
            peer.is_dialling = true;
            out.push(ElectionConnAction::Dial { sid, address });
        }
    }

    /// Removes an unknown peer that is neither connected nor being dialled.
    fn remove_idle_unknown(&mut self, sid: Sid) {
        let is_idle = |peer: &RemoteServer| peer.is_unknown() && peer.link.is_none() && !peer.is_dialling;
        if self.peers.get(&sid).is_some_and(is_idle) {
            self.peers.remove(&sid);
        }
    }

    fn check_invariants(&self) {
        assert!(!self.peers.contains_key(&self.me), "a server is never its own peer");
        assert!(
            self.peers
                .values()
                .all(|peer| !(peer.is_retry_scheduled && peer.is_dialling)),
            "one dial at a time"
        );
        let has_unsent =
            |peer: &RemoteServer| peer.queued.is_some() && peer.link.as_ref().is_some_and(|link| !link.is_writing);
        assert!(
            !self.peers.values().any(has_unsent),
            "an idle connection has no queued notification"
        );
    }
}

/// Returns the distinct election addresses of each member of either configuration, committed ones first.
fn election_addresses(
    committed: &EnsembleConfig,
    proposed: Option<&EnsembleConfig>,
) -> BTreeMap<Sid, Vec<DialAddress>> {
    let proposed_members = proposed.into_iter().flat_map(EnsembleConfig::members);
    let mut by_sid = BTreeMap::<Sid, Vec<DialAddress>>::new();
    for (sid, member) in committed.members().iter().chain(proposed_members) {
        let addresses = by_sid.entry(*sid).or_default();
        for address in &member.addresses {
            let address = DialAddress {
                host: address.host.clone(),
                port: address.election_port,
            };
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
    }
    by_sid
}

/// Returns `first_ms` multiplied by 2 to the power of `times`.
fn doubled(first_ms: i64, times: u32) -> i64 {
    first_ms.saturating_mul(1 << times.min(DOUBLINGS_MAX))
}

#[cfg(test)]
mod tests;

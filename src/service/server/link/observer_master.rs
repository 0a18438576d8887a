//! The observer master port (`observerMasterPort`). A ZooKeeper observer with that setting connects to no quorum port.
//!
//! A leader serves such an observer as on its quorum port. A follower opens a connection to its leader for each
//! observer, and copies the bytes. The leader therefore still has one link per observer, which session ownership
//! depends on.
//!
//! Invariant: the leader receives nothing from a peer that has not passed the TLS and SASL checks of the quorum port,
//! or whose first packet is not OBSERVERINFO. Without `reconfigEnabled`, only listed ids are relayed. A relay buffers
//! only the bytes of one read in each direction, and ends when this member stops following the leader.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use futures_lite::future;
use ids::Sid;
use net::buffer::Blocks;
use net::conn::{Connection, Flushed};
use proto::quorum::kind;
use runtime::notify::Notify;
use runtime::timeout;
use zab::config::MemberAddress;

use super::counts::Counts;
use super::dial::{DialTarget, with_handshake_timeout};
use super::messages::{MemberPort, ObserverRoute};
use super::peers::Peers;
use super::{LinkError, ObserverMasterSettings};

/// The maximum size of one read.
const READ_LEN_MAX: usize = 64 << 10;
/// The offset of the server id in OBSERVERINFO. It follows the packet's kind, its zxid and the length of its data.
const SID_OFFSET: usize = 16;
/// The end of that id.
const SID_END: usize = SID_OFFSET + size_of::<u64>();

/// The connections of the observer master port.
pub(super) struct ObserverMaster {
    pub(super) settings: ObserverMasterSettings,
    /// The counts of this port's connections. They have their own limit, so that they cannot use up the connections
    /// that followers need on the quorum port.
    pub(super) counts: Counts,
    peers: Rc<Peers>,
    route: RefCell<ObserverRoute>,
    /// One notification per running relay, which ends that relay.
    hangups: RefCell<Vec<Weak<Notify>>>,
}

impl ObserverMaster {
    /// Creates the state of a port that is still closed.
    pub(super) fn new(settings: ObserverMasterSettings, peers: Rc<Peers>) -> ObserverMaster {
        ObserverMaster {
            settings,
            counts: Counts::default(),
            peers,
            route: RefCell::new(ObserverRoute::PortClosed),
            hangups: RefCell::default(),
        }
    }

    /// Sets the route of new connections, and ends the relays unless this member still follows.
    pub(super) fn set_route(&self, route: ObserverRoute) {
        if !matches!(route, ObserverRoute::Relay(_)) {
            for hangup in self.hangups.take().iter().filter_map(Weak::upgrade) {
                hangup.notify();
            }
        }
        self.route.replace(route);
    }

    /// Authenticates an incoming connection. If this member leads, returns the bytes that have arrived for the replica.
    /// Otherwise returns `None` when the connection must be closed, which on a follower is after its relay has ended.
    pub(super) async fn admit(&self, observer: &Connection, blocks: &Blocks) -> Result<Option<Bytes>, LinkError> {
        let Some(received) = with_handshake_timeout(self.identify(observer, blocks)).await? else {
            return Ok(None);
        };
        let route = self.route.borrow().clone();
        match route {
            ObserverRoute::PortClosed | ObserverRoute::Refuse => Ok(None),
            ObserverRoute::Serve => Ok(Some(received)),
            ObserverRoute::Relay(relay) => {
                if let Some(listed) = &relay.listed {
                    check_listed(&received, listed)?;
                }
                let hangup = self.new_hangup();
                future::or(hangup.wait(), self.relay(observer, received, &relay.leader, blocks)).await;
                Ok(None)
            }
        }
    }

    /// Returns an observer's first packet at least up to its id, or `None` if the peer closes first, as a TCP health check
    /// does.
    async fn identify(&self, observer: &Connection, blocks: &Blocks) -> Result<Option<Bytes>, LinkError> {
        const OBSERVER_INFO: [u8; 4] = kind::OBSERVER_INFO.to_be_bytes();
        let mut received = BytesMut::from(self.peers.admit(MemberPort::Quorum, observer, blocks).await?);
        loop {
            if received.first_chunk().is_some_and(|kind| *kind != OBSERVER_INFO) {
                let reason = "observerMasterPort accepts only observers: check the peer's port, sslQuorum and \
                              quorum.auth settings";
                return Err(reason.into());
            }
            if received.len() >= SID_END {
                return Ok(Some(received.freeze()));
            }
            match observer.receive_bytes(blocks, READ_LEN_MAX).await? {
                piece if piece.is_empty() => return Ok(None),
                piece => received.extend_from_slice(&piece),
            }
        }
    }

    /// Returns the notification that ends a new relay, and forgets those of relays that have ended.
    fn new_hangup(&self) -> Rc<Notify> {
        let hangup = Rc::default();
        let mut hangups = self.hangups.borrow_mut();
        hangups.retain(|other| other.strong_count() > 0);
        hangups.push(Rc::downgrade(&hangup));
        hangup
    }

    /// Connects to the leader, and copies bytes until either connection ends.
    async fn relay(&self, observer: &Connection, from_observer: Bytes, address: &MemberAddress, blocks: &Blocks) {
        let from = observer.peer_addr();
        let MemberAddress { host, quorum_port, .. } = address;
        let (leader, from_leader) = match self.connect(address, blocks).await {
            Ok(connected) => connected,
            Err(reason) => {
                if self.peers.should_log(from, &reason) {
                    tracing::warn!(%from, "cannot relay an observer to the leader at {host}:{quorum_port}: {reason}");
                }
                return;
            }
        };
        tracing::info!(%from, leader = %leader.peer_addr(), "relaying an observer to the leader");
        let stall_max = self.settings.stall_max;
        let to_leader = copy(observer, &leader, from_observer, blocks, stall_max);
        let to_observer = copy(&leader, observer, from_leader, blocks, stall_max);
        let reason = match future::or(to_leader, to_observer).await {
            Ok(()) => LinkError::Closed,
            Err(reason) => reason,
        };
        tracing::info!(%from, "stopped relaying an observer: {reason}");
    }

    /// Connects to the leader with this member's credentials. Also returns the bytes that have arrived after the login.
    async fn connect(&self, leader: &MemberAddress, blocks: &Blocks) -> Result<(Connection, Bytes), LinkError> {
        let peers = &self.peers;
        let timeout = self.settings.connect_timeout;
        let credentials = peers.credentials(&leader.host).await?;
        let target = DialTarget {
            host: leader.host.clone(),
            port: leader.quorum_port,
            hint: None,
            timeout,
        };
        let (connection, _) = peers.connect(&target).await?;
        let received = match credentials {
            Some(credentials) => with_handshake_timeout(peers.log_in(&connection, blocks, credentials)).await?,
            None => Bytes::new(),
        };
        Ok((connection, received))
    }
}

/// Fails unless the id in `observer_info` is one of the `listed` ones.
fn check_listed(observer_info: &[u8], listed: &[Sid]) -> Result<(), LinkError> {
    let sid = (&observer_info[SID_OFFSET..SID_END]).get_u64();
    if listed.contains(&Sid::new(sid)) {
        return Ok(());
    }
    let reason = format!(
        "the observer is not in the member list, and reconfigEnabled is off. To admit it, add its line server.{sid} to the \
         zoo.cfg of the voters, and restart them one at a time"
    );
    Err(reason.into())
}

/// Sends `piece` and then the rest of `from`. It reads the next piece only when the previous one is sent.
async fn copy(
    from: &Connection,
    to: &Connection,
    mut piece: Bytes,
    blocks: &Blocks,
    stall_max: Duration,
) -> Result<(), LinkError> {
    loop {
        to.outbox().raw_shared(piece);
        // The flush needs a timeout: `from` is not read while the flush waits, so its closing would go unnoticed.
        flush_unless_stalled(to, stall_max).await?;
        piece = from.receive_bytes(blocks, READ_LEN_MAX).await?;
        if piece.is_empty() {
            return Ok(());
        }
    }
}

/// Sends the queued bytes of `to`, and fails if its socket accepts none of them for `stall_max`.
async fn flush_unless_stalled(to: &Connection, stall_max: Duration) -> Result<(), LinkError> {
    // The bytes that fit at once are no sign that the peer reads.
    let mut state = to.try_flush()?;
    while state != Flushed::All {
        let pending_bytes = to.pending_bytes();
        if let Some(flushed) = timeout(stall_max, to.flush()).await {
            return Ok(flushed?);
        }
        // The kernel wakes a writer only when a large part of the socket's buffer is free, so there may be room.
        state = to.try_flush()?;
        if to.pending_bytes() == pending_bytes {
            return Err(format!("{} has stopped reading", to.peer_addr()).into());
        }
    }
    Ok(())
}

//! Reports what keeps a server from joining, in the log and in the output of `srvr`. The reports have no
//! effect on the protocol.

use std::fmt;
use std::sync::Arc;

use data_dir::member_store::LOST_HISTORIES_MAX;
use ids::{Millis, Sid};
use shared::Shared;
use zab::election_conns::DialAddress;
use zab::standing::Standing;

use super::standing_advice::explain;

/// How long a member waits before it logs why. It usually joins sooner.
const WARN_AFTER_MS: i64 = 5_000;
/// The interval between such warnings.
const WARN_INTERVAL_MS: i64 = 60_000;

/// What a server that cannot join waits for.
#[derive(PartialEq, Eq)]
pub(super) enum Wait {
    /// What ends this standing, or another voter's.
    Standing(Standing, zab::peer::Wait),
    /// Room for another state with lost writes, without which it cannot adopt its leader's.
    RoomForLostWrites,
    /// The end of its address check, for which these addresses are dialled.
    Address(Vec<DialAddress>),
    /// A voter that lists the id `me`, without which `leader` refuses this server.
    Admission { me: Sid, leader: Sid },
}

/// The current wait, and the timer of its warning.
pub(super) struct WaitReport {
    wait: Option<Wait>,
    warn_at: Millis,
    shared: Arc<Shared>,
}

impl WaitReport {
    /// Creates the report of a member that does not wait.
    pub(super) fn new(shared: Arc<Shared>) -> WaitReport {
        WaitReport {
            wait: None,
            warn_at: Millis::default(),
            shared,
        }
    }

    /// Returns whether the member would refuse a leader's state, because it keeps too many with lost writes.
    pub(super) fn lacks_room_for_lost_writes(&self) -> bool {
        self.shared.observations.lost_histories() >= LOST_HISTORIES_MAX as u64
    }

    /// Publishes `wait` if it has changed, and logs it when that is due.
    pub(super) fn update(&mut self, wait: Option<Wait>, now: Millis) {
        if wait != self.wait {
            self.shared.observations.set_wait(wait.as_ref().map(Wait::to_string));
            self.warn_at = now.plus(WARN_AFTER_MS);
            self.wait = wait;
        }
        if let Some(wait) = &self.wait
            && now >= self.warn_at
        {
            self.warn_at = now.plus(WARN_INTERVAL_MS);
            tracing::warn!("{wait}");
        }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wait::Admission { me, leader } => write!(
                f,
                "the leader, member {}, does not admit this server, because its member list has no server.{}. Add that line \
                 to the zoo.cfg of the voters, and restart them one at a time. If this server belongs to another ensemble, \
                 correct its member list",
                leader.to_u64(),
                me.to_u64()
            ),
            Wait::Standing(standing, wait) => write!(f, "standing {}: {}", standing.name(), explain(wait)),
            Wait::RoomForLostWrites => write!(
                f,
                "this member keeps {LOST_HISTORIES_MAX} states with lost writes, and accepts no further state from a \
                 leader. Get those writes back, and move its lost-N directories out of version-2/ringkeeper"
            ),
            Wait::Address(addresses) => {
                let names: Vec<String> = addresses
                    .iter()
                    .map(|address| format!("port {} of {}", address.port, address.host))
                    .collect();
                write!(
                    f,
                    "this server has started without data, and does not join until its address in the member list leads to \
                     it ({}). If another server has that address, correct this server's myid or member list. Otherwise check \
                     DNS and any firewall. If NAT prevents this check, put an empty file named initialize into this server's \
                     dataDir, and restart it while the ensemble has a leader",
                    names.join(" or ")
                )
            }
        }
    }
}

//! Runs the production proxy between simulated clients and the servers.
//!
//! [`process`] starts a proxy, and [`wires`] follows its frames, which [`forwarding`] checks. [`trial`] derives a run
//! from a seed, and [`bugs`] injects bugs that the checks must find.
//!
//! Invariant: nothing here reimplements a part of the proxy. The checks of direct connections apply as well.

pub mod bugs;
pub mod forwarding;
pub mod process;
pub mod trial;
pub mod wires;

use std::ops::Range;

use support::random::Random;

use crate::network::NodeId;
use bugs::ProxyBug;

/// The servers' PROXY protocol port, if they have one.
const HEADER_PORT: u16 = 2182;
const PIPELINE_WRITES: &str = "--pipeline-writes";

/// The configuration of a run's proxies.
#[derive(Clone, Debug)]
pub struct ProxySetup {
    /// The proxies' nodes, which follow the clients'.
    pub nodes: Range<NodeId>,
    /// The flags of each proxy, except for its addresses.
    pub flags: Vec<String>,
    /// Whether the servers have a PROXY protocol port.
    pub has_header_port: bool,
    /// The percentage of client connections that bypass the proxies.
    pub direct_percent: usize,
    /// The percentage of notifications at which the connection to the server breaks. The rates for other frames are
    /// proportional.
    pub break_percent: usize,
    /// Whether clients must notice no fault. Connections then break only where a move is certain to succeed.
    pub is_seamless: bool,
    /// The injected bug, if any.
    pub bug: Option<ProxyBug>,
}

impl ProxySetup {
    /// Returns whether the proxies forward a write while earlier reads are unanswered.
    pub fn pipelines_writes(&self) -> bool {
        self.flags.iter().any(|flag| flag == PIPELINE_WRITES)
    }

    /// Chooses the proxy or server for a new connection.
    pub fn choose_node(&self, servers: usize, random: &mut Random) -> NodeId {
        if random.chance(self.direct_percent) {
            random.below(servers)
        } else {
            self.nodes.start + random.below(self.nodes.len())
        }
    }
}

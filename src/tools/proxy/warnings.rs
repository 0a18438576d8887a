//! Warns of mistakes in the setup of members and clients, which the proxy can notice but not correct.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use output::logging::log_throttle::LogThrottle;
use proto::record::ProxyHello;

use crate::admission::Admission;
use crate::core::{CONFIG_PATH, Capacity};
use crate::options::ProxyProtocol;
use crate::worker::Worker;

/// How often the clients are compared with the members' capacity.
const CAPACITY_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The number of clients counts as near the limit from this percentage of the capacity that remains after a member's
/// failure.
const NEAR_PERCENT: usize = 80;
/// The offset of the path in a read request, after the xid, the opcode and the path's length.
const PATH_OFFSET: usize = 12;
/// The last byte of a read request that sets a watch.
const WATCH_FLAG_SET: u8 = 1;

/// Warns if a client's frame shows that the client is a proxy, or that it may bypass this one.
pub(crate) fn check_frame(worker: &Worker, client: IpAddr, frame: &[u8], is_handshake: bool) {
    if is_handshake && ProxyHello::find(frame).is_some() {
        worker.warn(
            client,
            "refusing a client that is a proxy itself; list the members in its --server",
        );
    } else if watches_config(frame) && worker.membership.borrow().has_client_addresses() {
        worker.warn(
            client,
            "a client watches /zookeeper/config, and may bypass the proxy with the addresses there; in Curator, set \
             ensembleTracker(false)",
        );
    }
}

/// Warns when the members' `maxClientCnxns` becomes known, and each time the clients get closer to it.
pub(crate) async fn watch_capacity(worker: Rc<Worker>, admission: Arc<Admission>) {
    let mut throttle = LogThrottle::of_clients();
    // The usage and the number of safe clients at the last check.
    let mut previous = None;
    loop {
        runtime::sleep(CAPACITY_CHECK_INTERVAL).await;
        let by_thread = admission.by_thread();
        let mode = worker.config().options.proxy_protocol;
        if mode == ProxyProtocol::Always {
            continue;
        }
        let sends_header = mode == ProxyProtocol::Auto;
        let Some(capacity) = worker.pool.borrow().capacity(by_thread.len(), sends_header) else {
            continue;
        };

        let clients = by_thread.iter().sum::<usize>();
        let safe_clients = capacity.after_failure;
        let usage = Usage::of(clients, capacity);
        let is_new =
            previous.is_none_or(|(old_usage, old_safe_clients)| usage > old_usage || safe_clients != old_safe_clients);
        previous = Some((usage, safe_clients));
        if is_new && throttle.on_failed(&safe_clients.to_string(), usage.consequence(), worker.now()) {
            tracing::warn!(
                clients,
                safe_clients,
                "the members apply maxClientCnxns to the proxy's address, {}; raise it on each member, or let the proxy \
                 use a ringkeeper.proxyProtocolPort",
                usage.consequence()
            );
        }
    }
}

/// Returns whether a frame is a read of the configuration whose last byte, the watch flag, is set.
fn watches_config(frame: &[u8]) -> bool {
    match frame.get(PATH_OFFSET..) {
        Some([path @ .., WATCH_FLAG_SET]) => path == CONFIG_PATH.as_bytes(),
        _ => false,
    }
}

/// How much of the members' capacity the clients use.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Usage {
    Low,
    Near,
    AtRisk,
    Full,
}

impl Usage {
    fn of(clients: usize, capacity: Capacity) -> Usage {
        if capacity.current.is_some_and(|current| clients >= current) {
            Usage::Full
        } else if clients > capacity.after_failure {
            Usage::AtRisk
        } else if clients * 100 >= capacity.after_failure * NEAR_PERCENT {
            Usage::Near
        } else {
            Usage::Low
        }
    }

    fn consequence(self) -> &'static str {
        match self {
            Usage::Low => "which limits the number of its clients",
            Usage::Near => "and its clients are near that limit",
            Usage::AtRisk => "so sessions will expire if a member stops",
            Usage::Full => "and now refuse further sessions",
        }
    }
}

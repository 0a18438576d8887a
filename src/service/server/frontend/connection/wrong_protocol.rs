//! Detects peers that use another protocol on the client port, and logs which protocol it is and how to fix it.
//!
//! Each frontend logs at most one warning per protocol per [`WARNING_INTERVAL`], with the number of suppressed
//! warnings. A health check may connect every second, and a misconfigured fleet of clients retries forever.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Minimum time between two warnings about the same protocol.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The protocol that a connection's first bytes indicate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WrongProtocol {
    Tls,
    Http,
    Proxy,
    Unknown,
}

impl WrongProtocol {
    const COUNT: usize = 4;

    /// Detects the protocol from the four bytes where the frame length belongs. None of these patterns is a valid
    /// length for a first frame.
    fn of(first: [u8; 4]) -> WrongProtocol {
        match &first {
            // A TLS handshake record. Every version since SSL 3.0 has major version 3.
            [0x16, 3, ..] => WrongProtocol::Tls,
            b"GET " | b"HEAD" | b"POST" | b"PUT " | b"OPTI" | b"CONN" | b"DELE" | b"PRI " => WrongProtocol::Http,
            b"PROX" | b"\r\n\r\n" => WrongProtocol::Proxy,
            _ => WrongProtocol::Unknown,
        }
    }

    fn explain(self) -> &'static str {
        match self {
            WrongProtocol::Tls => {
                "a client used TLS on the plaintext client port: connect it to secureClientPort, or set \
                     client.portUnification=true"
            }
            WrongProtocol::Http => {
                "received an HTTP request on the client port: a health check should send ruok or only open a \
                     TCP connection"
            }
            WrongProtocol::Proxy => {
                "received an unexpected PROXY header: point the load balancer to ringkeeper.proxyProtocolPort and let \
                     it send one header of version 2, or disable the PROXY protocol there"
            }
            WrongProtocol::Unknown => {
                "closing a connection that did not start with a ConnectRequest: check what is running at the \
                     peer's address"
            }
        }
    }
}

/// The warning throttle state for each protocol.
#[derive(Debug, Default)]
pub(crate) struct WrongProtocolLog {
    /// Indexed by [`WrongProtocol`].
    last_warnings: [LastWarning; WrongProtocol::COUNT],
}

#[derive(Clone, Copy, Debug, Default)]
struct LastWarning {
    at: Option<Instant>,
    suppressed: u64,
}

impl WrongProtocolLog {
    /// Logs a connection that starts with the bytes `first` instead of a ConnectRequest.
    pub(crate) fn warn(&mut self, peer: SocketAddr, first: [u8; 4], now: Instant) {
        let protocol = WrongProtocol::of(first);
        if let Some(suppressed) = self.should_warn(protocol, now) {
            // The key for the number of suppressed warnings is part of the log format.
            tracing::warn!(%peer, passed_over = suppressed, "{}", protocol.explain());
        }
    }

    /// Counts a connection that uses `protocol`. If a warning may be logged now, returns how many warnings about that
    /// protocol were suppressed since the last one.
    fn should_warn(&mut self, protocol: WrongProtocol, now: Instant) -> Option<u64> {
        let last = &mut self.last_warnings[protocol as usize];
        if let Some(at) = last.at
            && now.saturating_duration_since(at) < WARNING_INTERVAL
        {
            last.suppressed += 1;
            return None;
        }
        last.at = Some(now);
        Some(std::mem::take(&mut last.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protocols_are_detected_by_their_first_bytes() {
        let cases = [
            ([0x16, 3, 1, 2], WrongProtocol::Tls),
            (*b"GET ", WrongProtocol::Http),
            (*b"PROX", WrongProtocol::Proxy),
            ([0, 0, 0, 44], WrongProtocol::Unknown),
        ];
        for (first, protocol) in cases {
            assert_eq!(WrongProtocol::of(first), protocol);
        }
    }

    #[test]
    fn each_protocol_is_throttled_separately() {
        const SUPPRESSED: u64 = 100;
        let mut log = WrongProtocolLog::default();
        let now = Instant::now();

        assert_eq!(log.should_warn(WrongProtocol::Http, now), Some(0));
        for _ in 0..SUPPRESSED {
            assert_eq!(log.should_warn(WrongProtocol::Http, now), None);
        }
        assert_eq!(log.should_warn(WrongProtocol::Tls, now), Some(0));

        let later = now + WARNING_INTERVAL;
        assert_eq!(log.should_warn(WrongProtocol::Http, later), Some(SUPPRESSED));
    }
}

//! Detects peers that use another protocol on the client port, and logs which protocol it is and how to fix it.
//!
//! Each serving core logs at most one warning per protocol per [`WARNING_INTERVAL`], with the number of suppressed
//! warnings. A health check may connect every second, and a misconfigured fleet of clients retries forever.

use std::time::{Duration, Instant};

use proto::frame::FrameError;

use super::Phase;
use crate::mailbox::messages::ConnId;
use crate::serve::Frontend;
use crate::task::clock::Now;

/// Minimum time between two warnings about the same protocol.
const QUIET: Duration = Duration::from_secs(10);

/// The protocol that a connection's first bytes indicate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Tongue {
    Tls,
    Http,
    Proxy,
    Unknown,
}

impl Tongue {
    const COUNT: usize = 4;

    /// Detects the protocol from the four bytes where the frame length belongs. None of these patterns is a valid
    /// length for a first frame.
    fn of(first: [u8; 4]) -> Tongue {
        match &first {
            // A TLS handshake record. Every version since SSL 3.0 has major version 3.
            [0x16, 3, ..] => Tongue::Tls,
            b"GET " | b"HEAD" | b"POST" | b"PUT " | b"OPTI" | b"CONN" | b"DELE" | b"PRI " => Tongue::Http,
            b"PROX" | b"\r\n\r\n" => Tongue::Proxy,
            _ => Tongue::Unknown,
        }
    }

    fn explain(self) -> &'static str {
        match self {
            Tongue::Tls => {
                "a client used TLS on the plaintext client port: connect it to secureClientPort, or set \
                     client.portUnification=true"
            }
            Tongue::Http => {
                "received an HTTP request on the client port: a health check should send ruok or only open a \
                     TCP connection"
            }
            Tongue::Proxy => {
                "received a PROXY header on the client port: disable the PROXY protocol in the load balancer"
            }
            Tongue::Unknown => {
                "closing a connection that did not start with a ConnectRequest: check what is running at the \
                     peer's address"
            }
        }
    }
}

/// The warning throttle state for each protocol.
#[derive(Debug, Default)]
pub struct Strangers([Told; Tongue::COUNT]);

#[derive(Clone, Copy, Debug, Default)]
struct Told {
    at: Option<Instant>,
    untold: u64,
}

impl Strangers {
    /// If a warning may be logged now, returns how many were suppressed for this protocol.
    fn meet(&mut self, tongue: Tongue, now: Instant) -> Option<u64> {
        let told = &mut self.0[tongue as usize];
        if told.at.is_some_and(|at| now.saturating_duration_since(at) < QUIET) {
            told.untold += 1;
            return None;
        }
        told.at = Some(now);
        Some(std::mem::take(&mut told.untold))
    }
}

impl Frontend {
    /// Logs a frame with an invalid length.
    pub(crate) fn tell_of_length(&mut self, id: ConnId, phase: Phase, error: FrameError, now: Now) {
        if phase == Phase::Handshake {
            return self.tell_of_stranger(id, error.raw.to_be_bytes(), now);
        }
        let peer = self.peer(id);
        tracing::warn!(?peer, %error, "closing a connection that sent an invalid frame length (the limit is jute.maxbuffer)");
    }

    /// Logs a connection that starts with the bytes `first` instead of a ConnectRequest.
    pub(crate) fn tell_of_stranger(&mut self, id: ConnId, first: [u8; 4], now: Now) {
        let tongue = Tongue::of(first);
        if let Some(passed_over) = self.strangers.meet(tongue, now.instant)
            && let Some(peer) = self.peer(id)
        {
            tracing::warn!(%peer, passed_over, "{}", tongue.explain());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tongues_are_known_by_their_first_bytes() {
        let cases = [
            ([0x16, 3, 1, 2], Tongue::Tls),
            (*b"GET ", Tongue::Http),
            (*b"PROX", Tongue::Proxy),
            ([0, 0, 0, 44], Tongue::Unknown),
        ];
        for (first, tongue) in cases {
            assert_eq!(Tongue::of(first), tongue);
        }
    }

    #[test]
    fn a_flood_of_one_kind_is_told_once_and_hides_no_other() {
        let (mut strangers, now) = (Strangers::default(), Instant::now());
        assert_eq!(strangers.meet(Tongue::Http, now), Some(0));
        assert!((0..100).all(|_| strangers.meet(Tongue::Http, now).is_none()));
        assert_eq!(strangers.meet(Tongue::Tls, now), Some(0));
        assert_eq!(strangers.meet(Tongue::Http, now + QUIET), Some(100));
    }
}

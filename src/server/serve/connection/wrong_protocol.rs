//! Strangers: who connects to the client port and speaks another language than ZooKeeper's clients. The log says which, and what
//! to do about it.
//!
//! Bound      one warning of each kind in [`QUIET`] on each serving core, with the number of those that had none. A health check
//!            comes every second, and a fleet of clients with the wrong setting for ever.

use std::time::{Duration, Instant};

use proto::frame::FrameError;

use super::Phase;
use crate::mailbox::messages::ConnId;
use crate::serve::Frontend;
use crate::task::clock::Now;

/// How long a kind is not told of again.
const QUIET: Duration = Duration::from_secs(10);

/// What a connection begins with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Tongue {
    Tls,
    Http,
    Proxy,
    Unknown,
}

impl Tongue {
    const COUNT: usize = 4;

    /// By the four bytes in which a length should stand. All of these are lengths that no first frame has.
    fn of(first: [u8; 4]) -> Tongue {
        match &first {
            // A handshake record, of version 3.x as all have called themselves since SSL 3.0.
            [0x16, 3, ..] => Tongue::Tls,
            b"GET " | b"HEAD" | b"POST" | b"PUT " | b"OPTI" | b"CONN" | b"DELE" | b"PRI " => Tongue::Http,
            b"PROX" | b"\r\n\r\n" => Tongue::Proxy,
            _ => Tongue::Unknown,
        }
    }

    fn explain(self) -> &'static str {
        match self {
            Tongue::Tls => {
                "a client speaks TLS to the plain client port: have it connect to secureClientPort, or set client.portUnification=true"
            }
            Tongue::Http => {
                "somebody speaks HTTP to the client port: a health check can send ruok instead, or only connect"
            }
            Tongue::Proxy => "a load balancer sends a PROXY header to the client port: switch that off in the balancer",
            Tongue::Unknown => {
                "closing a connection whose first bytes are no ConnectRequest: what runs at that address?"
            }
        }
    }
}

/// Who was told of.
#[derive(Debug, Default)]
pub struct Strangers([Told; Tongue::COUNT]);

#[derive(Clone, Copy, Debug, Default)]
struct Told {
    at: Option<Instant>,
    untold: u64,
}

impl Strangers {
    /// Whether to tell of one that comes now; then how many of its kind were passed over.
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
    /// A frame has a length that it cannot have.
    pub(crate) fn tell_of_length(&mut self, id: ConnId, phase: Phase, error: FrameError, now: Now) {
        if phase == Phase::Handshake {
            return self.tell_of_stranger(id, error.raw.to_be_bytes(), now);
        }
        let peer = self.peer(id);
        tracing::warn!(?peer, %error, "closing a connection that sent an impossible length (jute.maxbuffer bounds it)");
    }

    /// A connection does not begin with a ConnectRequest, but with these bytes.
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

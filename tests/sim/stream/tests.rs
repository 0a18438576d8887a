//! Tests how simulated connections deliver data and how they end.

use super::*;
use crate::network::{NetworkQuality, only};
use crate::schedule::Schedule;

/// The machine that opens the connections.
const DIALER: NodeId = 0;
/// The machine that accepts the connections.
const ACCEPTOR: NodeId = 1;
/// The port on which both machines listen.
const PORT: u16 = 2888;

/// Two machines and the connections between them.
struct Pair {
    network: Network,
    streams: Streams,
    schedule: Schedule<StreamEvent>,
    notices: Vec<(NodeId, StreamNotice)>,
}

impl Pair {
    fn new(seed: u64) -> Self {
        let mut streams = Streams::new(2, Random::new(seed));
        for node in [DIALER, ACCEPTOR] {
            streams.host_mut(node).process = Some(1);
            streams.host_mut(node).ports.insert(PORT);
        }
        let network = Network::new(2, NetworkQuality::LOCAL, Random::new(seed + 1));
        Self {
            network,
            streams,
            schedule: Schedule::new(Random::new(seed + 2)),
            notices: Vec::new(),
        }
    }

    /// Returns two machines with an open connection from [`DIALER`] to [`ACCEPTOR`].
    fn opened(seed: u64) -> (Self, StreamId) {
        let mut pair = Self::new(seed);
        let conn = pair.streams.dial(&mut pair.network, DIALER, ACCEPTOR, PORT, SECOND);
        pair.run_until(SECOND / 2);
        assert_eq!(pair.take_notices(DIALER), [StreamNotice::Opened]);
        assert_eq!(
            pair.take_notices(ACCEPTOR),
            [StreamNotice::Accepted {
                from: DIALER,
                port: PORT
            }]
        );
        (pair, conn)
    }

    /// Handles all events that are due by `until`, and collects the notices.
    fn run_until(&mut self, until: Micros) {
        loop {
            let effects = std::mem::take(self.streams.effects());
            for (delay, event) in effects.events {
                self.schedule.after(delay, event);
            }
            for (node, _, notice) in effects.notices {
                self.notices.push((node, notice));
            }
            let Some(event) = self.schedule.pop(until) else { return };
            self.streams.on_event(&mut self.network, self.schedule.now(), event);
        }
    }

    fn send(&mut self, node: NodeId, conn: StreamId, bytes: &[u8]) {
        let now = self.schedule.now();
        self.streams.send(&mut self.network, now, node, conn, bytes.to_vec());
    }

    /// Takes the notices that `node` has received since the last call.
    fn take_notices(&mut self, node: NodeId) -> Vec<StreamNotice> {
        let received = self.notices.extract_if(.., |(to, _)| *to == node);
        received.map(|(_, notice)| notice).collect()
    }
}

/// Returns all data that `notices` deliver.
fn bytes(notices: &[StreamNotice]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for notice in notices {
        if let StreamNotice::Bytes(piece) = notice {
            bytes.extend_from_slice(piece);
        }
    }
    bytes
}

#[test]
fn bytes_arrive_in_order_and_in_any_pieces() {
    let mut piece_counts = BTreeSet::new();
    for seed in 0..50 {
        let (mut pair, conn) = Pair::opened(seed);
        let sent: Vec<u8> = (0..100).collect();
        for chunk in sent.chunks(10) {
            pair.send(DIALER, conn, chunk);
        }
        let now = pair.schedule.now();
        pair.streams.close(&mut pair.network, now, DIALER, conn);
        pair.run_until(2 * SECOND);
        let notices = pair.take_notices(ACCEPTOR);
        assert_eq!(bytes(&notices), sent);
        assert_eq!(notices.last(), Some(&StreamNotice::Closed(CloseCause::Eof)));
        piece_counts.insert(notices.len());
    }
    assert!(piece_counts.len() > 5, "pieces: {piece_counts:?}");
}

#[test]
fn a_half_closed_connection_still_carries_the_other_direction() {
    let (mut pair, conn) = Pair::opened(1);
    let now = pair.schedule.now();
    pair.streams.shut_down(&mut pair.network, now, DIALER, conn);
    pair.run_until(SECOND);
    assert_eq!(pair.take_notices(ACCEPTOR), [StreamNotice::Closed(CloseCause::Eof)]);

    pair.send(ACCEPTOR, conn, b"reply");
    pair.run_until(2 * SECOND);
    assert_eq!(bytes(&pair.take_notices(DIALER)), b"reply");
}

#[test]
fn a_closed_port_refuses_connections() {
    let mut pair = Pair::new(1);
    let closed_port = 99;
    pair.streams
        .dial(&mut pair.network, DIALER, ACCEPTOR, closed_port, SECOND);
    pair.run_until(SECOND);
    assert_eq!(pair.take_notices(DIALER), [StreamNotice::Closed(CloseCause::Refused)]);
}

#[test]
fn connecting_to_a_powered_off_machine_times_out() {
    let mut pair = Pair::new(1);
    let now = pair.schedule.now();
    pair.streams
        .on_process_end(&mut pair.network, now, ACCEPTOR, Crash::Power);
    pair.streams.dial(&mut pair.network, DIALER, ACCEPTOR, PORT, SECOND);
    pair.run_until(SECOND - 1);
    assert_eq!(pair.take_notices(DIALER), []);

    pair.run_until(SECOND);
    assert_eq!(pair.take_notices(DIALER), [StreamNotice::Closed(CloseCause::TimedOut)]);
}

#[test]
fn a_cut_wire_stalls_one_direction_until_it_is_healed() {
    let (mut pair, conn) = Pair::opened(4);
    pair.network.cut(only(DIALER), only(ACCEPTOR));
    pair.send(DIALER, conn, b"late");
    pair.send(ACCEPTOR, conn, b"prompt");
    pair.run_until(2 * SECOND);
    assert_eq!(pair.take_notices(ACCEPTOR), []);
    assert_eq!(bytes(&pair.take_notices(DIALER)), b"prompt");

    pair.network.heal(only(DIALER), only(ACCEPTOR));
    pair.streams.resume();
    pair.run_until(3 * SECOND);
    assert_eq!(bytes(&pair.take_notices(ACCEPTOR)), b"late");
}

#[test]
fn a_broken_connection_ends_in_mid_frame() {
    const FRAME_LEN: usize = 1000;
    let is_reset = |notices: &[StreamNotice]| notices.last() == Some(&StreamNotice::Closed(CloseCause::Reset));
    let mut partial_frames = 0;
    let mut half_open = 0;

    for seed in 0..50 {
        let (mut pair, conn) = Pair::opened(seed);
        pair.send(DIALER, conn, &[7; FRAME_LEN]);
        pair.streams.break_between(ACCEPTOR, DIALER);
        pair.run_until(pair.schedule.now() + 400 * MILLI);

        let sender = pair.take_notices(DIALER);
        let receiver = pair.take_notices(ACCEPTOR);
        if (1..FRAME_LEN).contains(&bytes(&receiver).len()) {
            partial_frames += 1;
        }
        if is_reset(&sender) != is_reset(&receiver) {
            half_open += 1;
        }

        pair.run_until(60 * SECOND);
        for (node, early_notices) in [(DIALER, sender), (ACCEPTOR, receiver)] {
            let has_no_late_notice = pair.take_notices(node).is_empty();
            assert_eq!(
                has_no_late_notice,
                is_reset(&early_notices),
                "each side is notified exactly once"
            );
        }
    }

    // Of the 50 seeds, nearly all should cut the frame, and about a third should notify only one side early.
    assert!(partial_frames > 20, "{partial_frames} ended in the middle of a frame");
    assert!(half_open > 5, "{half_open} stayed half open");
}

#[test]
fn a_power_failure_is_silent_until_the_machine_is_back() {
    let (mut pair, conn) = Pair::opened(3);
    let now = pair.schedule.now();
    pair.streams
        .on_process_end(&mut pair.network, now, ACCEPTOR, Crash::Power);
    pair.send(DIALER, conn, b"hello?");
    pair.run_until(2 * SECOND);
    assert_eq!(pair.take_notices(DIALER), []);

    *pair.streams.host_mut(ACCEPTOR) = Host {
        process: Some(2),
        ..Host::default()
    };
    pair.streams.resume();
    pair.run_until(4 * SECOND);
    assert_eq!(pair.take_notices(DIALER), [StreamNotice::Closed(CloseCause::Reset)]);
}

#[test]
fn a_process_that_ends_closes_its_connections() {
    for seed in 0..20 {
        let (mut pair, _) = Pair::opened(seed);
        let now = pair.schedule.now();
        pair.streams
            .on_process_end(&mut pair.network, now, ACCEPTOR, Crash::Process);
        pair.run_until(2 * SECOND);
        let notices = pair.take_notices(DIALER);
        assert!(
            matches!(notices[..], [StreamNotice::Closed(CloseCause::Eof | CloseCause::Reset)]),
            "{notices:?}"
        );
    }
}

#[test]
fn a_stopped_reader_blocks_the_sender() {
    let (mut pair, conn) = Pair::opened(1);
    pair.streams.host_mut(ACCEPTOR).held_len = WINDOW;
    pair.send(DIALER, conn, &[1; WINDOW]);
    pair.run_until(SECOND);
    assert_eq!(pair.streams.unsent_len(DIALER, conn), WINDOW);

    pair.streams.host_mut(ACCEPTOR).held_len = 0;
    pair.streams.resume();
    pair.run_until(2 * SECOND);
    assert_eq!(pair.streams.unsent_len(DIALER, conn), 0);
    assert_eq!(pair.take_notices(DIALER), [StreamNotice::Drained]);
}

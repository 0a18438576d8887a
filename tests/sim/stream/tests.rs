//! Tests how simulated connections deliver data and how they end.

use super::*;
use crate::network::NetworkQuality;
use crate::schedule::Schedule;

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
        for node in 0..2 {
            streams.host_mut(node).process = Some(1);
            streams.host_mut(node).ports.insert(2888);
        }
        let network = Network::new(2, NetworkQuality::LOCAL, Random::new(seed + 1));
        Self {
            network,
            streams,
            schedule: Schedule::new(Random::new(seed + 2)),
            notices: Vec::new(),
        }
    }

    fn opened(seed: u64) -> (Self, StreamId) {
        let mut pair = Self::new(seed);
        let conn = pair.streams.dial(&mut pair.network, 0, 1, 2888, SECOND);
        pair.run(SECOND / 2);
        assert_eq!(pair.take_notices(0), [StreamNotice::Opened]);
        assert_eq!(pair.take_notices(1), [StreamNotice::Accepted { from: 0, port: 2888 }]);
        (pair, conn)
    }

    fn run(&mut self, until: Micros) {
        loop {
            let outcome = std::mem::take(self.streams.outcome());
            for (delay, event) in outcome.later {
                self.schedule.after(delay, event);
            }
            self.notices
                .extend(outcome.notices.into_iter().map(|(node, _, notices)| (node, notices)));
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
        let (ours, others) = std::mem::take(&mut self.notices)
            .into_iter()
            .partition(|(to, _)| *to == node);
        self.notices = others;
        let ours: Vec<(NodeId, StreamNotice)> = ours;
        ours.into_iter().map(|(_, notices)| notices).collect()
    }
}

fn bytes(notices: &[StreamNotice]) -> Vec<u8> {
    let pieces = notices.iter().filter_map(|notices| {
        if let StreamNotice::Bytes(bytes) = notices {
            Some(&bytes[..])
        } else {
            None
        }
    });
    pieces.collect::<Vec<_>>().concat()
}

#[test]
fn bytes_arrive_in_order_and_in_any_pieces() {
    let mut piece_counts = BTreeSet::new();
    for seed in 0..50 {
        let (mut pair, conn) = Pair::opened(seed);
        let sent: Vec<u8> = (0..100).collect();
        for chunk in sent.chunks(10) {
            pair.send(0, conn, chunk);
        }
        let now = pair.schedule.now();
        pair.streams.close(&mut pair.network, now, 0, conn);
        pair.run(2 * SECOND);
        let notices = pair.take_notices(1);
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
    pair.streams.shut_down(&mut pair.network, now, 0, conn);
    pair.run(SECOND);
    assert_eq!(pair.take_notices(1), [StreamNotice::Closed(CloseCause::Eof)]);
    pair.send(1, conn, b"reply");
    pair.run(2 * SECOND);
    assert_eq!(bytes(&pair.take_notices(0)), b"reply");
}

#[test]
fn a_closed_port_refuses_connections() {
    let mut pair = Pair::new(1);
    pair.streams.dial(&mut pair.network, 0, 1, 99, SECOND);
    pair.run(SECOND);
    assert_eq!(pair.take_notices(0), [StreamNotice::Closed(CloseCause::Refused)]);
}

#[test]
fn connecting_to_a_powered_off_machine_times_out() {
    let mut pair = Pair::new(1);
    pair.streams.process_ends(&mut pair.network, 0, 1, true);
    pair.streams.dial(&mut pair.network, 0, 1, 2888, SECOND);
    pair.run(SECOND - 1);
    assert_eq!(pair.take_notices(0), []);
    pair.run(SECOND);
    assert_eq!(pair.take_notices(0), [StreamNotice::Closed(CloseCause::TimedOut)]);
}

#[test]
fn a_cut_wire_stalls_one_direction_until_it_is_healed() {
    let (mut pair, conn) = Pair::opened(4);
    pair.network.cut(0b01, 0b10);
    pair.send(0, conn, b"late");
    pair.send(1, conn, b"prompt");
    pair.run(2 * SECOND);
    assert_eq!(pair.take_notices(1), []);
    assert_eq!(bytes(&pair.take_notices(0)), b"prompt");
    pair.network.heal(0b01, 0b10);
    pair.streams.resume();
    pair.run(3 * SECOND);
    assert_eq!(bytes(&pair.take_notices(1)), b"late");
}

#[test]
fn a_broken_connection_ends_in_mid_frame() {
    let mut short = 0;
    let mut apart = 0;
    for seed in 0..50 {
        let (mut pair, conn) = Pair::opened(seed);
        pair.send(0, conn, &[7; 1000]);
        pair.streams.break_between(1, 0);
        pair.run(pair.schedule.now() + 400 * MILLI);
        let notices = [pair.take_notices(0), pair.take_notices(1)];
        let ended = notices
            .each_ref()
            .map(|notices| notices.last() == Some(&StreamNotice::Closed(CloseCause::Reset)));
        short += usize::from((1..1000).contains(&bytes(&notices[1]).len()));
        apart += usize::from(ended[0] != ended[1]);
        pair.run(60 * SECOND);
        for (node, ended) in ended.into_iter().enumerate() {
            assert_eq!(
                pair.take_notices(node).is_empty(),
                ended,
                "each side is notified exactly once"
            );
        }
    }
    assert!(
        short > 20 && apart > 5,
        "{short} ended in the middle of a frame, {apart} stayed half open"
    );
}

#[test]
fn a_power_failure_is_silent_until_the_machine_is_back() {
    let (mut pair, conn) = Pair::opened(3);
    let now = pair.schedule.now();
    pair.streams.process_ends(&mut pair.network, now, 1, true);
    pair.send(0, conn, b"hello?");
    pair.run(2 * SECOND);
    assert_eq!(pair.take_notices(0), []);
    *pair.streams.host_mut(1) = Host {
        process: Some(2),
        ..Host::default()
    };
    pair.streams.resume();
    pair.run(4 * SECOND);
    assert_eq!(pair.take_notices(0), [StreamNotice::Closed(CloseCause::Reset)]);
}

#[test]
fn a_process_that_ends_closes_its_connections() {
    for seed in 0..20 {
        let (mut pair, _) = Pair::opened(seed);
        let now = pair.schedule.now();
        pair.streams.process_ends(&mut pair.network, now, 1, false);
        pair.run(2 * SECOND);
        let notices = pair.take_notices(0);
        assert!(
            matches!(notices[..], [StreamNotice::Closed(CloseCause::Eof | CloseCause::Reset)]),
            "{notices:?}"
        );
    }
}

#[test]
fn a_stopped_reader_blocks_the_sender() {
    let (mut pair, conn) = Pair::opened(1);
    pair.streams.host_mut(1).held_len = WINDOW;
    pair.send(0, conn, &[1; WINDOW]);
    pair.run(SECOND);
    assert_eq!(pair.streams.unsent_len(0, conn), WINDOW);
    pair.streams.host_mut(1).held_len = 0;
    pair.streams.resume();
    pair.run(2 * SECOND);
    assert_eq!(pair.streams.unsent_len(0, conn), 0);
    assert_eq!(pair.take_notices(0), [StreamNotice::Drained]);
}

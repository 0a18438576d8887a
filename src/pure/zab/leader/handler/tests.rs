//! Tests of a follower that falls behind the cache and is served from disk. The test plays the disk, the links and both
//! followers of a three-member ensemble.

use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::*;
use crate::config::EnsembleConfig;
use crate::leader::Leader;
use crate::outbox::{CloseReason, Epochs};
use crate::settings::ZabLimits;

const SLOW: LinkId = LinkId(1);
const FAST: LinkId = LinkId(2);

/// How many of the tests' proposals fill a follower's window.
const PROPOSALS_PER_WINDOW: u32 = 4;

/// A range that the leader asks to read from disk, as zxid counters.
#[derive(PartialEq, Debug)]
struct DiskRead {
    after: u32,
    upto: u32,
}

/// A leader, whose disk and followers the test plays.
struct Term {
    leader: Leader,
    history: History,
    now: Millis,
    /// The counter of the last proposal.
    last: u32,
}

impl Term {
    /// Creates an active leader with both followers in sync.
    fn new() -> Term {
        let members = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\nversion=0";
        let config = Arc::new(EnsembleConfig::parse(members).unwrap());
        let electorate = Electorate::new(config, None);
        let history = History::new(Zxid::ZERO);
        let now = Millis::new(0);
        let mut out = Outbox::new();
        let limits = ZabLimits::default();
        let leader = Leader::new(
            Sid::new(3),
            limits,
            electorate,
            Epochs::default(),
            &history,
            now,
            &mut out,
        );
        let mut term = Term {
            leader,
            history,
            now,
            last: 0,
        };

        for (link, sid) in [(SLOW, 1), (FAST, 2)] {
            let hello = Hello {
                sid: Sid::new(sid),
                is_observer: false,
                accepted_epoch: Epoch::default(),
                config_version: 0,
                is_ringkeeper: true,
                commits_early: false,
                origin: None,
            };
            term.receive(link, Packet::Hello(hello));
        }
        term.leader.on_saved(&mut term.history, now, &mut out);

        for link in [SLOW, FAST] {
            let promise = Packet::AckEpoch {
                last: Zxid::ZERO,
                current_epoch: Some(Epoch::default()),
            };
            term.receive(link, promise);
        }
        term.leader.on_saved(&mut term.history, now, &mut out);

        for link in [SLOW, FAST] {
            term.receive(link, Packet::Ack { zxid: term.zxid(0) });
        }
        assert!(term.leader.is_active());
        term
    }

    fn zxid(&self, counter: u32) -> Zxid {
        Zxid::new(self.leader.epoch(), counter)
    }

    fn receive(&mut self, link: LinkId, packet: Packet) -> Outbox {
        let mut out = Outbox::new();
        self.leader
            .on_packet(&mut self.history, link, packet, self.now, &mut out);
        out
    }

    /// Commits `count` values of 1 MiB, which the leader and the fast follower persist immediately.
    fn write(&mut self, count: u32) {
        for _ in 0..count {
            let mut out = Outbox::new();
            self.last += 1;
            let zxid = self.zxid(self.last);
            let entry = Bytes::from(alloc::vec![0; 1 << 20]);
            self.leader.propose(&mut self.history, zxid, entry, self.now, &mut out);
            self.leader.flush(&self.history, &mut out);

            self.history.on_durable(zxid);
            self.leader.on_durable(&mut self.history, self.now, &mut out);
            self.leader.on_drained(&mut self.history, FAST, &mut out);
            self.receive(FAST, Packet::Ack { zxid });
        }
    }

    /// Drains the slow follower's link. Returns the range that the leader asks to read from disk.
    fn drain(&mut self) -> Option<DiskRead> {
        let mut out = Outbox::new();
        self.leader.on_drained(&mut self.history, SLOW, &mut out);
        requested_range(&out)
    }

    /// Reports that the disk range was sent to the slow follower up to `upto`.
    fn report_sent(&mut self, upto: u32) -> Option<DiskRead> {
        let mut out = Outbox::new();
        let upto = self.zxid(upto);
        self.leader.on_history_sent(&mut self.history, SLOW, upto, &mut out);
        requested_range(&out)
    }

    /// Advances time while the slow follower answers pings. Returns the reasons of any closed links.
    fn advance_time(&mut self, ms: i64) -> Vec<CloseReason> {
        let mut reasons = Vec::new();
        let tick_ms = 50;
        for _ in 0..ms / tick_ms {
            let mut out = Outbox::new();
            self.now = self.now.plus(tick_ms);
            self.receive(SLOW, Packet::Pong { last: Zxid::ZERO });
            self.leader.on_tick(&self.history, self.now, &mut out);
            reasons.extend(close_reasons(&out));
        }
        reasons
    }
}

fn requested_range(out: &Outbox) -> Option<DiskRead> {
    out.iter().find_map(|action| match action {
        Action::SendHistory {
            link: SLOW,
            after,
            upto,
            ..
        } => Some(DiskRead {
            after: after.counter(),
            upto: upto.counter(),
        }),
        _ => None,
    })
}

fn close_reasons(out: &Outbox) -> Vec<CloseReason> {
    let reasons = out.iter().filter_map(|action| match action {
        Action::Close { reason, .. } => Some(reason.clone()),
        _ => None,
    });
    reasons.collect()
}

/// Regression: twenty writers of large values broke up any ensemble within a second. Followers served from disk
/// acknowledged the first parts, but the leader considered those sent only after the last part.
#[test]
fn each_part_from_the_disk_may_be_acknowledged_when_it_is_sent() {
    let mut term = Term::new();
    term.write(40);
    assert_eq!(
        term.drain(),
        Some(DiskRead {
            after: PROPOSALS_PER_WINDOW,
            upto: 40
        })
    );

    for part in [8, 12, 39] {
        assert_eq!(
            term.report_sent(part),
            None,
            "the disk read continues without a new request"
        );

        let out = term.receive(SLOW, Packet::Ack { zxid: term.zxid(part) });
        assert_eq!(close_reasons(&out), []);
    }
    term.write(20);
    assert_eq!(
        term.report_sent(40),
        Some(DiskRead { after: 40, upto: 60 }),
        "the cache has moved on in the meantime"
    );

    let out = term.receive(SLOW, Packet::Ack { zxid: term.zxid(41) });
    assert!(
        matches!(close_reasons(&out)[..], [CloseReason::OutOfTurn { .. }]),
        "that zxid was not sent yet"
    );
}

/// Regression: the leader's disk was slow, and the learner was dropped for not acknowledging proposals that it had not
/// been sent.
#[test]
fn a_learner_waiting_for_the_leaders_disk_is_not_stuck() {
    let mut term = Term::new();
    term.write(40);
    assert_eq!(
        term.drain(),
        Some(DiskRead {
            after: PROPOSALS_PER_WINDOW,
            upto: 40
        })
    );

    term.leader.on_closed(FAST, term.now);
    term.report_sent(8);
    term.receive(SLOW, Packet::Ack { zxid: term.zxid(8) });
    // The learner has acknowledged all that it was sent, so it may wait for longer than `syncLimit`.
    let sync_ms = ZabLimits::default().sync_ms;
    assert_eq!(term.advance_time(sync_ms + 1000), []);

    // Now it owes an ACK, and is dropped once `syncLimit` has passed.
    term.report_sent(12);
    assert_eq!(term.advance_time(sync_ms - 1000), []);

    let reasons = term.advance_time(2_000);
    assert!(
        matches!(reasons[..], [CloseReason::Stuck { .. }]),
        "the learner is stuck now: {reasons:?}"
    );
}

#[test]
fn a_drained_link_matters_only_to_a_filling_window_or_a_transfer() {
    let needs_drained = |term: &Term| {
        let slow = term.leader.learners.with_id(Sid::new(1)).unwrap();
        slow.needs_drained(&term.history)
    };
    let mut term = Term::new();
    assert!(!needs_drained(&term));

    term.write(1);
    assert!(needs_drained(&term), "a quarter of the window is used");
    term.drain();
    assert!(!needs_drained(&term));

    term.write(10 * PROPOSALS_PER_WINDOW);
    assert!(needs_drained(&term), "the window is full");
    assert!(term.drain().is_some());
    assert!(needs_drained(&term), "the log is read in parts");
}

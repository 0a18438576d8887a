//! Tests of the limits on concurrent syncs.

use alloc::sync::Arc;
use alloc::vec::Vec;

use ids::{Epoch, Millis, Sid, Zxid};

use super::*;
use crate::config::EnsembleConfig;
use crate::electorate::Electorate;
use crate::history::History;
use crate::message::{Hello, Packet};
use crate::outbox::{Action, Epochs, Outbox};
use crate::settings::ZabLimits;

const NOW: Millis = Millis::new(0);

/// An active leader that is the only voter.
struct Term {
    leader: Leader,
    history: History,
}

impl Term {
    fn new(limits: ZabLimits) -> Term {
        let config = Arc::new(EnsembleConfig::parse("server.9=a:1:2\nversion=0").unwrap());
        // The history is not cached, so an empty learner needs a snapshot.
        let last = Zxid::new(Epoch::new(1), 5);
        let mut history = History::new(last);
        let mut out = Outbox::new();
        let epochs = Epochs {
            accepted: Epoch::new(1),
            current: Epoch::new(1),
            ..Epochs::default()
        };
        let electorate = Electorate::new(config, None);
        let mut leader = Leader::new(Sid::new(9), limits, electorate, epochs, &history, NOW, &mut out);
        leader.on_saved(&mut history, NOW, &mut out);
        leader.on_saved(&mut history, NOW, &mut out);
        assert!(leader.is_active());
        Term { leader, history }
    }

    fn hear(&mut self, link: u64, packet: Packet) -> Outbox {
        let mut out = Outbox::new();
        self.leader
            .on_packet(&mut self.history, LinkId(link), packet, NOW, &mut out);
        out
    }

    /// Connects an up-to-date or empty learner on a new link. Returns the close reason if it is rejected.
    fn connect(&mut self, link: u64, is_observer: bool, has_all: bool) -> Option<CloseReason> {
        let sid = Sid::new(100 + link);
        let accepted_epoch = Epoch::new(1);
        let hello = Hello {
            sid,
            is_observer,
            accepted_epoch,
            config_version: 0,
            is_ringkeeper: false,
            origin: None,
        };
        self.hear(link, Packet::Hello(hello));
        let last = if has_all { self.history.last() } else { Zxid::ZERO };
        let current_epoch = has_all.then_some(Epoch::new(1));
        let out = self.hear(link, Packet::AckEpoch { last, current_epoch });
        out.into_iter().find_map(|action| match action {
            Action::Close { reason, .. } => Some(reason),
            _ => None,
        })
    }

    /// Completes a learner's sync.
    fn finish_sync(&mut self, link: u64) {
        let zxid = self.history.last();
        self.leader
            .on_snapshot_sent(&mut self.history, LinkId(link), zxid, &mut Outbox::new());
        let zxid = Zxid::new(self.leader.epoch(), 0);
        let out = self.hear(link, Packet::Ack { zxid });
        assert!(
            out.contains(&Action::Send {
                link: LinkId(link),
                packet: Packet::UpToDate
            }),
            "{out:?}"
        );
    }
}

#[test]
fn observers_over_the_limit_must_retry() {
    for (has_all, kind) in [(false, SyncKind::Snap), (true, SyncKind::Diff)] {
        let limits = match kind {
            SyncKind::Snap => ZabLimits {
                snap_syncs_max: 2,
                ..ZabLimits::default()
            },
            SyncKind::Diff => ZabLimits {
                diff_syncs_max: 2,
                ..ZabLimits::default()
            },
        };
        let mut term = Term::new(limits);
        assert_eq!([1, 2].map(|link| term.connect(link, true, has_all)), [None, None]);
        let crowded = CloseReason::Crowded { kind, under_way: 2 };
        assert_eq!(term.connect(3, true, has_all), Some(crowded.clone()));
        assert_eq!(
            term.connect(4, true, !has_all),
            None,
            "the other kind of sync has its own limit"
        );
        term.finish_sync(1);
        assert_eq!(term.connect(3, true, has_all), None, "a completed sync frees its slot");
        assert_eq!(term.connect(5, true, has_all), Some(crowded.clone()));
        term.leader.on_closed(LinkId(2), NOW);
        assert_eq!(
            term.connect(5, true, has_all),
            None,
            "a disconnected learner frees its slot"
        );
    }
}

#[test]
fn followers_are_never_rejected_but_count_toward_the_limit() {
    let mut term = Term::new(ZabLimits {
        snap_syncs_max: 2,
        ..ZabLimits::default()
    });
    let refusals: Vec<_> = (1..=4).filter_map(|link| term.connect(link, false, false)).collect();
    assert_eq!(refusals, []);
    let crowded = CloseReason::Crowded {
        kind: SyncKind::Snap,
        under_way: 4,
    };
    assert_eq!(term.connect(5, true, false), Some(crowded));
}

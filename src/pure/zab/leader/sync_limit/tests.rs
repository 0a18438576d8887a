//! Tests of the limits on concurrent syncs.

use alloc::sync::Arc;

use ids::{Epoch, Millis, Sid, Zxid};

use super::*;
use crate::config::EnsembleConfig;
use crate::electorate::Electorate;
use crate::history::History;
use crate::leader::Leader;
use crate::message::{Hello, Packet};
use crate::outbox::{Action, Epochs};
use crate::settings::ZabLimits;

const NOW: Millis = Millis::new(0);

/// What a learner connects as.
#[derive(Clone, Copy, PartialEq)]
enum Role {
    Follower,
    Observer,
}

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

        // It saves the epoch as accepted, and then as current.
        leader.on_saved(&mut history, NOW, &mut out);
        leader.on_saved(&mut history, NOW, &mut out);
        assert!(leader.is_active());
        Term { leader, history }
    }

    fn receive(&mut self, link: u64, packet: Packet) -> Outbox {
        let mut out = Outbox::new();
        self.leader
            .on_packet(&mut self.history, LinkId(link), packet, NOW, &mut out);
        out
    }

    /// Connects a learner that needs a sync of this `kind`. Returns the close reason if it is rejected.
    fn connect(&mut self, link: u64, role: Role, kind: SyncKind) -> Option<CloseReason> {
        let hello = Hello {
            sid: Sid::new(100 + link),
            is_observer: role == Role::Observer,
            accepted_epoch: Epoch::new(1),
            config_version: 0,
            is_ringkeeper: false,
            commits_early: false,
            origin: None,
        };
        self.receive(link, Packet::Hello(hello));

        let promise = match kind {
            SyncKind::Diff => Packet::AckEpoch {
                last: self.history.last(),
                current_epoch: Some(Epoch::new(1)),
            },
            SyncKind::Snap => Packet::AckEpoch {
                last: Zxid::ZERO,
                current_epoch: None,
            },
        };
        let out = self.receive(link, promise);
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
        let out = self.receive(link, Packet::Ack { zxid });
        let up_to_date = Action::send(LinkId(link), Packet::UpToDate);
        assert!(out.contains(&up_to_date), "{out:?}");
    }
}

#[test]
fn observers_over_the_limit_must_retry() {
    for (kind, other_kind) in [(SyncKind::Snap, SyncKind::Diff), (SyncKind::Diff, SyncKind::Snap)] {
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
        assert_eq!(term.connect(1, Role::Observer, kind), None);
        assert_eq!(term.connect(2, Role::Observer, kind), None);

        let too_many_syncs = CloseReason::TooManySyncs { kind, under_way: 2 };
        assert_eq!(term.connect(3, Role::Observer, kind), Some(too_many_syncs.clone()));
        assert_eq!(
            term.connect(4, Role::Observer, other_kind),
            None,
            "the other kind of sync has its own limit"
        );

        term.finish_sync(1);
        assert_eq!(
            term.connect(3, Role::Observer, kind),
            None,
            "a completed sync frees its slot"
        );
        assert_eq!(term.connect(5, Role::Observer, kind), Some(too_many_syncs.clone()));

        term.leader.on_closed(LinkId(2), NOW);
        assert_eq!(
            term.connect(5, Role::Observer, kind),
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
    for link in 1..=4 {
        assert_eq!(term.connect(link, Role::Follower, SyncKind::Snap), None);
    }

    let too_many_syncs = CloseReason::TooManySyncs {
        kind: SyncKind::Snap,
        under_way: 4,
    };
    assert_eq!(term.connect(5, Role::Observer, SyncKind::Snap), Some(too_many_syncs));
}

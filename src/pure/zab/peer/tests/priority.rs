//! Tests of the choice of a successor by priority, and of when a leader hands over by itself.

use super::*;
use crate::leader::Priority;
use crate::message::Hello;

/// The default time for which a voter must have kept up before it is handed the leadership.
pub(super) const PRIORITY_WAIT_MS: i64 = 10_000;

impl World {
    /// Passes the leader the priority of the learner `sid`.
    pub(super) fn report_priority(&mut self, sid: u64, priority: i32) {
        let link = self.link_to(sid);
        let leader = self.leader();
        self.node(leader).peer.on_priority(link, Priority::new(priority));
    }

    /// Lets time pass, and returns the member to which a leader with the default priority then starts a handover.
    pub(super) fn priority_handover_after(&mut self, ms: i64) -> Option<u64> {
        self.run(ms);
        let mut successor = None;
        self.act(self.leader(), |peer, now, out| {
            successor = peer.hand_over_by_priority(Priority::DEFAULT, now, out);
        });
        successor.map(Sid::to_u64)
    }
}

#[test]
fn a_stop_or_a_drain_waits_briefly_for_the_highest_priority() {
    let stop: fn(&mut World) = |world| world.begin_stop(3);
    let drain: fn(&mut World) = |world| {
        world.act(3, |peer, now, out| {
            peer.on_own_priority(Priority::DRAINING, now);
            let plan = peer.plan_step_aside(0, now).expect("the followers keep up");
            peer.step_aside(plan, now, out);
        });
    };
    // Member 1 has the highest priority, but its disk stalls for `lag_ms`.
    let successor_after = |begin_handover: fn(&mut World), lag_ms: i64| {
        let mut world = started(3);
        world.run(100);
        world.report_priority(2, 0);
        world.stall_disk(1);
        world.propose(1);

        begin_handover(&mut world);
        world.run(lag_ms);
        world.resume_disk(1);
        world.settle();
        world.leader()
    };

    for begin_handover in [stop, drain] {
        assert_eq!(successor_after(begin_handover, 100), 1);
        assert_eq!(
            successor_after(begin_handover, 600),
            2,
            "the leader waits only for one suspect timeout"
        );
    }
}

#[test]
fn only_a_higher_priority_moves_leadership_and_the_highest_gets_it() {
    let mut world = started(3);
    assert_eq!(world.priority_handover_after(PRIORITY_WAIT_MS + 1000), None);

    world.report_priority(1, 3);
    world.report_priority(2, 2);
    assert_eq!(world.priority_handover_after(0), Some(1));
    assert_eq!(world.priority_handover_after(0), None, "the handover is in progress");

    world.settle();
    assert_eq!(world.leader(), 1);
}

#[test]
fn draining_lagging_or_silence_restarts_the_wait() {
    let drain: fn(&mut World) = |world| world.report_priority(1, Priority::DRAINING.to_i32());
    let lag: fn(&mut World) = |world| {
        world.stall_disk(1);
        world.propose(1);
    };
    let silence: fn(&mut World) = |world| {
        world.down.insert(1);
    };

    for fault in [drain, lag, silence] {
        let mut world = started(3);
        world.report_priority(1, 2);
        assert_eq!(world.priority_handover_after(PRIORITY_WAIT_MS - 1000), None);

        fault(&mut world);
        assert_eq!(world.priority_handover_after(1_000), None);

        world.down.clear();
        world.resume_disk(1);
        world.report_priority(1, 2);
        world.settle();
        assert_eq!(world.priority_handover_after(PRIORITY_WAIT_MS - 100), None);
        assert_eq!(world.priority_handover_after(200), Some(1));
    }
}

#[test]
fn leadership_stays_while_a_zookeeper_member_is_connected() {
    let mut world = started(3);
    world.report_priority(1, 2);
    let link = LinkId(99);
    let hello = Hello {
        sid: Sid::new(4),
        is_observer: true,
        accepted_epoch: Epoch::new(0),
        config_version: 0,
        is_ringkeeper: false,
        commits_early: false,
        origin: None,
    };

    world.receive(3, link, Packet::Hello(hello));
    assert_eq!(world.priority_handover_after(PRIORITY_WAIT_MS + 1000), None);

    world.act(3, |peer, now, out| peer.on_closed(link, now, out));
    assert_eq!(world.priority_handover_after(0), Some(1));
}

//! Tests of a single server's election, message by message. `network` tests many servers together.

mod network;

use alloc::format;
use alloc::string::String;
use alloc::vec;

use super::*;

pub(super) fn sid(raw: u64) -> Sid {
    Sid::new(raw)
}

/// Returns a configuration with voters 1 to `voters`, followed by `observers` observers.
pub(super) fn config(voters: u64, observers: u64, version: u64) -> Arc<EnsembleConfig> {
    let line = |sid| {
        format!(
            "server.{sid}=h{sid}:1:2:{}\n",
            if sid <= voters { "participant" } else { "observer" }
        )
    };
    let lines: String = (1..=voters + observers).map(line).collect();
    Arc::new(EnsembleConfig::parse(&format!("{lines}version={version:x}")).unwrap())
}

pub(super) fn candidacy(epoch: u32, counter: u32) -> Candidacy {
    let current_epoch = Epoch::new(epoch);
    Candidacy {
        last: Some(Zxid::new(current_epoch, counter)),
        current_epoch,
    }
}

fn vote(leader: u64, epoch: u32, counter: u32) -> Vote {
    Vote::new(sid(leader), Zxid::new(Epoch::new(epoch), counter), Epoch::new(epoch))
}

/// Returns a notification as a Java server sends it.
fn notification_of(state: PeerState, vote: Vote, round: i64) -> Notification {
    Notification {
        state,
        vote,
        round,
        version: 2,
        config: None,
        is_ringkeeper: false,
        holds: HeldData::Nothing,
    }
}

fn looking(vote: Vote, round: i64) -> Notification {
    notification_of(PeerState::Looking, vote, round)
}

const START: Millis = Millis::new(1_000_000);

/// An election under test, and the actions from its last input.
struct Probe {
    election: Election,
    now: Millis,
    out: Vec<ElectionAction>,
}

impl Probe {
    fn of(me: u64, config: Arc<EnsembleConfig>, candidacy: Candidacy) -> Probe {
        let election = Election::new(sid(me), config, None, candidacy, ElectionSettings::default());
        Probe {
            election,
            now: START,
            out: Vec::new(),
        }
    }

    /// Returns server `me` of three voters and one observer, with last zxid 1.5, looking in round 1.
    fn looking(me: u64) -> Probe {
        let mut probe = Probe::of(me, config(3, 1, 0), candidacy(1, 5));
        probe.start();
        probe
    }

    fn start(&mut self) {
        self.out.clear();
        self.election.start(candidacy(1, 5), self.now, &mut self.out);
    }

    fn receive(&mut self, from: u64, notification: &Notification) -> &mut Probe {
        self.out.clear();
        self.election
            .on_notification(sid(from), notification, self.now, &mut self.out);
        self
    }

    fn after(&mut self, ms: i64) -> &mut Probe {
        self.out.clear();
        self.now = self.now.plus(ms);
        self.election.on_tick(self.now, &mut self.out);
        self
    }

    /// Returns the recipient, state, vote and round of each notification sent.
    fn sent(&self) -> Vec<(u64, PeerState, Vote, i64)> {
        let sent = self.out.iter().filter_map(|action| match action {
            ElectionAction::Send { to, notification } => {
                Some((to.to_u64(), notification.state, notification.vote, notification.round))
            }
            _ => None,
        });
        sent.collect()
    }

    fn elected(&self) -> Option<(u64, i64)> {
        self.out.iter().find_map(|action| match action {
            ElectionAction::Elected { leader, round, .. } => Some((leader.to_u64(), *round)),
            _ => None,
        })
    }
}

#[test]
fn the_first_vote_is_for_oneself_and_goes_to_all_voters() {
    let probe = Probe::looking(2);
    let mine = vote(2, 1, 5);
    assert_eq!(
        probe.sent(),
        [(1, PeerState::Looking, mine, 1), (3, PeerState::Looking, mine, 1)]
    );
    let ElectionAction::Send { notification, .. } = &probe.out[0] else {
        panic!("nothing was sent")
    };
    assert_eq!(notification.config.as_deref(), Some(&*config(3, 1, 0).to_text()));
    assert_eq!((notification.version, notification.is_ringkeeper), (2, true));
}

#[test]
fn an_observer_sends_an_empty_vote_to_all_voters() {
    let mut probe = Probe::looking(4);
    let told = probe.sent();
    assert_eq!(told.iter().map(|told| told.0).collect::<Vec<_>>(), [1, 2, 3]);
    assert!(told.iter().all(|told| told.2 == Vote::NONE));
    probe.receive(1, &notification_of(PeerState::Following, vote(3, 2, 0), 7));
    assert_eq!(
        probe
            .receive(3, &notification_of(PeerState::Leading, vote(3, 2, 0), 7))
            .elected(),
        Some((3, 7))
    );
    assert_eq!(probe.election.state(), PeerState::Observing);
}

#[test]
fn a_better_vote_is_adopted_and_passed_on() {
    let mut probe = Probe::looking(2);
    let better = vote(1, 1, 6);
    probe.receive(1, &looking(better, 1));
    assert_eq!(
        probe.sent(),
        [(1, PeerState::Looking, better, 1), (3, PeerState::Looking, better, 1)]
    );
    assert_eq!(
        probe.receive(3, &looking(vote(3, 1, 4), 1)).sent(),
        [],
        "a worse vote is counted but not passed on"
    );
}

#[test]
fn a_quorum_waits_200_ms_for_a_better_vote() {
    let mut probe = Probe::looking(3);
    assert_eq!(probe.receive(1, &looking(vote(3, 1, 5), 1)).elected(), None);
    assert_eq!(probe.election.next_deadline(), Some(START.plus(200)));
    assert_eq!(probe.after(199).elected(), None);
    assert_eq!(probe.after(1).elected(), Some((3, 1)));
    assert_eq!(probe.election.state(), PeerState::Leading);
    assert_eq!(probe.election.next_deadline(), None);
}

#[test]
fn a_better_vote_restarts_the_wait() {
    let mut probe = Probe::looking(1);
    probe.receive(2, &looking(vote(2, 1, 5), 1));
    probe.after(150).receive(3, &looking(vote(3, 1, 5), 1));
    assert_eq!(probe.after(100).elected(), None);
    assert_eq!(probe.after(100).elected(), Some((3, 1)));
    assert_eq!(probe.election.state(), PeerState::Following);
}

#[test]
fn a_later_round_is_joined_with_our_own_vote_if_it_is_better() {
    let mut probe = Probe::looking(2);
    probe.receive(1, &looking(vote(1, 1, 4), 9));
    let mine = vote(2, 1, 5);
    assert_eq!(
        probe.sent(),
        [(1, PeerState::Looking, mine, 9), (3, PeerState::Looking, mine, 9)]
    );
    assert_eq!(probe.election.round(), 9);
}

#[test]
fn a_later_round_discards_earlier_votes() {
    let mut probe = Probe::looking(2);
    probe.receive(3, &looking(vote(3, 4, 0), 1));
    assert_eq!(probe.election.proposal(), vote(3, 4, 0));
    probe.receive(1, &looking(vote(1, 1, 4), 2));
    assert_eq!(probe.election.proposal(), vote(2, 1, 5));
}

#[test]
fn an_earlier_round_is_answered_and_not_counted() {
    let mut probe = Probe::looking(2);
    probe.receive(1, &looking(vote(1, 1, 4), 5));
    probe.receive(3, &looking(vote(3, 9, 9), 4));
    assert_eq!(probe.sent(), [(3, PeerState::Looking, vote(2, 1, 5), 5)]);
    assert_eq!(probe.election.proposal(), vote(2, 1, 5));
}

#[test]
fn an_abstaining_vote_and_its_round_are_ignored() {
    let mut probe = Probe::looking(2);
    let abstaining = Vote {
        zxid: -1,
        ..vote(3, 9, 0)
    };
    assert_eq!(probe.receive(3, &looking(abstaining, 8)).sent(), []);
    assert_eq!((probe.election.round(), probe.election.proposal()), (1, vote(2, 1, 5)));
}

#[test]
fn an_abstaining_member_does_not_elect_but_joins_a_leader() {
    let lost = Candidacy {
        last: None,
        current_epoch: Epoch::new(0),
    };
    let mut probe = Probe::of(1, config(3, 0, 0), lost);
    probe.election.start(lost, START, &mut probe.out);
    assert_eq!(probe.sent()[0].2.zxid, -1);
    probe.receive(2, &looking(vote(3, 1, 5), 1));
    probe.receive(3, &looking(vote(3, 1, 5), 1));
    assert_eq!(probe.after(5000).elected(), None);
    probe.receive(2, &notification_of(PeerState::Following, vote(3, 2, 0), 1));
    assert_eq!(
        probe
            .receive(3, &notification_of(PeerState::Leading, vote(3, 2, 0), 1))
            .elected(),
        Some((3, 1))
    );
}

#[test]
fn an_established_leader_must_report_that_it_leads() {
    let five = config(5, 0, 0);
    let mut probe = Probe::of(1, five, candidacy(1, 5));
    probe.start();
    for from in [2, 3, 5] {
        assert_eq!(
            probe
                .receive(from, &notification_of(PeerState::Following, vote(4, 2, 0), 6))
                .elected(),
            None
        );
    }
    assert_eq!(
        probe
            .receive(4, &notification_of(PeerState::Leading, vote(4, 2, 0), 6))
            .elected(),
        Some((4, 6))
    );
    assert_eq!(
        (probe.election.round(), probe.election.state()),
        (6, PeerState::Following)
    );
}

#[test]
fn established_votes_match_regardless_of_round_and_zxid() {
    let mut probe = Probe::looking(1);
    probe.receive(2, &notification_of(PeerState::Following, vote(3, 2, 7), 6));
    assert_eq!(
        probe
            .receive(3, &notification_of(PeerState::Leading, vote(3, 2, 0), 4))
            .elected(),
        Some((3, 4))
    );
}

#[test]
fn different_epochs_make_no_quorum_in_different_rounds() {
    let mut probe = Probe::looking(1);
    probe.receive(2, &notification_of(PeerState::Following, vote(3, 1, 7), 6));
    assert_eq!(
        probe
            .receive(3, &notification_of(PeerState::Leading, vote(3, 2, 0), 6))
            .elected(),
        None
    );
    assert_eq!(
        probe
            .receive(2, &notification_of(PeerState::Following, vote(3, 2, 7), 6))
            .elected(),
        Some((3, 6))
    );
}

#[test]
fn within_a_round_only_the_leader_is_compared() {
    let mut probe = Probe::looking(1);
    probe.receive(2, &notification_of(PeerState::Following, vote(3, 1, 7), 1));
    assert_eq!(
        probe
            .receive(3, &notification_of(PeerState::Leading, vote(3, 2, 0), 1))
            .elected(),
        Some((3, 1))
    );
}

#[test]
fn a_member_does_not_resume_leadership_from_another_round() {
    let mut probe = Probe::looking(3);
    probe.receive(1, &notification_of(PeerState::Following, vote(3, 1, 5), 7));
    assert_eq!(
        probe
            .receive(2, &notification_of(PeerState::Following, vote(3, 1, 5), 7))
            .elected(),
        None
    );
    let mut probe = Probe::looking(3);
    let follows_in_ours = notification_of(PeerState::Following, vote(3, 1, 5), 1);
    assert_eq!(
        probe.receive(1, &follows_in_ours).elected(),
        Some((3, 1)),
        "with our own vote that is a quorum"
    );
    assert_eq!(probe.election.state(), PeerState::Leading);
}

#[test]
fn observers_and_votes_for_non_voters_are_not_counted() {
    let mut probe = Probe::looking(1);
    let before = probe.election.proposal();
    probe.receive(2, &looking(vote(4, 9, 9), 1));
    probe.receive(2, &looking(vote(99, 9, 9), 1));
    probe.receive(2, &looking(Vote::NONE, 1));
    probe.receive(2, &notification_of(PeerState::Observing, vote(3, 9, 9), 1));
    assert_eq!((probe.election.proposal(), probe.sent()), (before, vec![]));
}

#[test]
fn non_voters_are_always_answered() {
    for from in [4, 77] {
        let mut probe = Probe::looking(2);
        let query = looking(Vote::NONE, 9);
        probe.receive(1, &looking(vote(2, 1, 5), 3));
        assert_eq!(
            probe.receive(from, &query).sent(),
            [(from, PeerState::Looking, vote(2, 1, 5), 3)]
        );
        assert_eq!(probe.election.round(), 3, "a non-voter's round is not adopted");
        probe.after(200);
        probe.election.refresh_epoch(Epoch::new(2));
        let mine = Vote {
            epoch: 2,
            ..vote(2, 1, 5)
        };
        assert_eq!(
            probe.receive(from, &query).sent(),
            [(from, PeerState::Leading, mine, 3)]
        );
        probe.receive(from, &notification_of(PeerState::Following, vote(2, 2, 0), 1));
        assert_eq!(probe.sent().len(), 1, "non-voters are answered in any state");
    }
}

#[test]
fn ringkeeper_observers_get_the_result_without_asking_again() {
    let mut probe = Probe::looking(3);
    probe.receive(4, &from_ringkeeper(looking(Vote::NONE, 1)));
    probe.receive(77, &looking(Vote::NONE, 1));
    probe.receive(1, &looking(vote(3, 1, 5), 1));
    probe.after(200);
    assert_eq!(probe.sent(), [(4, PeerState::Leading, vote(3, 1, 5), 1)]);
    probe.start();
    probe.receive(1, &looking(vote(3, 1, 5), 2));
    assert_eq!(probe.after(200).sent(), [], "once");
}

#[test]
fn an_observer_does_not_elect_from_looking_votes() {
    let mut probe = Probe::looking(4);
    for from in [1, 2, 3] {
        probe.receive(from, &looking(vote(3, 1, 5), 6));
    }
    assert_eq!((probe.election.round(), probe.after(10_000).elected()), (6, None));
}

#[test]
fn replies_to_non_voters_are_rate_limited() {
    let mut probe = Probe::looking(2);
    let query = looking(Vote::NONE, 9);
    let answered = |probe: &mut Probe| (0..5000).filter(|_| !probe.receive(77, &query).out.is_empty()).count();
    assert_eq!(answered(&mut probe), NON_VOTER_REPLIES_MAX as usize);
    probe.now = probe.now.plus(NON_VOTER_WINDOW_MS);
    assert_eq!(answered(&mut probe), NON_VOTER_REPLIES_MAX as usize);
}

#[test]
fn after_the_election_only_looking_voters_are_answered() {
    let mut probe = Probe::looking(3);
    probe.receive(1, &looking(vote(3, 1, 5), 1));
    probe.after(200);
    probe.election.refresh_epoch(Epoch::new(2));
    let mine = Vote {
        epoch: 2,
        ..vote(3, 1, 5)
    };
    assert_eq!(
        probe.receive(1, &looking(vote(1, 9, 9), 8)).sent(),
        [(1, PeerState::Leading, mine, 1)]
    );
    assert_eq!(
        probe
            .receive(1, &notification_of(PeerState::Following, vote(1, 9, 9), 8))
            .sent(),
        []
    );
    assert_eq!(
        (probe.election.round(), probe.election.state()),
        (1, PeerState::Leading)
    );
}

#[test]
fn the_vote_is_resent_with_backoff() {
    let mut probe = Probe::looking(2);
    let mut waits = vec![];
    for _ in 0..11 {
        let at = probe.election.next_deadline().unwrap();
        waits.push(at.to_i64() - probe.now.to_i64());
        probe.after(waits[waits.len() - 1]);
        assert_eq!((probe.sent().len(), &probe.out[0]), (2, &ElectionAction::ConnectAll));
    }
    assert_eq!(
        waits,
        [200, 400, 800, 1600, 3200, 6400, 12_800, 25_600, 51_200, 60_000, 60_000]
    );
    probe.start();
    assert_eq!(
        probe.election.next_deadline(),
        Some(probe.now.plus(200)),
        "a new election resets the interval"
    );
}

#[test]
fn the_round_counter_saturates() {
    let mut probe = Probe::looking(2);
    probe.receive(1, &looking(vote(1, 1, 4), i64::MAX));
    probe.start();
    assert_eq!(probe.election.round(), i64::MAX);
    probe.receive(1, &looking(vote(1, 1, 4), i64::MIN));
    assert_eq!(probe.sent().len(), 1);
}

#[test]
fn votes_received_between_elections_are_counted_in_the_next() {
    let mut probe = Probe::of(3, config(3, 0, 0), candidacy(1, 5));
    for _ in 0..100 {
        probe.receive(1, &looking(vote(3, 1, 5), 1));
    }
    assert_eq!(probe.out, []);
    probe.start();
    assert_eq!(probe.after(200).elected(), Some((3, 1)));
}

#[test]
fn a_vote_for_a_server_without_weight_is_not_adopted() {
    let text = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\ngroup.1=1:2:3\nweight.3=0\nversion=0";
    let mut probe = Probe::of(1, Arc::new(EnsembleConfig::parse(text).unwrap()), candidacy(1, 5));
    probe.start();
    probe.receive(3, &looking(vote(3, 9, 9), 1));
    assert_eq!(probe.election.proposal(), vote(1, 1, 5));
}

#[test]
fn one_voter_elects_itself_at_once() {
    let mut probe = Probe::of(1, config(1, 0, 0), candidacy(1, 5));
    probe.start();
    assert_eq!(probe.elected(), Some((1, 1)));
}

#[test]
fn an_election_needs_a_quorum_of_both_configurations() {
    let proposed = config(5, 0, 6);
    let settings = ElectionSettings::default();
    let mut election = Election::new(sid(3), config(3, 0, 5), Some(proposed), candidacy(1, 5), settings);
    let mut out = vec![];
    election.start(candidacy(1, 5), START, &mut out);
    assert_eq!(out.len(), 4, "members of both are asked");
    election.on_notification(sid(1), &looking(vote(3, 1, 5), 1), START, &mut out);
    assert_eq!(
        election.next_deadline(),
        Some(START.plus(200)),
        "this is the resend deadline"
    );
    out.clear();
    election.on_tick(START.plus(200), &mut out);
    assert!(
        !out.iter()
            .any(|action| matches!(action, ElectionAction::Elected { .. })),
        "two of five are no quorum"
    );
    election.on_notification(sid(5), &looking(vote(3, 1, 5), 1), START.plus(200), &mut out);
    election.on_tick(START.plus(400), &mut out);
    assert!(
        out.iter()
            .any(|action| matches!(action, ElectionAction::Elected { .. }))
    );
}

/// Marks a notification as sent by a Ringkeeper member.
fn from_ringkeeper(notification: Notification) -> Notification {
    Notification {
        is_ringkeeper: true,
        ..notification
    }
}

#[test]
fn ringkeeper_members_skip_the_wait_once_all_agree() {
    let mut probe = Probe::looking(3);
    let agreed = from_ringkeeper(looking(vote(3, 1, 5), 1));
    assert_eq!(probe.receive(1, &agreed).elected(), None, "server 2 has not voted yet");
    assert_eq!(probe.receive(2, &agreed).elected(), Some((3, 1)));
}

/// A member that still had a leader dropped our vote, and would otherwise get it again only after 200 ms.
#[test]
fn a_worse_vote_triggers_an_immediate_resend() {
    let mut probe = Probe::looking(2);
    probe.receive(1, &from_ringkeeper(looking(vote(1, 1, 5), 1)));
    assert_eq!(probe.sent(), [(1, PeerState::Looking, vote(2, 1, 5), 1)]);
    assert_eq!(
        probe.receive(3, &looking(vote(1, 1, 5), 1)).sent(),
        [],
        "a Java member is not answered"
    );
}

#[test]
fn a_follower_of_the_proposed_leader_counts_as_a_vote() {
    let mut probe = Probe::looking(2);
    probe.receive(3, &from_ringkeeper(looking(vote(3, 1, 5), 1)));
    let follows = from_ringkeeper(notification_of(
        PeerState::Following,
        Vote {
            epoch: 2,
            ..vote(3, 1, 5)
        },
        1,
    ));
    assert_eq!(probe.receive(1, &follows).elected(), Some((3, 1)));
}

#[test]
fn unreachable_voters_are_not_waited_for() {
    let agreed = from_ringkeeper(looking(vote(3, 1, 5), 1));
    let mut probe = Probe::looking(3);
    probe.receive(1, &agreed);
    probe.election.on_reachable(sid(2), false, probe.now, &mut probe.out);
    assert_eq!(probe.elected(), Some((3, 1)));
    let mut probe = Probe::looking(3);
    probe.election.on_suspect(sid(2), probe.now, &mut probe.out);
    assert_eq!(probe.receive(1, &agreed).elected(), Some((3, 1)));
}

#[test]
fn a_suspect_that_responds_is_waited_for_again() {
    let mut probe = Probe::looking(3);
    probe.election.on_suspect(sid(2), probe.now, &mut probe.out);
    probe.receive(2, &from_ringkeeper(looking(vote(2, 1, 4), 1)));
    assert_eq!(
        probe.receive(1, &from_ringkeeper(looking(vote(3, 1, 5), 1))).elected(),
        None
    );
    probe.election.on_suspect(sid(2), probe.now, &mut probe.out);
    probe.election.on_reachable(sid(2), true, probe.now, &mut probe.out);
    assert_eq!(
        probe.receive(1, &from_ringkeeper(looking(vote(3, 1, 5), 1))).elected(),
        None
    );
}

/// Regression: such a server started a round every millisecond, and each restarted the final wait of the others.
#[test]
fn repeated_premature_decisions_bring_the_wait_back_until_the_server_serves() {
    let second = vote(2, 1, 5);
    let best = vote(3, 1, 5);
    let cut_off_from_best = || {
        let mut probe = Probe::looking(1);
        probe.election.on_suspect(sid(3), probe.now, &mut probe.out);
        for _ in 0..PREMATURE_DECISIONS_MAX {
            probe.election.on_premature_decision();
        }
        probe
    };

    let mut probe = cut_off_from_best();
    assert_eq!(probe.receive(2, &from_ringkeeper(looking(second, 1))).elected(), None);
    probe.receive(2, &from_ringkeeper(looking(best, 1)));
    assert_eq!(probe.after(200).elected(), Some((3, 1)));

    let mut probe = cut_off_from_best();
    probe.election.on_serving();
    assert_eq!(
        probe.receive(2, &from_ringkeeper(looking(second, 1))).elected(),
        Some((2, 1))
    );
}

#[test]
fn one_java_voter_brings_the_wait_back() {
    let mut probe = Probe::looking(3);
    probe.receive(1, &looking(vote(3, 1, 5), 1));
    assert_eq!(
        probe.receive(2, &from_ringkeeper(looking(vote(3, 1, 5), 1))).elected(),
        None
    );
    assert_eq!(probe.after(200).elected(), Some((3, 1)));
}

#[test]
fn the_wait_is_not_skipped_for_an_unreachable_leader() {
    let mut probe = Probe::looking(1);
    for from in [2, 3] {
        probe.receive(from, &looking(vote(3, 1, 5), 1));
    }
    probe.election.on_suspect(sid(3), probe.now, &mut probe.out);
    assert_eq!(probe.elected(), None);
}

fn with_config(notification: Notification, config: &EnsembleConfig) -> Notification {
    Notification {
        config: Some(config.to_text().into()),
        ..notification
    }
}

#[test]
fn a_newer_configuration_is_reported_once_if_enabled() {
    let newer = config(5, 0, 7);
    let notification = with_config(looking(vote(3, 9, 9), 1), &config(5, 0, 7));
    let mut probe = Probe::looking(1);
    probe.receive(3, &notification);
    assert_eq!(
        probe.election.proposal(),
        vote(3, 9, 9),
        "with reconfiguration off, the vote is counted as usual"
    );
    let mut probe = Probe::looking(1);
    probe.election.settings.takes_newer_config = true;
    assert_eq!(
        probe.receive(3, &notification).out,
        [ElectionAction::NewerConfig(newer.clone())]
    );
    probe.receive(3, &notification);
    assert_eq!(
        probe.election.proposal(),
        vote(3, 9, 9),
        "the configuration was not accepted, so the election continues"
    );
    probe.out.clear();
    probe.election.on_config(newer, None, probe.now, &mut probe.out);
    assert_eq!(
        (probe.sent().len(), probe.election.round()),
        (4, 1),
        "an accepted configuration restarts the election"
    );
}

#[test]
fn the_same_members_under_a_newer_version_disturb_nothing() {
    let mut probe = Probe::looking(1);
    probe.election.settings.takes_newer_config = true;
    probe.receive(3, &with_config(looking(vote(3, 9, 9), 1), &config(3, 1, 7)));
    assert!(matches!(probe.out[0], ElectionAction::NewerConfig(_)));
    assert_eq!(probe.election.proposal(), vote(3, 9, 9));
    probe.out.clear();
    probe
        .election
        .on_config(config(3, 1, 7), None, probe.now, &mut probe.out);
    assert_eq!((probe.out.len(), probe.election.proposal()), (0, vote(3, 9, 9)));
}

#[test]
fn configurations_that_are_old_broken_or_come_late_are_ignored() {
    let mut probe = Probe::looking(1);
    probe.election.settings.takes_newer_config = true;
    let broken = Notification {
        config: Some("server.1=?".into()),
        ..looking(vote(2, 1, 6), 1)
    };
    probe.receive(2, &broken);
    assert_eq!(probe.election.proposal(), vote(2, 1, 6), "the vote is still counted");
    probe.receive(3, &with_config(looking(vote(3, 1, 7), 1), &config(9, 0, 0)));
    assert_eq!(probe.election.proposal(), vote(3, 1, 7));
    probe.receive(2, &looking(vote(3, 1, 7), 1));
    assert!(probe.after(200).elected().is_some());
    assert_eq!(
        probe
            .receive(3, &with_config(looking(vote(3, 1, 7), 1), &config(5, 0, 7)))
            .sent()
            .len(),
        1
    );
    assert_eq!(probe.out.len(), 1);
}

#[test]
fn a_designated_leader_is_taken_without_an_election() {
    let mut probe = Probe::looking(1);
    probe.election.designate(sid(3), Zxid::new(Epoch::new(2), 9));
    assert_eq!(probe.election.state(), PeerState::Following);
    let told = probe.receive(2, &looking(vote(2, 1, 5), 4)).sent();
    assert_eq!((told[0].1, told[0].2.leader, told[0].3), (PeerState::Following, 3, -1));
    probe.election.designate(sid(1), Zxid::new(Epoch::new(2), 9));
    assert_eq!(
        (probe.election.state(), probe.election.next_deadline()),
        (PeerState::Leading, None)
    );
}

#[test]
fn a_notification_with_our_own_id_is_ignored() {
    let mut probe = Probe::looking(2);
    assert_eq!(probe.receive(2, &looking(vote(2, 9, 9), 9)).out, []);
    assert_eq!(probe.election.round(), 1);
}

/// This happens with a proposed configuration that only its leader knows.
#[test]
fn the_round_of_a_joiner_with_an_empty_vote_is_adopted() {
    let mut probe = Probe::of(1, config(1, 0, 5), candidacy(1, 5));
    probe.election = Election::new(
        sid(1),
        config(1, 0, 5),
        Some(config(2, 0, 6)),
        candidacy(1, 5),
        Default::default(),
    );
    probe.start();
    let nobody = Vote {
        leader: Vote::NONE.leader,
        ..vote(2, 1, 4)
    };
    assert_eq!(
        probe.receive(2, &looking(nobody, 4)).sent(),
        [(2, PeerState::Looking, vote(1, 1, 5), 4)]
    );
    probe.receive(2, &looking(vote(1, 1, 5), 4));
    assert_eq!(probe.after(200).elected(), Some((1, 4)));
}

/// Server 2 has not received the proposal, and would never vote for server 3.
#[test]
fn a_vote_for_a_merely_proposed_member_is_not_adopted() {
    let mut probe = Probe::of(1, config(2, 0, 5), candidacy(1, 5));
    probe.election = Election::new(
        sid(1),
        config(2, 0, 5),
        Some(config(3, 0, 6)),
        candidacy(1, 5),
        Default::default(),
    );
    probe.start();
    probe.receive(3, &looking(vote(3, 1, 6), 1));
    assert_eq!(probe.election.proposal(), vote(1, 1, 5));
    probe.receive(2, &looking(vote(2, 1, 5), 1));
    assert_eq!(probe.election.proposal(), vote(2, 1, 5));
}

#[test]
fn a_non_voter_does_not_reply_to_replies() {
    for me in [4, 9] {
        let mut probe = Probe::looking(me);
        probe.start();
        for round in [1, 2] {
            let answer = Notification {
                is_ringkeeper: true,
                ..looking(vote(3, 1, 4), round)
            };
            probe.receive(3, &answer);
            assert_eq!(probe.receive(3, &answer).sent(), [], "server {me}, round {round}");
        }
    }
}

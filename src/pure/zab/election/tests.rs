//! Tests of a single server's election, message by message. `network` tests many servers together.

mod configurations;
mod established;
mod final_wait;
mod network;

use alloc::format;
use alloc::string::String;
use alloc::vec;

use super::answering::{NON_VOTER_REPLIES_MAX, NON_VOTER_WINDOW_MS};
use super::*;

fn sid(id: u64) -> Sid {
    Sid::new(id)
}

/// The end of the log of the server under test. Other servers with this zxid have the same history.
const OWN_LAST: Zxid = zxid(1, 5);

/// The number of an election round.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Round(i64);

const fn zxid(epoch: u32, counter: u32) -> Zxid {
    Zxid::new(Epoch::new(epoch), counter)
}

/// Builds a configuration. Its ids begin at 1, and the voters come first.
struct ConfigBuilder {
    voters: u64,
    observers: u64,
    version: u64,
}

fn voters(count: u64) -> ConfigBuilder {
    ConfigBuilder {
        voters: count,
        observers: 0,
        version: 0,
    }
}

impl ConfigBuilder {
    fn observers(self, observers: u64) -> ConfigBuilder {
        ConfigBuilder { observers, ..self }
    }

    fn version(self, version: u64) -> ConfigBuilder {
        ConfigBuilder { version, ..self }
    }

    fn config(self) -> Arc<EnsembleConfig> {
        let mut text = String::new();
        for sid in 1..=self.voters + self.observers {
            let role = if sid <= self.voters { "participant" } else { "observer" };
            text += &format!("server.{sid}=h{sid}:1:2:{role}\n");
        }
        text += &format!("version={:x}", self.version);
        Arc::new(EnsembleConfig::parse(&text).unwrap())
    }
}

/// Returns the candidacy of a server whose log ends at `last`.
fn candidacy(last: Zxid) -> Candidacy {
    Candidacy {
        last: Some(last),
        current_epoch: last.epoch(),
    }
}

/// Returns a vote for `leader`, whose log ends at `last`.
fn vote(leader: u64, last: Zxid) -> Vote {
    Vote::new(sid(leader), last, last.epoch())
}

/// Returns a notification as a Java server sends it.
fn notification_of(state: PeerState, vote: Vote, Round(round): Round) -> Notification {
    Notification {
        state,
        vote,
        round,
        version: NOTIFICATION_VERSION,
        config: None,
        is_ringkeeper: false,
        holds: HeldData::Nothing,
    }
}

fn looking(vote: Vote, round: Round) -> Notification {
    notification_of(PeerState::Looking, vote, round)
}

fn following(vote: Vote, round: Round) -> Notification {
    notification_of(PeerState::Following, vote, round)
}

fn leading(vote: Vote, round: Round) -> Notification {
    notification_of(PeerState::Leading, vote, round)
}

/// Marks a notification as sent by a Ringkeeper member.
fn from_ringkeeper(notification: Notification) -> Notification {
    Notification {
        is_ringkeeper: true,
        ..notification
    }
}

/// A notification that the server under test has sent.
#[derive(PartialEq, Debug)]
struct Sent {
    to: u64,
    state: PeerState,
    vote: Vote,
    round: i64,
}

/// Returns what is recorded when `notification` is sent to the server `to`.
fn sent_to(to: u64, notification: &Notification) -> Sent {
    Sent {
        to,
        state: notification.state,
        vote: notification.vote,
        round: notification.round,
    }
}

/// The result of an election.
#[derive(PartialEq, Debug)]
struct Won {
    leader: u64,
    round: Round,
}

fn won(leader: u64, round: Round) -> Won {
    Won { leader, round }
}

/// A server id that is in no configuration.
const STRANGER: u64 = 77;

const START: Millis = Millis::new(1_000_000);

/// The default wait for a better vote, once a quorum agrees.
const FINAL_WAIT_MS: i64 = 200;

/// An election under test, and the actions from its last input.
struct Server {
    election: Election,
    now: Millis,
    out: Vec<ElectionAction>,
}

impl Server {
    fn new(me: u64, config: Arc<EnsembleConfig>, candidacy: Candidacy) -> Server {
        let election = Election::new(sid(me), config, None, candidacy, ElectionSettings::default());
        Server {
            election,
            now: START,
            out: Vec::new(),
        }
    }

    /// Returns server `me`, with last zxid `OWN_LAST` and a `proposed` configuration in its log.
    fn during_change(me: u64, committed: Arc<EnsembleConfig>, proposed: Arc<EnsembleConfig>) -> Server {
        let settings = ElectionSettings::default();
        Server {
            election: Election::new(sid(me), committed, Some(proposed), candidacy(OWN_LAST), settings),
            now: START,
            out: Vec::new(),
        }
    }

    /// Returns server `me` of three voters and one observer, with last zxid `OWN_LAST`, looking in round 1.
    fn looking(me: u64) -> Server {
        let mut server = Server::new(me, voters(3).observers(1).config(), candidacy(OWN_LAST));
        server.start();
        server
    }

    fn start(&mut self) {
        self.out.clear();
        self.election.start(candidacy(OWN_LAST), self.now, &mut self.out);
    }

    fn receive(&mut self, from: u64, notification: &Notification) -> &mut Server {
        self.out.clear();
        self.election
            .on_notification(sid(from), notification, self.now, &mut self.out);
        self
    }

    /// Lets `ms` pass, and runs the timers.
    fn after(&mut self, ms: i64) -> &mut Server {
        self.out.clear();
        self.now = self.now.plus(ms);
        self.election.on_tick(self.now, &mut self.out);
        self
    }

    /// Returns the notifications that the last input has caused.
    fn sent(&self) -> Vec<Sent> {
        let sent = self.out.iter().filter_map(|action| match action {
            ElectionAction::Send { to, notification } => Some(sent_to(to.to_u64(), notification)),
            _ => None,
        });
        sent.collect()
    }

    /// Returns the result, if the last input has ended the election.
    fn elected(&self) -> Option<Won> {
        self.out.iter().find_map(|action| match action {
            ElectionAction::Elected { leader, round, .. } => Some(Won {
                leader: leader.to_u64(),
                round: Round(*round),
            }),
            _ => None,
        })
    }
}

#[test]
fn the_first_vote_is_for_oneself_and_goes_to_all_voters() {
    let server = Server::looking(2);
    let mine = vote(2, OWN_LAST);
    assert_eq!(
        server.sent(),
        [
            sent_to(1, &looking(mine, Round(1))),
            sent_to(3, &looking(mine, Round(1)))
        ]
    );

    let ElectionAction::Send { notification, .. } = &server.out[0] else {
        panic!("nothing was sent")
    };
    assert_eq!(
        notification.config.as_deref(),
        Some(&*voters(3).observers(1).config().to_text())
    );
    assert_eq!(notification.version, 2);
    assert!(notification.is_ringkeeper);
}

#[test]
fn an_observer_sends_an_empty_vote_to_all_voters() {
    let server = Server::looking(4);
    let sent = server.sent();
    let recipients: Vec<u64> = sent.iter().map(|sent| sent.to).collect();
    assert_eq!(recipients, [1, 2, 3]);
    assert!(sent.iter().all(|sent| sent.vote == Vote::NONE));
}

#[test]
fn an_observer_joins_a_leader_that_a_quorum_follows() {
    let mut server = Server::looking(4);
    server.receive(1, &following(vote(3, zxid(2, 0)), Round(7)));
    server.receive(3, &leading(vote(3, zxid(2, 0)), Round(7)));
    assert_eq!(server.elected(), Some(won(3, Round(7))));
    assert_eq!(server.election.state(), PeerState::Observing);
}

#[test]
fn a_better_vote_is_adopted_and_passed_on() {
    let mut server = Server::looking(2);
    let better = vote(1, zxid(1, 6));
    server.receive(1, &looking(better, Round(1)));
    assert_eq!(
        server.sent(),
        [
            sent_to(1, &looking(better, Round(1))),
            sent_to(3, &looking(better, Round(1)))
        ]
    );

    server.receive(3, &looking(vote(3, zxid(1, 4)), Round(1)));
    assert_eq!(server.sent(), [], "a worse vote is counted but not passed on");
}

#[test]
fn a_quorum_waits_200_ms_for_a_better_vote() {
    let mut server = Server::looking(3);
    server.receive(1, &looking(vote(3, OWN_LAST), Round(1)));
    assert_eq!(server.elected(), None);
    assert_eq!(server.election.next_deadline(), Some(START.plus(FINAL_WAIT_MS)));
    assert_eq!(server.after(FINAL_WAIT_MS - 1).elected(), None);
    assert_eq!(server.after(1).elected(), Some(won(3, Round(1))));
    assert_eq!(server.election.state(), PeerState::Leading);
    assert_eq!(server.election.next_deadline(), None);
}

#[test]
fn a_better_vote_restarts_the_wait() {
    let mut server = Server::looking(1);
    server.receive(2, &looking(vote(2, OWN_LAST), Round(1)));
    server.after(150).receive(3, &looking(vote(3, OWN_LAST), Round(1)));
    assert_eq!(
        server.after(100).elected(),
        None,
        "the first wait would have ended by now"
    );
    assert_eq!(server.after(100).elected(), Some(won(3, Round(1))));
    assert_eq!(server.election.state(), PeerState::Following);
}

#[test]
fn a_later_round_is_joined_with_our_own_vote_if_it_is_better() {
    let mut server = Server::looking(2);
    server.receive(1, &looking(vote(1, zxid(1, 4)), Round(9)));
    let mine = vote(2, OWN_LAST);
    assert_eq!(
        server.sent(),
        [
            sent_to(1, &looking(mine, Round(9))),
            sent_to(3, &looking(mine, Round(9)))
        ]
    );
    assert_eq!(server.election.round(), 9);
}

#[test]
fn a_later_round_discards_earlier_votes() {
    let mut server = Server::looking(2);
    server.receive(3, &looking(vote(3, zxid(4, 0)), Round(1)));
    assert_eq!(server.election.proposal(), vote(3, zxid(4, 0)));

    server.receive(1, &looking(vote(1, zxid(1, 4)), Round(2)));
    assert_eq!(server.election.proposal(), vote(2, OWN_LAST));
}

#[test]
fn an_earlier_round_is_answered_and_not_counted() {
    let mut server = Server::looking(2);
    server.receive(1, &looking(vote(1, zxid(1, 4)), Round(5)));
    server.receive(3, &looking(vote(3, zxid(9, 9)), Round(4)));
    assert_eq!(server.sent(), [sent_to(3, &looking(vote(2, OWN_LAST), Round(5)))]);
    assert_eq!(server.election.proposal(), vote(2, OWN_LAST));
}

#[test]
fn an_abstaining_vote_and_its_round_are_ignored() {
    let mut server = Server::looking(2);
    let abstaining = Vote {
        zxid: ABSTAINING,
        ..vote(3, zxid(9, 0))
    };
    server.receive(3, &looking(abstaining, Round(8)));

    assert_eq!(server.sent(), []);
    assert_eq!(server.election.round(), 1);
    assert_eq!(server.election.proposal(), vote(2, OWN_LAST));
}

#[test]
fn an_abstaining_member_does_not_elect_but_joins_a_leader() {
    let lost = Candidacy {
        last: None,
        current_epoch: Epoch::new(0),
    };
    let mut server = Server::new(1, voters(3).config(), lost);
    server.election.start(lost, START, &mut server.out);

    assert_eq!(server.sent()[0].vote.zxid, ABSTAINING);

    server.receive(2, &looking(vote(3, OWN_LAST), Round(1)));
    server.receive(3, &looking(vote(3, OWN_LAST), Round(1)));
    assert_eq!(server.after(5000).elected(), None);

    server.receive(2, &following(vote(3, zxid(2, 0)), Round(1)));
    server.receive(3, &leading(vote(3, zxid(2, 0)), Round(1)));
    assert_eq!(server.elected(), Some(won(3, Round(1))));
}

#[test]
fn observers_and_votes_for_non_voters_are_not_counted() {
    let mut server = Server::looking(1);
    let before = server.election.proposal();
    server.receive(2, &looking(vote(4, zxid(9, 9)), Round(1)));
    server.receive(2, &looking(vote(99, zxid(9, 9)), Round(1)));
    server.receive(2, &looking(Vote::NONE, Round(1)));
    server.receive(2, &notification_of(PeerState::Observing, vote(3, zxid(9, 9)), Round(1)));

    assert_eq!(server.election.proposal(), before);
    assert_eq!(server.sent(), []);
}

#[test]
fn non_voters_are_always_answered() {
    let observer = 4;
    for from in [observer, STRANGER] {
        let mut server = Server::looking(2);
        let query = looking(Vote::NONE, Round(9));
        server.receive(1, &looking(vote(2, OWN_LAST), Round(3)));
        server.receive(from, &query);

        assert_eq!(server.sent(), [sent_to(from, &looking(vote(2, OWN_LAST), Round(3)))]);
        assert_eq!(server.election.round(), 3, "a non-voter's round is not adopted");

        server.after(FINAL_WAIT_MS);
        server.election.refresh_epoch(Epoch::new(2));
        let mine = Vote {
            epoch: 2,
            ..vote(2, OWN_LAST)
        };
        server.receive(from, &query);

        assert_eq!(server.sent(), [sent_to(from, &leading(mine, Round(3)))]);

        server.receive(from, &following(vote(2, zxid(2, 0)), Round(1)));
        assert_eq!(server.sent().len(), 1, "non-voters are answered in any state");
    }
}

#[test]
fn ringkeeper_observers_get_the_result_without_asking_again() {
    let mut server = Server::looking(3);
    server.receive(4, &from_ringkeeper(looking(Vote::NONE, Round(1))));
    server.receive(STRANGER, &looking(Vote::NONE, Round(1)));
    server.receive(1, &looking(vote(3, OWN_LAST), Round(1)));
    server.after(FINAL_WAIT_MS);

    assert_eq!(server.sent(), [sent_to(4, &leading(vote(3, OWN_LAST), Round(1)))]);

    server.start();
    server.receive(1, &looking(vote(3, OWN_LAST), Round(2)));
    assert_eq!(
        server.after(FINAL_WAIT_MS).sent(),
        [],
        "the observer has not asked in this election"
    );
}

#[test]
fn an_observer_does_not_elect_from_looking_votes() {
    let mut server = Server::looking(4);
    for from in [1, 2, 3] {
        server.receive(from, &looking(vote(3, OWN_LAST), Round(6)));
    }
    assert_eq!(server.election.round(), 6);
    assert_eq!(server.after(10_000).elected(), None);
}

#[test]
fn replies_to_non_voters_are_rate_limited() {
    let mut server = Server::looking(2);
    let query = looking(Vote::NONE, Round(9));
    let count_replies = |server: &mut Server| {
        let mut replies = 0;
        let queries = 5 * NON_VOTER_REPLIES_MAX;
        for _ in 0..queries {
            server.receive(STRANGER, &query);
            if !server.out.is_empty() {
                replies += 1;
            }
        }
        replies
    };

    assert_eq!(count_replies(&mut server), NON_VOTER_REPLIES_MAX);

    server.now = server.now.plus(NON_VOTER_WINDOW_MS);
    assert_eq!(count_replies(&mut server), NON_VOTER_REPLIES_MAX);
}

#[test]
fn after_the_election_only_looking_voters_are_answered() {
    let mut server = Server::looking(3);
    server.receive(1, &looking(vote(3, OWN_LAST), Round(1)));
    server.after(FINAL_WAIT_MS);
    server.election.refresh_epoch(Epoch::new(2));
    let mine = Vote {
        epoch: 2,
        ..vote(3, OWN_LAST)
    };
    server.receive(1, &looking(vote(1, zxid(9, 9)), Round(8)));

    assert_eq!(server.sent(), [sent_to(1, &leading(mine, Round(1)))]);

    server.receive(1, &following(vote(1, zxid(9, 9)), Round(8)));
    assert_eq!(server.sent(), []);
    assert_eq!(server.election.round(), 1);
    assert_eq!(server.election.state(), PeerState::Leading);
}

#[test]
fn the_vote_is_resent_with_backoff() {
    let mut server = Server::looking(2);
    let mut waits = vec![];
    for _ in 0..11 {
        let at = server.election.next_deadline().unwrap();
        let wait_ms = at.to_i64() - server.now.to_i64();
        waits.push(wait_ms);
        server.after(wait_ms);

        assert_eq!(server.sent().len(), 2);
        assert_eq!(server.out[0], ElectionAction::ConnectAll);
    }
    assert_eq!(
        waits,
        [200, 400, 800, 1600, 3200, 6400, 12_800, 25_600, 51_200, 60_000, 60_000]
    );

    server.start();
    assert_eq!(
        server.election.next_deadline(),
        Some(server.now.plus(200)),
        "a new election resets the interval"
    );
}

#[test]
fn the_round_counter_saturates() {
    let mut server = Server::looking(2);
    server.receive(1, &looking(vote(1, zxid(1, 4)), Round(i64::MAX)));
    server.start();
    assert_eq!(server.election.round(), i64::MAX);

    server.receive(1, &looking(vote(1, zxid(1, 4)), Round(i64::MIN)));
    assert_eq!(server.sent().len(), 1);
}

#[test]
fn votes_received_between_elections_are_counted_in_the_next() {
    let mut server = Server::new(3, voters(3).config(), candidacy(OWN_LAST));
    for _ in 0..100 {
        server.receive(1, &looking(vote(3, OWN_LAST), Round(1)));
    }
    assert_eq!(server.out, []);

    server.start();
    assert_eq!(server.after(FINAL_WAIT_MS).elected(), Some(won(3, Round(1))));
}

#[test]
fn a_vote_for_a_server_without_weight_is_not_adopted() {
    let text = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\ngroup.1=1:2:3\nweight.3=0\nversion=0";
    let mut server = Server::new(1, Arc::new(EnsembleConfig::parse(text).unwrap()), candidacy(OWN_LAST));
    server.start();
    server.receive(3, &looking(vote(3, zxid(9, 9)), Round(1)));
    assert_eq!(server.election.proposal(), vote(1, OWN_LAST));
}

#[test]
fn one_voter_elects_itself_at_once() {
    let mut server = Server::new(1, voters(1).config(), candidacy(OWN_LAST));
    server.start();
    assert_eq!(server.elected(), Some(won(1, Round(1))));
}

#[test]
fn a_notification_with_our_own_id_is_ignored() {
    let mut server = Server::looking(2);
    server.receive(2, &looking(vote(2, zxid(9, 9)), Round(9)));
    assert_eq!(server.out, []);
    assert_eq!(server.election.round(), 1);
}

#[test]
fn a_non_voter_does_not_reply_to_replies() {
    let observer = 4;
    let non_member = 9;
    for me in [observer, non_member] {
        let mut server = Server::looking(me);
        server.start();
        for round in [1, 2] {
            let answer = Notification {
                is_ringkeeper: true,
                ..looking(vote(3, zxid(1, 4)), Round(round))
            };
            server.receive(3, &answer);
            server.receive(3, &answer);
            assert_eq!(server.sent(), [], "server {me}, round {round}");
        }
    }
}

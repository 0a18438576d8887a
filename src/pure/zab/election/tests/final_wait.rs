//! Tests of when Ringkeeper members skip the wait for a better vote.

use super::*;

const REACHABLE: bool = true;
const UNREACHABLE: bool = false;

#[test]
fn ringkeeper_members_skip_the_wait_once_all_agree() {
    let mut server = Server::looking(3);
    let agreed = from_ringkeeper(looking(vote(3, OWN_LAST), Round(1)));
    server.receive(1, &agreed);
    assert_eq!(server.elected(), None, "server 2 has not voted yet");

    server.receive(2, &agreed);
    assert_eq!(server.elected(), Some(won(3, Round(1))));
}

/// A member that still had a leader dropped our vote, and would otherwise get it again only after 200 ms.
#[test]
fn a_worse_vote_triggers_an_immediate_resend() {
    let mut server = Server::looking(2);
    server.receive(1, &from_ringkeeper(looking(vote(1, OWN_LAST), Round(1))));
    assert_eq!(server.sent(), [sent_to(1, &looking(vote(2, OWN_LAST), Round(1)))]);

    server.receive(3, &looking(vote(1, OWN_LAST), Round(1)));
    assert_eq!(server.sent(), [], "a Java member is not answered");
}

#[test]
fn a_follower_of_the_proposed_leader_counts_as_a_vote() {
    let mut server = Server::looking(2);
    server.receive(3, &from_ringkeeper(looking(vote(3, OWN_LAST), Round(1))));
    let in_new_epoch = Vote {
        epoch: 2,
        ..vote(3, OWN_LAST)
    };
    let follows = from_ringkeeper(following(in_new_epoch, Round(1)));
    server.receive(1, &follows);

    assert_eq!(server.elected(), Some(won(3, Round(1))));
}

#[test]
fn unreachable_voters_are_not_waited_for() {
    let agreed = from_ringkeeper(looking(vote(3, OWN_LAST), Round(1)));
    let mut server = Server::looking(3);
    server.receive(1, &agreed);
    server
        .election
        .on_reachable(sid(2), UNREACHABLE, server.now, &mut server.out);
    assert_eq!(server.elected(), Some(won(3, Round(1))));

    let mut server = Server::looking(3);
    server.election.on_suspect(sid(2), server.now, &mut server.out);
    server.receive(1, &agreed);
    assert_eq!(server.elected(), Some(won(3, Round(1))));
}

#[test]
fn a_suspect_that_responds_is_waited_for_again() {
    let mut server = Server::looking(3);
    server.election.on_suspect(sid(2), server.now, &mut server.out);
    server.receive(2, &from_ringkeeper(looking(vote(2, zxid(1, 4)), Round(1))));
    server.receive(1, &from_ringkeeper(looking(vote(3, OWN_LAST), Round(1))));
    assert_eq!(server.elected(), None);

    server.election.on_suspect(sid(2), server.now, &mut server.out);
    server
        .election
        .on_reachable(sid(2), REACHABLE, server.now, &mut server.out);
    server.receive(1, &from_ringkeeper(looking(vote(3, OWN_LAST), Round(1))));
    assert_eq!(server.elected(), None);
}

/// Regression: a server that kept electing a winner that did not lead started a new round every millisecond, and each
/// round restarted the final wait of the others.
#[test]
fn repeated_premature_decisions_bring_the_wait_back_until_the_server_serves() {
    let second = vote(2, OWN_LAST);
    let best = vote(3, OWN_LAST);
    let cut_off_from_best = || {
        let mut server = Server::looking(1);
        server.election.on_suspect(sid(3), server.now, &mut server.out);
        for _ in 0..PREMATURE_DECISIONS_MAX {
            server.election.on_premature_decision();
        }
        server
    };

    let mut server = cut_off_from_best();
    server.receive(2, &from_ringkeeper(looking(second, Round(1))));
    assert_eq!(server.elected(), None);

    server.receive(2, &from_ringkeeper(looking(best, Round(1))));
    assert_eq!(server.after(FINAL_WAIT_MS).elected(), Some(won(3, Round(1))));

    let mut server = cut_off_from_best();
    server.election.on_serving();
    server.receive(2, &from_ringkeeper(looking(second, Round(1))));
    assert_eq!(server.elected(), Some(won(2, Round(1))));
}

#[test]
fn one_java_voter_brings_the_wait_back() {
    let mut server = Server::looking(3);
    server.receive(1, &looking(vote(3, OWN_LAST), Round(1)));
    server.receive(2, &from_ringkeeper(looking(vote(3, OWN_LAST), Round(1))));
    assert_eq!(server.elected(), None);
    assert_eq!(server.after(FINAL_WAIT_MS).elected(), Some(won(3, Round(1))));
}

#[test]
fn the_wait_is_not_skipped_for_an_unreachable_leader() {
    let mut server = Server::looking(1);
    for from in [2, 3] {
        server.receive(from, &looking(vote(3, OWN_LAST), Round(1)));
    }
    server.election.on_suspect(sid(3), server.now, &mut server.out);
    assert_eq!(server.elected(), None);
}

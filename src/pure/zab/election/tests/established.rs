//! Tests of a looking server that hears from servers which already have a leader.

use super::*;

#[test]
fn an_established_leader_must_report_that_it_leads() {
    let five = voters(5).config();
    let mut server = Server::new(1, five, candidacy(OWN_LAST));
    server.start();
    for from in [2, 3, 5] {
        server.receive(from, &following(vote(4, zxid(2, 0)), Round(6)));

        assert_eq!(server.elected(), None);
    }
    server.receive(4, &leading(vote(4, zxid(2, 0)), Round(6)));
    assert_eq!(server.elected(), Some(won(4, Round(6))));
    assert_eq!(server.election.round(), 6);
    assert_eq!(server.election.state(), PeerState::Following);
}

#[test]
fn established_votes_match_regardless_of_round_and_zxid() {
    let mut server = Server::looking(1);
    server.receive(2, &following(vote(3, zxid(2, 7)), Round(6)));
    server.receive(3, &leading(vote(3, zxid(2, 0)), Round(4)));
    assert_eq!(server.elected(), Some(won(3, Round(4))));
}

#[test]
fn different_epochs_make_no_quorum_in_different_rounds() {
    let mut server = Server::looking(1);
    server.receive(2, &following(vote(3, zxid(1, 7)), Round(6)));
    server.receive(3, &leading(vote(3, zxid(2, 0)), Round(6)));
    assert_eq!(server.elected(), None);

    server.receive(2, &following(vote(3, zxid(2, 7)), Round(6)));
    assert_eq!(server.elected(), Some(won(3, Round(6))));
}

#[test]
fn within_a_round_only_the_leader_is_compared() {
    let mut server = Server::looking(1);
    server.receive(2, &following(vote(3, zxid(1, 7)), Round(1)));
    server.receive(3, &leading(vote(3, zxid(2, 0)), Round(1)));
    assert_eq!(server.elected(), Some(won(3, Round(1))));
}

#[test]
fn a_member_does_not_resume_leadership_from_another_round() {
    let mut server = Server::looking(3);
    server.receive(1, &following(vote(3, OWN_LAST), Round(7)));
    server.receive(2, &following(vote(3, OWN_LAST), Round(7)));
    assert_eq!(server.elected(), None);

    let mut server = Server::looking(3);
    let follows_in_ours = following(vote(3, OWN_LAST), Round(1));
    server.receive(1, &follows_in_ours);
    assert_eq!(
        server.elected(),
        Some(won(3, Round(1))),
        "with our own vote that is a quorum"
    );
    assert_eq!(server.election.state(), PeerState::Leading);
}

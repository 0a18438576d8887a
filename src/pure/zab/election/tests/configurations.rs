//! Tests of elections during a reconfiguration, and of configurations that arrive in notifications.

use super::*;

fn with_config(notification: Notification, config: &EnsembleConfig) -> Notification {
    Notification {
        config: Some(config.to_text().into()),
        ..notification
    }
}

#[test]
fn an_election_needs_a_quorum_of_both_configurations() {
    let mut server = Server::during_change(3, voters(3).version(5).config(), voters(5).version(6).config());
    server.start();
    assert_eq!(server.out.len(), 4, "members of both are asked");

    server.receive(1, &looking(vote(3, OWN_LAST), Round(1)));
    assert_eq!(
        server.election.next_deadline(),
        Some(START.plus(200)),
        "this is the resend deadline"
    );
    assert_eq!(server.after(FINAL_WAIT_MS).elected(), None, "two of five are no quorum");

    server.receive(5, &looking(vote(3, OWN_LAST), Round(1)));
    assert!(server.after(FINAL_WAIT_MS).elected().is_some());
}

#[test]
fn a_newer_configuration_is_reported_once_if_enabled() {
    let newer = voters(5).version(7).config();
    let notification = with_config(looking(vote(3, zxid(9, 9)), Round(1)), &newer);
    let mut server = Server::looking(1);
    server.receive(3, &notification);
    assert_eq!(
        server.election.proposal(),
        vote(3, zxid(9, 9)),
        "with reconfiguration off, the vote is counted as usual"
    );

    let mut server = Server::looking(1);
    server.election.settings.takes_newer_config = true;
    server.receive(3, &notification);
    assert_eq!(server.out, [ElectionAction::NewerConfig(newer.clone())]);

    server.receive(3, &notification);
    assert_eq!(
        server.election.proposal(),
        vote(3, zxid(9, 9)),
        "the configuration was not accepted, so the election continues"
    );

    server.out.clear();
    server.election.on_config(newer, None, server.now, &mut server.out);
    assert_eq!(
        server.sent().len(),
        4,
        "an accepted configuration restarts the election"
    );
    assert_eq!(
        server.election.round(),
        1,
        "an accepted configuration restarts the election"
    );
}

#[test]
fn the_same_members_under_a_newer_version_disturb_nothing() {
    let mut server = Server::looking(1);
    server.election.settings.takes_newer_config = true;
    let same_members = voters(3).observers(1).version(7).config();
    let better_vote = looking(vote(3, zxid(9, 9)), Round(1));
    server.receive(3, &with_config(better_vote, &same_members));
    assert!(matches!(server.out[0], ElectionAction::NewerConfig(_)));
    assert_eq!(server.election.proposal(), vote(3, zxid(9, 9)));

    server.out.clear();
    server
        .election
        .on_config(same_members, None, server.now, &mut server.out);
    assert_eq!(server.out.len(), 0);
    assert_eq!(server.election.proposal(), vote(3, zxid(9, 9)));
}

#[test]
fn configurations_that_are_old_broken_or_come_late_are_ignored() {
    let mut server = Server::looking(1);
    server.election.settings.takes_newer_config = true;
    let broken = Notification {
        config: Some("server.1=?".into()),
        ..looking(vote(2, zxid(1, 6)), Round(1))
    };
    server.receive(2, &broken);

    assert_eq!(
        server.election.proposal(),
        vote(2, zxid(1, 6)),
        "the vote is still counted"
    );

    // A configuration whose version is not newer.
    let best = vote(3, zxid(1, 7));
    let old = voters(9).config();
    server.receive(3, &with_config(looking(best, Round(1)), &old));
    assert_eq!(server.election.proposal(), best);

    server.receive(2, &looking(best, Round(1)));
    assert!(server.after(FINAL_WAIT_MS).elected().is_some());

    // A newer configuration that arrives after the election.
    let late = voters(5).version(7).config();
    server.receive(3, &with_config(looking(best, Round(1)), &late));
    assert_eq!(server.sent().len(), 1);
    assert_eq!(server.out.len(), 1, "the reply is the only action");
}

#[test]
fn a_designated_leader_is_taken_without_an_election() {
    let mut server = Server::looking(1);
    server.election.designate(sid(3), Zxid::new(Epoch::new(2), 9));
    assert_eq!(server.election.state(), PeerState::Following);

    server.receive(2, &looking(vote(2, OWN_LAST), Round(4)));
    let reply = &server.sent()[0];
    assert_eq!(reply.state, PeerState::Following);
    assert_eq!(reply.vote.leader, 3);
    assert_eq!(reply.round, NO_ROUND);

    server.election.designate(sid(1), Zxid::new(Epoch::new(2), 9));
    assert_eq!(server.election.state(), PeerState::Leading);
    assert_eq!(server.election.next_deadline(), None);
}

/// This happens with a proposed configuration that only its leader knows.
#[test]
fn the_round_of_a_joiner_with_an_empty_vote_is_adopted() {
    let mut server = Server::during_change(1, voters(1).version(5).config(), voters(2).version(6).config());
    server.start();
    let empty_vote = Vote {
        leader: Vote::NONE.leader,
        ..vote(2, zxid(1, 4))
    };
    server.receive(2, &looking(empty_vote, Round(4)));

    assert_eq!(server.sent(), [sent_to(2, &looking(vote(1, OWN_LAST), Round(4)))]);

    server.receive(2, &looking(vote(1, OWN_LAST), Round(4)));
    assert_eq!(server.after(FINAL_WAIT_MS).elected(), Some(won(1, Round(4))));
}

/// Server 2 has not received the proposal, and would never vote for server 3.
#[test]
fn a_vote_for_a_merely_proposed_member_is_not_adopted() {
    let mut server = Server::during_change(1, voters(2).version(5).config(), voters(3).version(6).config());
    server.start();
    server.receive(3, &looking(vote(3, zxid(1, 6)), Round(1)));
    assert_eq!(server.election.proposal(), vote(1, OWN_LAST));

    server.receive(2, &looking(vote(2, OWN_LAST), Round(1)));
    assert_eq!(server.election.proposal(), vote(2, OWN_LAST));
}

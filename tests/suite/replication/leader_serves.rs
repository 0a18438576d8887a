//! `leaderServes=no`: every member except the leader serves clients.

use support::client::{Handshake, Received, Session};
use support::ensemble::{Ensemble, Settings};
use support::wire::create_mode::PERSISTENT;

use crate::under_test;

/// A member that becomes the leader disconnects its clients. They resume their sessions on another member, whose own
/// clients stay connected.
#[test]
fn a_leader_leaves_clients_to_the_others() {
    let kinds = [under_test(), under_test(), under_test()];
    let mut ensemble = Ensemble::start(&kinds, Settings::new().line("leaderServes", "no"));
    let old_leader = ensemble.wait_for_agreement();
    let refused = Session::handshake(ensemble.address(old_leader), &Handshake::default());
    assert!(matches!(refused, Err(Received::Closed)), "{refused:?}");

    let others: Vec<usize> = (0..3).filter(|index| *index != old_leader).collect();
    let mut sessions: Vec<Session> = others.iter().map(|index| ensemble.session(*index)).collect();
    sessions[0]
        .create("/before", b"", PERSISTENT)
        .expect("a follower forwards it");

    ensemble.terminate(old_leader);
    let new_leader = ensemble.wait_for_leader();
    let position = others
        .iter()
        .position(|index| *index == new_leader)
        .expect("one of the others leads");
    let mut at_leader = sessions.remove(position);
    let mut at_follower = sessions.remove(0);

    assert!(
        at_leader.connection().closes(),
        "the new leader must close its client connections"
    );
    at_follower
        .create("/after", b"", PERSISTENT)
        .expect("a follower keeps its clients when the leader changes");
    let follower = if position == 0 { others[1] } else { others[0] };
    let mut moved = ensemble.moved(&at_leader, follower);
    moved.sync();
    assert_eq!(
        moved.children("/", false).expect("the root"),
        ["after", "before", "zookeeper"]
    );
}

//! `leaderServes=no`: every member except the leader serves clients.

use support::client::{Handshake, Received, Session};
use support::ensemble::{Ensemble, Settings};

use crate::under_test;

/// A member that becomes the leader disconnects its clients. They resume their sessions on another member, whose own
/// clients stay connected.
#[test]
fn a_leader_leaves_clients_to_the_others() {
    let kind_of_all = under_test();
    let kinds = [kind_of_all.clone(), kind_of_all.clone(), kind_of_all];
    let mut ensemble = Ensemble::start(&kinds, Settings::new().line("leaderServes", "no"));
    let first = ensemble.wait_for_agreement();
    let refused = Session::handshake(ensemble.address(first), &Handshake::default());
    assert!(matches!(refused, Err(Received::Closed)), "{refused:?}");

    let others: Vec<usize> = (0..3).filter(|index| *index != first).collect();
    let mut sessions: Vec<Session> = others.iter().map(|index| ensemble.session(*index)).collect();
    sessions[0].create("/before", b"", 0).expect("a follower forwards it");
    ensemble.terminate(first);
    let next = ensemble.wait_for_leader();
    let at = others
        .iter()
        .position(|index| *index == next)
        .expect("one of the others leads");
    let mut left = sessions.remove(at);
    let mut kept = sessions.remove(0);
    assert!(
        left.connection().closes(),
        "the new leader must close its client connections"
    );
    kept.create("/after", b"", 0)
        .expect("a follower keeps its clients when the leader changes");
    let mut moved = ensemble.moved(&left, others[1 - at]);
    moved.sync();
    assert_eq!(
        moved.children("/", false).expect("the root"),
        ["after", "before", "zookeeper"]
    );
}

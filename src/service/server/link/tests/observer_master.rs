//! Tests of the observer master port. Three links act as the observer, the follower and the leader.

use proto::quorum::kind;
use zab::config::MemberAddress;

use super::*;
use crate::link::ObserverMasterSettings;
use crate::link::messages::{ObserverRelay, ObserverRoute};

/// OBSERVERINFO up to the end of the server id, which is 0.
const OBSERVER_INFO_START: &[u8] = &{
    let mut start = [0; 24];
    start[3] = kind::OBSERVER_INFO.to_be_bytes()[3];
    start
};

/// What ends a relay.
#[derive(Clone, Copy, PartialEq)]
enum RelayEnd {
    ObserverStops,
    LeaderStops,
    FollowerLosesLeader,
    FollowerStops,
}

/// Lets the kernel choose the port.
const ANY_PORT: u16 = 0;

fn settings(port: u16, stall_max: Duration) -> LinkSettings {
    let observer_master = Some(ObserverMasterSettings {
        port,
        connect_timeout: TIMEOUT,
        stall_max,
    });
    LinkSettings {
        observer_master,
        ..loopback()
    }
}

/// Returns settings with which no test reaches the stall limit.
fn default_settings() -> LinkSettings {
    settings(ANY_PORT, TIMEOUT * 10)
}

/// Starts a link with an open observer master port.
async fn voter(settings: LinkSettings, route: ObserverRoute) -> Member {
    let member = Member::new(settings);
    member.command([ToLink::RouteObservers(route)]);
    member.until(|links| links.listening().len() == 3).await;
    member
}

fn relay_to(leader: &Member) -> ObserverRoute {
    let quorum_port = leader.address(MemberPort::Quorum).port();
    let leader = MemberAddress {
        host: "127.0.0.1".into(),
        quorum_port,
        election_port: 1,
    };
    ObserverRoute::Relay(Box::new(ObserverRelay { leader, listed: None }))
}

/// Connects a new observer to `voter`, and sends its `first` bytes.
async fn connect(voter: &Member, first: &[u8]) -> (Member, SocketId) {
    let mut observer = Member::listening().await;
    let socket = observer.dial(1, voter.address(MemberPort::ObserverMaster));
    observer.expect_opened(socket).await;
    observer.send(socket, first.to_vec());
    (observer, socket)
}

async fn expect_observer(leader: &mut Member) -> SocketId {
    let socket = leader.expect_accepted().await;
    assert_eq!(
        leader.expect_bytes(socket, OBSERVER_INFO_START.len()).await,
        OBSERVER_INFO_START
    );
    socket
}

async fn expect_refused(voter: &Member, first: &[u8]) {
    let (mut observer, socket) = connect(voter, first).await;
    observer.expect_closed(socket).await;
}

#[test]
fn a_leader_serves_an_observer_whose_first_packet_arrives_in_parts() {
    run(|| async {
        let mut leader = voter(default_settings(), ObserverRoute::Serve).await;
        let (observer, socket) = connect(&leader, &OBSERVER_INFO_START[..3]).await;
        leader.expect_nothing().await;
        observer.send(socket, &OBSERVER_INFO_START[3..]);
        expect_observer(&mut leader).await;
    });
}

#[test]
fn a_follower_relays_both_directions_until_any_party_leaves() {
    run(|| async {
        for end in [
            RelayEnd::ObserverStops,
            RelayEnd::LeaderStops,
            RelayEnd::FollowerLosesLeader,
            RelayEnd::FollowerStops,
        ] {
            let mut leader = Member::listening().await;
            let follower = voter(default_settings(), relay_to(&leader)).await;
            let (mut observer, dialled) = connect(&follower, OBSERVER_INFO_START).await;
            let accepted = expect_observer(&mut leader).await;

            // A reconfiguration repeats the route.
            follower.command([ToLink::RouteObservers(relay_to(&leader))]);
            let (_, up) = pieces(3, 1 << 20);
            let (_, down) = pieces(5, 1 << 20);
            observer.send(dialled, up.clone());
            leader.send(accepted, down.clone());
            assert!(leader.expect_bytes(accepted, up.len()).await == up);
            assert!(observer.expect_bytes(dialled, down.len()).await == down);

            match end {
                RelayEnd::ObserverStops => observer.command([ToLink::End]),
                RelayEnd::LeaderStops => leader.command([ToLink::End]),
                RelayEnd::FollowerLosesLeader => follower.command([ToLink::RouteObservers(ObserverRoute::Refuse)]),
                RelayEnd::FollowerStops => follower.command([ToLink::End]),
            }
            if end != RelayEnd::ObserverStops {
                observer.expect_closed(dialled).await;
            }
            if end != RelayEnd::LeaderStops {
                leader.expect_closed(accepted).await;
            }
        }
    });
}

#[test]
fn a_relay_does_not_buffer_for_an_observer_that_stops_reading() {
    run(|| async {
        let mut leader = Member::listening().await;
        let follower = voter(settings(ANY_PORT, SILENCE), relay_to(&leader)).await;
        let _observer = connect(&follower, OBSERVER_INFO_START).await;
        let socket = expect_observer(&mut leader).await;
        leader.send(socket, vec![0; FLOOD_BYTES * 2]);
        let received = leader.recv().await;
        assert!(matches!(received, FromLink::Closed { .. }), "{received:?}");
    });
}

#[test]
fn only_an_authenticated_observer_of_a_serving_voter_reaches_the_leader() {
    run(|| async {
        let mut leader = voter(default_settings(), ObserverRoute::Serve).await;
        let follower = voter(default_settings(), relay_to(&leader)).await;
        for member in [&leader, &follower] {
            expect_refused(member, &kind::FOLLOWER_INFO.to_be_bytes()).await;
        }

        let leaderless = voter(default_settings(), ObserverRoute::Refuse).await;
        expect_refused(&leaderless, OBSERVER_INFO_START).await;

        let login = Some(MemberLogin {
            own: None,
            others: MemberVerifier::Users(BTreeMap::new()),
            is_required: true,
        });
        let requiring_login = voter(
            LinkSettings {
                login,
                ..default_settings()
            },
            relay_to(&leader),
        )
        .await;
        expect_refused(&requiring_login, &OBSERVER_INFO_START.repeat(4)).await;
        leader.expect_nothing().await;
    });
}

#[test]
fn relays_are_limited_separately_from_the_quorum_port() {
    run(|| async {
        let mut leader = Member::listening().await;
        let one_connection = LinkSettings {
            accepted_max: 1,
            ..default_settings()
        };
        let mut follower = voter(one_connection, relay_to(&leader)).await;
        let _observer = connect(&follower, OBSERVER_INFO_START).await;
        expect_observer(&mut leader).await;

        expect_refused(&follower, OBSERVER_INFO_START).await;

        let _learner = TcpStream::connect(follower.address(MemberPort::Quorum)).unwrap();
        follower.expect_accepted().await;
    });
}

#[test]
fn a_voter_waits_for_the_port_until_its_owner_stops_voting() {
    run(|| async {
        let owner = voter(default_settings(), ObserverRoute::Refuse).await;
        let mut other = Member::new(settings(owner.address(MemberPort::ObserverMaster).port(), TIMEOUT));
        other.command([ToLink::RouteObservers(ObserverRoute::Refuse)]);
        other.expect_nothing().await;

        owner.command([ToLink::RouteObservers(ObserverRoute::PortClosed)]);
        other.until(|links| links.listening().len() == 3).await;
        assert!(other.stop.reason().is_none());
    });
}

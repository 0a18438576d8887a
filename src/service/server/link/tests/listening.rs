//! Tests of binding the member ports, and of admitting incoming connections.

use super::*;

#[test]
fn a_port_that_stays_taken_stops_the_server() {
    run(|| async {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let mut settings = loopback();
        settings.election[0].port = port;
        let member = Member::new(settings);

        let StopReason::Fatal(reason) = member.stop.wait().await else {
            panic!("no signal was sent")
        };
        let prefix = format!("cannot listen on 127.0.0.1:{port} for elections: ");
        assert!(reason.starts_with(&prefix), "{reason}");
        assert!(reason.contains("in use"), "{reason}");
    });
}

#[test]
fn a_port_that_becomes_free_is_listened_on() {
    run(|| async {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut settings = loopback();
        settings.quorum[0].port = taken.local_addr().unwrap().port();
        settings.bind_retries = None;
        let member = Member::new(settings);
        sleep(SILENCE).await;
        assert_eq!(member.links.listening().len(), 1);

        drop(taken);
        member.until(|links| links.listening().len() == 2).await;
        assert_eq!(member.stop.reason(), None);
    });
}

/// If authentication is optional, a connecting peer may wait for us to send first.
#[test]
fn a_silent_peer_is_accepted_if_login_is_optional() {
    run(|| async {
        for is_required in [false, true] {
            let login = Some(MemberLogin {
                own: None,
                others: MemberVerifier::Users(BTreeMap::new()),
                is_required,
            });
            let mut member = Member::new(LinkSettings { login, ..loopback() });
            member.until(|links| links.listening().len() == 2).await;

            let mut peer = TcpStream::connect(member.address(MemberPort::Quorum)).unwrap();
            if is_required {
                peer.write_all(b"no login").unwrap();
                member.expect_nothing().await;
                assert_eq!(peer.read(&mut [0; 1]).unwrap(), 0, "it was closed");
            } else {
                let socket = member.expect_accepted().await;
                member.send(socket, "hello");
                peer.read_exact(&mut [0; 5]).unwrap();
            }
        }
    });
}

#[test]
fn incoming_connections_are_limited() {
    run(|| async {
        let mut member = Member::new(LinkSettings {
            accepted_max: 2,
            ..loopback()
        });
        member.until(|links| links.listening().len() == 2).await;
        let address = member.address(MemberPort::Election);
        let first = TcpStream::connect(address).unwrap();
        let _second = TcpStream::connect(address).unwrap();
        let first_socket = member.expect_accepted().await;
        let _ = member.expect_accepted().await;

        let mut third = TcpStream::connect(address).unwrap();
        member.expect_nothing().await;
        assert_eq!(third.read(&mut [0; 1]).unwrap(), 0, "it was closed");

        drop(first);
        member.expect_closed(first_socket).await;
        let _fourth = TcpStream::connect(address).unwrap();
        member.expect_accepted().await;
    });
}

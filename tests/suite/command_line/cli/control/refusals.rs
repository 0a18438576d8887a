//! What commands report when a running member refuses them.

use std::net::SocketAddr;
use std::thread;

use support::ensemble::Ensemble;
use support::server::{self, free_address};

use super::{run_against, settings, start_ensemble};
use crate::command_line::assertions::{assert_lacks, assert_refused};
use crate::command_line::commands::ringkeeper;
use crate::{start, under_test};

/// Regression: commands reported that no server responds.
#[test]
fn a_member_that_is_draining_or_has_no_leader_is_reported_as_such() {
    let mut leaderless = Ensemble::prepare(&[under_test(), under_test(), under_test()], settings());
    leaderless.spawn(0);

    let admin = free_address();
    let drained = start(server::Settings::new().admin_port(admin));
    ringkeeper(&["drain", &admin.to_string(), "--force"], None).expect_success("drain");

    leaderless.wait_for("the client port", |leaderless| {
        std::net::TcpStream::connect(leaderless.address(0)).ok()
    });

    let assert_reported = |address: SocketAddr, line: &str, reason: &str| {
        let finished = run_against(address, line);
        assert_refused(&finished, &format!("{address} refuses clients because {reason}"));
        assert_lacks(&finished.stderr, "no server responds");
    };

    let cases = [
        (leaderless.address(0), "it has no leader"),
        (drained.address(), "it is draining"),
    ];

    thread::scope(|scope| {
        for (address, reason) in cases {
            for line in ["cli ls /", "counter get /n"] {
                scope.spawn(move || assert_reported(address, line, reason));
            }
        }
    });
}

/// Regression: the error advised giving credentials, although the user had given some. A server does not reject a wrong
/// digest password. It accepts it as another identity, which then lacks the permission.
#[test]
fn a_wrong_password_is_named_as_a_cause() {
    let ensemble = start_ensemble(settings().line("reconfigEnabled", true));
    for line in ["transfer-leader", "cli close-session 0x1", "reconfig --remove 3"] {
        let finished = run_against(ensemble.address(0), &format!("{line} --auth digest:super:mistyped"));
        assert_refused(&finished, "the credentials are missing, wrong or insufficient");
    }
}

/// Regression: a write reported an expired session.
#[test]
fn rejected_credentials_are_reported_by_reads_and_writes() {
    let server = start(server::Settings::new());
    for line in ["cli ls /", "cli create /a", "cli set /a b", "cli delete /a"] {
        let refused = run_against(server.address(), &format!("{line} --auth unknown:a:b"));
        assert_refused(&refused, "rejected the credentials");
    }
}

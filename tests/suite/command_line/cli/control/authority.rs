//! Which members check the permission for a control request, and what they write to their audit logs.

use support::ensemble::Ensemble;
use support::wire::Writer;

use super::{CONTROL_OP, assert_expired, close_line, run_against, run_as_super, settings, start_ensemble, transfer};
use crate::command_line::assertions::{assert_contains, assert_lacks, assert_refused};
use crate::under_test;

/// The first field of a control request that moves leadership.
const TRANSFER_LEADER: i32 = 2;
/// The first field of a control request that closes a session.
const CLOSE_SESSION: i32 = 3;

#[test]
fn a_follower_that_skips_acls_cannot_grant_a_change() {
    let mut ensemble = Ensemble::prepare(&[under_test(), under_test(), under_test()], settings());
    ensemble.change_settings(0, |settings| settings.property("zookeeper.skipACL", "yes"));
    for index in 0..3 {
        ensemble.spawn(index);
    }

    // Make the member at index 2 the leader, so that the member that skips ACLs (index 0) is a follower.
    transfer(&ensemble, 1, 2);
    ensemble.wait_for_agreement();

    let mut session = ensemble.session(1);
    for line in [&*close_line(&session), "transfer-leader --to 2"] {
        let refused = run_against(ensemble.address(0), line);
        assert_refused(&refused, "no permission to write /zookeeper/config at member 3");
    }

    // The refused command has left the session open.
    session.sync();
    run_as_super(&ensemble, ensemble.address(0), &close_line(&session)).expect_success("close-session");
    let target = format!("operation=closeSession\ttarget={:#x}", session.id());
    let entry = format!("user=127.0.0.1,super\tip=127.0.0.1\t{target}\tresult=success");
    ensemble.member(2).wait_for_log(&entry);
}

#[test]
fn a_change_without_a_reply_is_audited_as_unknown_and_by_the_member_that_executes_it() {
    let mut ensemble = start_ensemble(settings().property("zookeeper.skipACL", "yes"));
    let leader = ensemble.wait_for_agreement();
    let via = (leader + 1) % 3;
    let victim = ensemble.session(via);
    let mut operator = ensemble.session(via);
    let target = format!("operation=closeSession\ttarget={:#x}", victim.id());

    let close = Writer::new()
        .int(CLOSE_SESSION)
        .long(victim.id())
        .byte(0) // This is not a dry run.
        .done();
    ensemble.stop(leader);
    let reply = operator.call(CONTROL_OP, &close).unwrap();
    ensemble.cont(leader);
    assert_contains(&String::from_utf8_lossy(&reply), "may still execute");

    ensemble.member(via).wait_for_log(&format!("{target}\tresult=unknown"));
    ensemble
        .member(leader)
        .wait_for_log(&format!("user=127.0.0.1\tip=127.0.0.1\t{target}\tresult=success"));
    assert_expired(&ensemble, via, victim);

    // A transfer to the current leader changes nothing, so it is not audited. An audit line would precede the reply.
    transfer(&ensemble, via, leader);
    assert_lacks(&ensemble.logs(), "operation=transferLeader");

    assert_unchecked_successor_is_refused(&ensemble, via);
}

/// Checks that the member `via` is refused as the next leader if the request lists its drain state as unknown.
fn assert_unchecked_successor_is_refused(ensemble: &Ensemble, via: usize) {
    let id = via as i64 + 1;
    let unchecked = Writer::new()
        .int(TRANSFER_LEADER)
        .long(id) // The successor.
        .int(0) // No member is draining.
        .int(1) // One member is unchecked.
        .long(id)
        .byte(1) // This is a dry run.
        .done();
    ensemble.wait_for("a refusal", |_| {
        let reply = ensemble
            .session(via)
            .call(CONTROL_OP, &unchecked)
            .expect("the request is well formed");
        let reply = String::from_utf8_lossy(&reply);
        reply.contains("did not report whether it is draining").then_some(())
    });
}

#[test]
fn identities_that_do_not_fit_into_a_packet_are_not_relayed() {
    let ensemble = start_ensemble(settings().property("jute.maxbuffer", 4096));
    // The credentials fit into the 4096 bytes of a request, but not into a relayed request.
    let line = format!("cli top --auth digest:{}:s", "x".repeat(4050));
    let server = ensemble.address(ensemble.wait_for_agreement());
    ensemble.wait_for("a refusal", |_| {
        let finished = run_against(server, &line);
        finished.stderr.contains("too large for another").then_some(())
    });
}

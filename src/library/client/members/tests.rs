//! Tests the preview of a reconfiguration against scripted reports of the leader.

use super::*;

/// The current configuration: three voters.
const CURRENT: &str =
    "server.1=a:1:2:participant;3\nserver.2=b:1:2:participant;3\nserver.3=c:1:2:participant;3\nversion=5";
/// The `mntr` lines of a leader whose followers 1 and 2 are synced.
const TWO_UP: &str =
    "zk_member_1_state\tup\nzk_member_1_lag_zxids\t0\nzk_member_2_state\tup\nzk_member_2_lag_zxids\t1\n";
const TOO_FEW_VOTERS: &str = "change: too few voters: the new configuration has 1, but needs at least 2";

/// Returns the report of member 3 as the leader, with `mntr` as its lines about other members.
fn leader_report(mntr: &str) -> Option<LeaderReport> {
    parse_leader_report(&format!("zk_server_state\tleader\nzk_leader_id\t3\n{mntr}"))
}

fn joining(servers: &str) -> MembershipChange<'_> {
    MembershipChange {
        joining: Some(servers),
        ..MembershipChange::default()
    }
}

fn leaving(ids: &str) -> MembershipChange<'_> {
    MembershipChange {
        leaving: Some(ids),
        ..MembershipChange::default()
    }
}

fn preview(change: MembershipChange<'_>, mntr: &str) -> ReconfigPreview {
    let current = EnsembleConfig::parse(CURRENT).unwrap();
    ReconfigPreview::new(
        current,
        &change,
        VOTERS_MIN_DEFAULT,
        leader_report(mntr),
        PreflightErrors::default(),
    )
}

fn is_refused(preview: &ReconfigPreview) -> bool {
    matches!(preview.predict(), ReconfigPrediction::Refused(_))
}

#[test]
fn only_a_leader_reports_on_other_members() {
    assert_eq!(parse_leader_report("zk_server_state\tfollower\nzk_leader_id\t3"), None);

    let report = leader_report(TWO_UP).unwrap();
    assert_eq!(report.leader, Sid::new(3));
    assert_eq!(report.others.len(), 2);
    assert_eq!(report.others[&Sid::new(2)].lag_zxids, 1);
}

#[test]
fn a_lagging_joiner_is_reported() {
    let change = joining("server.4=d:1:2;3");

    let absent = preview(change, TWO_UP).to_string();
    assert!(
        absent.contains("server.4  joins and votes; is not connected: start it first"),
        "{absent}"
    );
    assert!(
        absent.ends_with("The leader would accept the change."),
        "three of four voters are connected: {absent}"
    );

    let mntr = format!("{TWO_UP}zk_member_4_state\tlagging\nzk_member_4_lag_zxids\t70000");
    let lagging = preview(change, &mntr).to_string();
    assert!(
        lagging.contains("has not caught up: lagging, 70000 transactions behind"),
        "{lagging}"
    );
}

#[test]
fn a_rejected_change_reports_the_reason() {
    let too_few = preview(leaving("1,2"), TWO_UP);
    assert!(is_refused(&too_few), "{too_few}");
    assert!(too_few.to_string().contains(TOO_FEW_VOTERS), "{too_few}");

    let no_quorum = preview(leaving("1"), "zk_member_1_state\tup\nzk_member_2_state\tdown\n");
    assert!(is_refused(&no_quorum), "{no_quorum}");

    let without_leader = preview(leaving("3"), TWO_UP);
    assert_eq!(without_leader.predict(), ReconfigPrediction::Accepted);
    assert!(without_leader.to_string().contains("hand over"), "{without_leader}");
}

#[test]
fn the_error_that_the_leader_checks_first_is_reported() {
    let text = |preflight_errors, change| {
        let preview = ReconfigPreview {
            preflight_errors,
            ..preview(change, TWO_UP)
        };
        preview.to_string()
    };
    let both_errors = PreflightErrors {
        before_list: Some(Code::ReconfigDisabled.to_i32()),
        after_list: Some(Code::NoAuth.to_i32()),
    };
    let no_permission = PreflightErrors {
        before_list: None,
        ..both_errors
    };

    assert!(text(both_errors, leaving("1")).contains("change: the servers have reconfigEnabled=false;"));
    assert!(text(no_permission, leaving("1")).contains("change: no permission to write /zookeeper/config"));
    assert!(
        text(no_permission, leaving("1,2")).contains(TOO_FEW_VOTERS),
        "the leader checks the member list first"
    );
}

#[test]
fn lagging_members_and_observers_do_not_guarantee_a_quorum() {
    let mntr = "zk_member_1_state\tlagging\nzk_member_2_state\tdown\n";
    let lagging = preview(joining("server.1=a:1:2;4"), mntr);
    assert!(matches!(lagging.predict(), ReconfigPrediction::Unknown(_)), "{lagging}");

    let current = EnsembleConfig::parse(&format!("{CURRENT}\nserver.4=d:1:2:observer;3")).unwrap();
    let promotion = MembershipChange {
        joining: Some("server.4=d:1:2;3"),
        ..leaving("1,2")
    };
    let report = leader_report("zk_member_4_state\tup\n");
    let promoted = ReconfigPreview::new(
        current,
        &promotion,
        VOTERS_MIN_DEFAULT,
        report,
        PreflightErrors::default(),
    );
    assert!(is_refused(&promoted), "{promoted}");
}

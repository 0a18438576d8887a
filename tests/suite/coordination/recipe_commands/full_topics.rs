//! Topics at a hard quota or at the server's data limit.

use std::time::{Duration, SystemTime};

use support::client::Session;
use support::server::{Kind, Server, Settings};
use support::wait::until;
use support::wire::create_mode::PERSISTENT_SEQUENTIAL;

use super::Scripts;

const MESSAGES: &str = "$RK topic subscribe /t --from first --timeout 0";
/// The options of `setquota` for a hard limit on the count, and on the bytes.
const QUOTAS: [&str; 2] = ["-N 12", "-B 100"];

fn enforcing() -> Settings {
    Settings::new().property("zookeeper.enforceQuota", true)
}

/// Adds messages as another client would, until not even one of a single byte fits.
fn fill(scripts: &Scripts, len_max: usize) {
    let mut session = Session::open(scripts.server.address());
    for len in [len_max, 1] {
        let data = vec![b'x'; len];
        while session.create("/t/messages/msg-", &data, PERSISTENT_SEQUENTIAL).is_ok() {}
    }
    session.close();
}

/// Waits until the existing messages are older than one second.
fn let_messages_expire() {
    let expiry = SystemTime::now() + Duration::from_millis(1_100);
    until("the messages have expired", || SystemTime::now() > expiry);
}

/// Checks that a topic which [`fill`] leaves without room accepts a message once the others have expired.
fn assert_age_frees(scripts: &Scripts, len_max: usize) {
    scripts.stdout("$RK topic publish /t --keep-for 1s first");
    fill(scripts, len_max);
    let_messages_expire();

    scripts.stdout("$RK topic publish /t last");
    assert_eq!(scripts.stdout(MESSAGES), "last\n");
}

/// Checks that `option` frees a full topic which has no stored retention, and that nothing is deleted without it.
fn assert_option_frees(scripts: &Scripts, len_max: usize, option: &str) {
    scripts.stdout("$RK cli create /t/messages");
    fill(scripts, len_max);
    let before = scripts.stdout("$RK cli ls /t/messages");
    scripts.assert_fails("$RK topic publish /t refused", "");
    assert_eq!(scripts.stdout("$RK cli ls /t/messages"), before);
    let_messages_expire();

    scripts.stdout(&format!("$RK topic publish /t {option} last"));
    assert_eq!(scripts.stdout(MESSAGES), "last\n");
}

fn with_quota(quota: &str) -> Scripts {
    let scripts = Scripts::with(enforcing());
    scripts.stdout(&format!("$RK cli create /t; $RK cli setquota {quota} /t"));
    scripts
}

fn with_data_limit() -> Scripts {
    let scripts = Scripts::with(Settings::new().property("ringkeeper.dataMemoryMb", 1));
    scripts.create(&["/t"]);
    scripts
}

/// Regression: old messages were deleted only after a publication, which the quota refused.
#[test]
fn a_lower_retention_frees_a_topic_that_fills_its_quota() {
    let scripts = with_quota("-N 12");
    scripts.assert_fails("seq 20 | $RK topic publish /t --lines >/dev/null", "quota");

    scripts.stdout("$RK topic publish /t --keep 1 last");
    assert_eq!(scripts.stdout(MESSAGES), "last\n");
}

/// Regression: ages were measured from a new message, which a full topic refused.
#[test]
fn the_age_limit_frees_a_full_topic() {
    for quota in QUOTAS {
        assert_age_frees(&with_quota(quota), 1);
    }
    assert_age_frees(&with_data_limit(), 10_000);
}

/// Regression: a topic of version 0.5.0 had no room for the znode with its retention, so that was never applied.
#[test]
fn a_retention_frees_the_room_in_which_it_is_stored() {
    for option in ["--keep 1", "--keep-for 1s"] {
        for quota in QUOTAS {
            assert_option_frees(&with_quota(quota), 1, option);
        }
        assert_option_frees(&with_data_limit(), 10_000, option);
    }
}

#[test]
fn a_longer_policy_is_stored_at_the_byte_quota() {
    let scripts = with_quota("-B 100");
    scripts.stdout("$RK topic publish /t --keep 999 first");
    fill(&scripts, 1);

    scripts.stdout("$RK topic publish /t --keep 1 --keep-for 7d last");
    assert_eq!(scripts.stdout(MESSAGES), "last\n");
}

#[test]
fn a_full_topic_keeps_the_messages_that_have_not_expired() {
    let scripts = with_quota("-N 12");
    scripts.stdout("$RK topic publish /t --keep-for 1h first");
    fill(&scripts, 1);
    let before = scripts.stdout(MESSAGES);

    scripts.assert_fails("$RK topic publish /t refused", "quota");
    assert_eq!(scripts.stdout(MESSAGES), before);
}

#[test]
fn a_publisher_that_may_not_write_measures_ages_from_the_last_message() {
    let scripts = with_quota("-N 12");
    scripts.stdout("$RK topic publish /t --keep-for 1s a b c; $RK cli setAcl /t/messages world:anyone:cdr");
    let_messages_expire();
    fill(&scripts, 1);

    scripts.stdout("$RK topic publish /t last");
    let messages = scripts.stdout(MESSAGES);
    assert!(
        messages.starts_with("x\n") && messages.ends_with("last\n"),
        "{messages}"
    );
}

#[test]
#[ignore = "needs other programs"]
fn the_age_limit_frees_a_full_topic_on_zookeeper() {
    for quota in QUOTAS {
        let scripts = Scripts::on(Server::start(&Kind::ZooKeeper395, enforcing()));
        scripts.stdout(&format!("$RK cli create /t; $RK cli setquota {quota} /t"));
        assert_age_frees(&scripts, 1);
    }
}

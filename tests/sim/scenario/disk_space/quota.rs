//! A quota that the reported free space does not reflect is treated like a volume of that size.

use storage::mem::Quota;

use super::*;

fn start_under(quota: Quota, seed: Seed, voters: usize) -> SimEnsemble {
    let mut ensemble = SimEnsemble::prepare(seed, voters, Settings::default());
    for node in ensemble.all() {
        ensemble.disk(node, |disk| {
            disk.set_capacity(Some(VOLUME_BYTES));
            disk.set_quota(Some(quota));
        });
    }
    ensemble.restart(&ensemble.all());
    ensemble
}

/// Regression: the log filled the quota, and no write succeeded again.
#[test]
fn a_listed_quota_of_six_times_the_data_refuses_no_write() {
    for voters in [1, 3] {
        for_seeds(2, |seed| {
            let ensemble = start_under(Quota::Listed, seed, voters);
            let mut session = session_with_data(&ensemble, 0, ZNODES);
            assert_eq!(overwrite_until_refused(&mut session), WRITES);
            assert_version(&ensemble, WRITES);
        });
    }
}

#[test]
fn a_server_frees_space_when_an_allocation_reveals_a_quota() {
    for quota in [Quota::Unlisted, Quota::Unmeasurable] {
        for_seeds(2, |seed| {
            let server = start_under(quota, seed, 1);
            // The log leaves most of a segment, which is enough for a snapshot of this data.
            server.disk(0, |disk| disk.set_capacity(Some(VOLUME_BYTES - 4096)));
            let mut session = session_with_data(&server, 0, 1);
            for _ in 0..WRITES * 3 / 5 {
                session.set("/v", &[7; VALUE_LEN], ANY_VERSION).expect("it frees space");
            }
        });
    }
}

#[test]
fn a_quota_that_is_used_up_is_reported_and_raising_it_resumes_writes() {
    for quota in [Quota::Listed, Quota::Unlisted, Quota::Unmeasurable] {
        for_seeds(2, |seed| {
            let server = start_under(quota, seed, 1);
            let mut session = session_with_data(&server, 0, 1);
            while session.create_many("/n", &[1; VALUE_LEN], 1) {}
            for _ in 0..10 {
                server.run_for(700 * MILLI);
                assert_eq!(server.metric(0, "zk_writes_refused"), DISK_FULL);
                assert_eq!(server.metric(0, "zk_disk_space_low"), 1);
            }

            server.disk(0, |disk| disk.set_capacity(Some(8 * VOLUME_BYTES)));
            server.run_for(6 * SECOND);
            assert_eq!(server.metric(0, "zk_disk_space_low"), 0);
            assert_eq!(overwrite_until_refused(&mut server.session(0)), WRITES);
        });
    }
}

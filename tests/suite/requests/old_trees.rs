//! A server's resident memory follows its data, whatever it has held before.
//!
//! `RINGKEEPER_SEED` (default 1) and `RINGKEEPER_SEEDS` (default 2) select the random histories.

mod generation;

use std::fs;
use std::sync::Arc;

use support::cgroup::MemoryCgroup;
use support::client::Session;
use support::four_letter::metric;
use support::random::Random;
use support::server::{Server, Settings};
use support::wait::until;

use crate::{number, start};
use generation::{Generation, Kind};

/// Returns the server's resident memory without mapped files, in MiB.
fn anonymous_mib(server: &Server) -> usize {
    let process_id = server.process_id().expect("it runs");
    let status = fs::read_to_string(format!("/proc/{process_id}/status")).expect("Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let digits = line.expect("it runs").trim().trim_end_matches(" kB");
    let kib: usize = digits.parse().expect("it is a number");
    kib / 1024
}

/// Returns the settings for one executor, and for several.
fn layouts() -> [Settings; 2] {
    let cpu = tuning::Machine::read().cpus()[0].id;
    let layouts = ["single".to_owned(), format!("replica+log={cpu}/serve={cpu}")];
    // Without a snapshot, a restart replays the whole history.
    layouts.map(|layout| {
        Settings::new()
            .line("ringkeeper.layout", layout)
            .line("snapCount", 1_000_000)
    })
}

/// Returns the resident memory that a server with only the remains of `history` may have.
fn allowed_mib(settings: Settings, history: &[Generation]) -> usize {
    let server = start(settings);
    let mut session = Session::open(server.address());
    for generation in history {
        generation.add_remains(&mut session);
    }
    anonymous_mib(&server) * 13 / 10 + 32
}

fn wait_for_memory(server: &Server, session: &mut Session, allowed_mib: usize) {
    until(&format!("the memory falls to {allowed_mib} MiB"), || {
        session.exists("/", false).expect("the session stays open");
        anonymous_mib(server) <= allowed_mib
    });
}

/// Asserts that the memory follows the data after `history`, and again after a restart. `lag` is the number of later
/// generations that are added before one is thinned out.
fn assert_memory_is_returned(settings: Settings, history: &[Generation], lag: usize) {
    let allowed_mib = allowed_mib(settings.clone(), history);
    let mut server = start(settings);
    let mut session = Session::open(server.address());
    for step in 0..history.len() + lag {
        if let Some(generation) = history.get(step) {
            assert!(generation.add(&mut session));
        }
        if let Some(thinned) = step.checked_sub(lag) {
            history[thinned].thin_out(&mut session);
        }
    }

    wait_for_memory(&server, &mut session, allowed_mib);
    for generation in history {
        generation.assert_survivors_are_intact(&mut session);
    }

    server.kill();
    server.restart();
    let mut session = Session::open(server.address());
    wait_for_memory(&server, &mut session, allowed_mib);
    let outlives_session = |generation: &&Generation| !matches!(generation.kind, Kind::Watch | Kind::Ephemeral);
    for generation in history.iter().filter(outlives_session) {
        generation.assert_survivors_are_intact(&mut session);
    }
    assert_eq!(metric(server.address(), "zk_digest_mismatches_count"), 0);
}

/// Regression: a few survivors kept the allocator's pages and the arenas' chunks in use, also after a replay.
#[test]
#[ignore = "takes long"]
fn a_few_survivors_keep_no_more_memory_than_they_need() {
    let generation = |id, kind, payload_len| Generation {
        id,
        kind,
        bytes: 60 << 20,
        payload_len,
        survivor_step: 50,
    };
    let history = [
        generation(0, Kind::Persistent, 200),
        generation(1, Kind::Persistent, 5_000),
        generation(2, Kind::OwnAcl, 600),
        generation(3, Kind::Watch, 400),
    ];
    for settings in layouts() {
        assert_memory_is_returned(settings, &history, history.len());
    }
}

#[test]
#[ignore = "takes long"]
fn the_memory_follows_the_data_after_any_history() {
    let first_seed = number("RINGKEEPER_SEED", 1);
    for seed in first_seed..first_seed + number("RINGKEEPER_SEEDS", 2) {
        let mut random = Random::new(seed);
        let generations = 1 + random.below(4);
        let history: Vec<_> = (0..generations).map(|id| Generation::draw(id, &mut random)).collect();
        let lag = random.below(generations);
        let [single, several] = layouts();
        let settings = if seed.is_multiple_of(2) { single } else { several };

        println!("seed {seed}, lag {lag}: {history:?}");
        assert_memory_is_returned(settings, &history, lag);
    }
}

/// Regression: the kernel killed the server while its data was far below the limit.
#[test]
#[ignore = "needs root"]
fn a_tree_that_is_refilled_again_and_again_fits_its_container() {
    for settings in layouts() {
        let cgroup = Arc::new(MemoryCgroup::require(256 << 20));
        let mut server = start(settings.cgroup(&cgroup));
        let limit_bytes = metric(server.address(), "zk_data_memory_limit_bytes");
        let mut session = Session::open(server.address());
        for (id, payload_len) in [400, 700, 1_000, 1_500, 2_000, 3_000, 5_000, 10_000]
            .into_iter()
            .enumerate()
        {
            let generation = Generation {
                id,
                kind: Kind::Persistent,
                bytes: limit_bytes as usize * 6 / 10,
                payload_len,
                survivor_step: 40,
            };
            assert!(generation.add(&mut session));
            generation.thin_out(&mut session);
        }

        server.kill();
        server.restart();
        assert_eq!(cgroup.oom_kills(), 0);
    }
}

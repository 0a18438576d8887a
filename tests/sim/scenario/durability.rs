//! Acknowledged writes survive a restart with the old page cache, followed by a power failure.

use proto::record::NO_WATCH;
use support::wire::opcode;

use super::ensemble::{Settings, SimEnsemble};
use super::request::{self, PERSISTENT};
use super::{SEEDS, for_seeds};
use sim::faults::{Crash, Fault};
use sim::schedule::SECOND;

/// Regression: the server found the batch of the failed sync in the page cache, and appended to it. That batch never
/// reached the disk, so the log was corrupt after the next reboot.
#[test]
fn writes_after_a_failed_sync_and_a_restart_survive_a_power_failure() {
    for_seeds(SEEDS, |seed| {
        let mut server = SimEnsemble::start(seed, 1, Settings::default());
        let mut session = server.session(0);
        session.create("/failed", b"", PERSISTENT).expect("it serves");
        server.run_for(3 * SECOND);

        server.inject(Fault::FailingSync { node: 0, skip: 0 });
        let spans_blocks = request::set_data("/failed", Some(&[7; 10_000]));
        session.send(opcode::SET_DATA, &spans_blocks);
        assert!(server.wait_for_exit(0).contains("a failed sync cannot be retried"));

        server.restart(&[0]);
        server.create(0, "/acknowledged", b"");
        let power_failure = server.crash(0, Crash::Power);
        server.lift(power_failure);
        assert!(server.session(0).exists("/acknowledged", NO_WATCH).is_ok());
    });
}

//! Acknowledged writes survive a restart with the old page cache, followed by a power failure.

use support::wire::{Writer, opcode};

use super::ensemble::{Settings, SimEnsemble};
use super::{SEEDS, for_seeds};
use sim::faults::{Crash, CrashPoint, Fault};
use sim::schedule::SECOND;

/// Regression: the server found the batch of the failed sync in the page cache, and appended to it. That batch never
/// reached the disk, so the log was corrupt after the next reboot.
#[test]
fn writes_after_a_failed_sync_and_a_restart_survive_a_power_failure() {
    for_seeds(SEEDS, |seed| {
        let mut server = SimEnsemble::start(seed, 1, Settings::default());
        let mut session = server.session(0);
        session.create("/failed", b"", 0).expect("it serves");
        server.run_for(3 * SECOND);
        server.inject(Fault::FailingSync { node: 0, skip: 0 });
        let spans_blocks = Writer::new()
            .string("/failed")
            .buffer(Some(&[7; 10_000]))
            .int(-1)
            .done();
        session.send(opcode::SET_DATA, &spans_blocks);
        assert!(server.wait_for_exit(0).contains("a failed sync cannot be retried"));

        server.restart(&[0]);
        server.session(0).create("/acknowledged", b"", 0).expect("it serves");
        server.lift(server.inject(Fault::Crash {
            node: 0,
            how: Crash::Power,
            when: CrashPoint::Now,
        }));
        assert!(server.session(0).exists("/acknowledged", false).is_ok());
    });
}

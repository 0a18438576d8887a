//! Members with different values of `jute.maxbuffer`.

use super::ensemble::{Settings, SimEnsemble};
use super::{SEEDS, for_seeds};
use sim::schedule::SECOND;

const HIGH_LIMIT: usize = 256 << 10;
const LOW_LIMIT: usize = 4 << 10;
/// Longer than a segment of the member with the low limit.
const VALUE_LEN: usize = 200 << 10;

/// Regression: the member with the low limit could neither receive nor log the others' long writes.
#[test]
fn a_member_with_a_lower_limit_replicates_records_that_exceed_its_segments() {
    for priority in [0, 9] {
        for_seeds(SEEDS, |seed| {
            let settings = Settings {
                request_len_max: Some(HIGH_LIMIT),
                priorities: &[priority, 1, 1],
                ..Settings::default()
            };
            let mut ensemble = SimEnsemble::prepare(seed, 3, settings);
            ensemble.spawn(&[1, 2]);
            ensemble.run_for(SECOND);
            ensemble.change_setup(|setup| setup.deployment.request_len_max = LOW_LIMIT);
            ensemble.add_config_line("jute.maxbuffer.extrasize=1024");
            ensemble.set_segment_kib(64);
            ensemble.restart(&[0]);
            ensemble.wait_for("the preferred leader", |servers| servers[0].leads == (priority > 1));
            ensemble.wait_for_agreement();

            let value = vec![7; VALUE_LEN];
            ensemble.create(1, "/proposed", &value);
            ensemble.kill(&[0]);
            ensemble.wait_for_agreement();
            ensemble.create(1, "/missed", &value);
            ensemble.restart(&[0]);

            // The next write needs the member with the low limit.
            ensemble.kill(&[2]);
            ensemble.wait_for_agreement();
            ensemble.create(1, "/needed", &value);
            ensemble.create(0, "/own", b"");
        });
    }
}

//! Logs a hint to raise `ringkeeper.servingCores` when reads keep a frontend's thread busy.
//!
//! A task samples the thread's CPU time and counters that the frontend keeps anyway, so a request costs nothing extra.
//! `SaturationDetector` is pure, and decides from the samples.
//!
//! Invariant: the hint is logged only if following it would help. The machine has a CPU for another frontend, there are
//! several connections to divide, and the load is mostly reads. Every frontend applies every write, so more frontends
//! do not help with writes.

use std::rc::Rc;
use std::time::Duration;

use config::Config;
use ids::Millis;
use runtime::{clock, sleep};
use rustix::time::{ClockId, clock_gettime};
use tuning::{Machine, PlanOptions};

use super::turn::Roles;
use crate::frontend::Frontend;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// The share of the time that a saturated thread runs, in percent.
const BUSY_PERCENT_MIN: i64 = 90;

/// How long the thread must be saturated, in ms. A burst, such as all clients reconnecting, is over sooner.
const SUSTAINED_MS: i64 = 15_000;

/// The shortest time between two hints of a frontend, in ms.
const HINT_INTERVAL_MIN_MS: i64 = 3_600_000;

/// The load counts as mostly reads if there are at least this many requests per applied write. A write costs a frontend
/// about twice as much as a read, so four reads per write take two thirds of its time.
const REQUESTS_PER_WRITE_MIN: u64 = 5;

/// Watches the frontend on this executor. Returns at once if more frontends are not possible.
pub async fn hint_when_saturated(roles: Rc<Roles>, cpus: Machine) {
    let options = plan_options(&roles.frontend().context().settings.config);
    let max = tuning::serving_cores_max(&cpus, &options);
    let frontends = roles.frontend().context().count;
    let first = take_sample(&roles.frontend());
    let Some(mut detector) = SaturationDetector::new(frontends, max, options.spin_us, first) else {
        return;
    };

    loop {
        sleep(SAMPLE_INTERVAL).await;
        let frontend = roles.frontend();
        if detector.on_sample(take_sample(&frontend)) {
            tracing::warn!(
                "reads have saturated a serving core for {} s; to use more cores, raise ringkeeper.servingCores from {} \
                 to at most {max} and restart the server; the replica and each serving core then keep their own copy \
                 of the data in memory, so first run ringkeeper check-config with the new value, and make sure that \
                 its ringkeeper.dataMemoryMb is above the metric data_memory_bytes",
                SUSTAINED_MS / 1000,
                frontend.context().count
            );
        }
    }
}

/// Returns the settings that limit the number of frontends.
fn plan_options(config: &Config) -> PlanOptions {
    PlanOptions {
        has_peers: config.membership.is_some(),
        layout: config.local.layout.clone(),
        spin_us: config.local.spin_us,
        ..PlanOptions::default()
    }
}

/// A frontend's totals at one moment.
#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Millis,
    /// The CPU time of the frontend's thread without polling, in ms.
    cpu_ms: i64,
    /// Requests of any kind from this frontend's clients.
    requests: u64,
    /// The last zxid applied. It counts the writes of all clients of the ensemble, and jumps in a new epoch.
    zxid: u64,
    connections: usize,
}

/// Takes a sample. This must run on the frontend's thread.
fn take_sample(frontend: &Frontend) -> Sample {
    let cpu = clock_gettime(ClockId::ThreadCPUTime);
    let (connections, _) = frontend.connections_and_sessions();
    Sample {
        at: clock::monotonic(),
        cpu_ms: cpu.tv_sec * 1000 + cpu.tv_nsec / 1_000_000 - runtime::polling::time().as_millis() as i64,
        requests: frontend.context().requests.get(),
        zxid: frontend.tree().borrow().last_zxid().to_u64(),
        connections,
    }
}

/// Decides when to log the hint.
#[derive(Debug)]
struct SaturationDetector {
    last: Sample,
    /// For how long the thread has been saturated by reads without a break, in ms.
    saturated_ms: i64,
    hinted_at: Option<Millis>,
}

impl SaturationDetector {
    /// Creates a detector. Returns `None` if there is no CPU for another frontend, or if frontends busy-poll, because
    /// CPU time does not distinguish polling from work.
    fn new(frontends: usize, frontends_max: usize, spin_us: Option<u32>, first: Sample) -> Option<SaturationDetector> {
        let polls = spin_us.is_some_and(|spin_us| spin_us > 0);
        if frontends >= frontends_max || polls {
            return None;
        }
        Some(SaturationDetector {
            last: first,
            saturated_ms: 0,
            hinted_at: None,
        })
    }

    /// Takes the next sample, and returns whether to log the hint now.
    fn on_sample(&mut self, sample: Sample) -> bool {
        let previous = std::mem::replace(&mut self.last, sample);
        let elapsed_ms = sample.at.to_i64() - previous.at.to_i64();
        let is_busy = (sample.cpu_ms - previous.cpu_ms) * 100 >= elapsed_ms * BUSY_PERCENT_MIN;
        let requests = sample.requests - previous.requests;
        let writes = sample.zxid.abs_diff(previous.zxid);
        let is_mostly_reads = requests > 0 && requests / REQUESTS_PER_WRITE_MIN >= writes;
        let would_help = is_busy && is_mostly_reads && sample.connections > 1;
        self.saturated_ms = if would_help { self.saturated_ms + elapsed_ms } else { 0 };

        let may_repeat = self
            .hinted_at
            .is_none_or(|at| sample.at >= at.plus(HINT_INTERVAL_MIN_MS));
        let is_due = self.saturated_ms >= SUSTAINED_MS && may_repeat;
        if is_due {
            self.hinted_at = Some(sample.at);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What happens in the five seconds between two samples.
    #[derive(Clone, Copy)]
    struct Load {
        cpu_ms: i64,
        requests: u64,
        writes: u64,
        connections: usize,
    }

    /// A load that just meets every condition for the hint.
    const READS: Load = Load {
        cpu_ms: 4_500,
        requests: 1_000_000,
        writes: 200_000,
        connections: 2,
    };

    fn first_sample() -> Sample {
        Sample {
            at: Millis::new(0),
            cpu_ms: 0,
            requests: 0,
            zxid: 0,
            connections: 0,
        }
    }

    /// Returns the seconds at which the hint is logged.
    fn hints(loads: &[Load]) -> Vec<i64> {
        let mut detector = SaturationDetector::new(1, 2, None, first_sample()).unwrap();
        let mut sample = first_sample();
        let mut seconds = Vec::new();
        for load in loads {
            sample = Sample {
                at: sample.at.plus(5_000),
                cpu_ms: sample.cpu_ms + load.cpu_ms,
                requests: sample.requests + load.requests,
                zxid: sample.zxid + load.writes,
                connections: load.connections,
            };
            if detector.on_sample(sample) {
                seconds.push(sample.at.to_i64() / 1000);
            }
        }
        seconds
    }

    #[test]
    fn sustained_reads_cause_one_hint_per_hour() {
        let over_two_hours = [READS; 1500];
        assert_eq!(hints(&over_two_hours), [15, 15 + 3600, 15 + 2 * 3600]);
    }

    #[test]
    fn bursts_do_not_add_up() {
        let pause = Load { cpu_ms: 100, ..READS };
        assert_eq!(
            hints(&[READS, READS, pause, READS, READS, pause, READS, READS, READS]),
            [45]
        );
    }

    #[test]
    fn there_is_no_hint_if_more_cores_would_not_help() {
        let not_saturated = Load { cpu_ms: 4_499, ..READS };
        let writes = Load {
            writes: 200_001,
            ..READS
        };
        let remote_writes = Load { requests: 10, ..READS };
        let no_requests = Load {
            requests: 0,
            writes: 0,
            ..READS
        };
        let one_connection = Load {
            connections: 1,
            ..READS
        };

        for (name, load) in [
            ("not saturated", not_saturated),
            ("writes", writes),
            ("writes through other members", remote_writes),
            ("no requests", no_requests),
            ("one connection", one_connection),
        ] {
            assert_eq!(hints(&[load; 10]), [] as [i64; 0], "{name}");
        }
    }

    #[test]
    fn nothing_is_watched_without_a_spare_cpu_or_while_polling() {
        let has_detector =
            |frontends, max, spin_us| SaturationDetector::new(frontends, max, spin_us, first_sample()).is_some();
        assert!(has_detector(1, 2, None));
        assert!(has_detector(4, 5, Some(0)), "a spin time of 0 is no polling");
        assert!(!has_detector(1, 1, None), "no spare CPU");
        assert!(!has_detector(5, 5, None), "no spare CPU");
        assert!(!has_detector(1, 5, Some(50)), "polling");
    }
}

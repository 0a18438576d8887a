//! Runs the pacer against models of disks, and compares the latency with that of one write at a time.

use std::collections::VecDeque;

use super::*;

/// The length of a run, and of its start, which is not measured, in µs.
const RUN_US: u64 = 30_000_000;
const WARM_UP_US: u64 = 3_000_000;
/// The model's time step, in µs.
const STEP_US: u64 = 20;

/// A volume allows a burst of this many µs of its operations.
const BURST_US: u64 = 100_000;

/// A model of a disk. Its times are in µs.
#[derive(Clone, Copy)]
struct DiskModel {
    /// The mean time of a write.
    write_us: u64,
    /// By how much a write's time may differ from the mean.
    variation_us: u64,
    /// The shortest mean time between two writes.
    interval_us: u64,
    burst_us: u64,
}

const VOLUME: DiskModel = DiskModel {
    write_us: 2_000,
    variation_us: 0,
    interval_us: 333,
    burst_us: BURST_US,
};

#[derive(Clone, Copy)]
enum Load {
    /// Each of these clients sends its next write shortly after the reply.
    Clients(u64),
    /// This many writes per second arrive at random times.
    Rate(u64),
}

/// A write in flight.
struct Write {
    started: u64,
    ends: u64,
    overlaps: bool,
    arrivals: Vec<u64>,
}

/// A log on a modelled disk.
struct Run {
    disk: DiskModel,
    pacer: Pacer,
    begin: Instant,
    random: u64,
    /// When the disk can admit its next write.
    admits_at: u64,
    pending: Vec<u64>,
    in_flight: VecDeque<Write>,
    /// When the clients send their next writes.
    sends: VecDeque<u64>,
    latencies: Vec<u64>,
    overlapping_writes: usize,
}

impl Run {
    fn complete(disk: DiskModel, load: Load, pacer: Pacer) -> Run {
        let mut run = Run {
            disk,
            pacer,
            begin: Instant::now(),
            random: 1,
            admits_at: 0,
            pending: Vec::new(),
            in_flight: VecDeque::new(),
            sends: VecDeque::new(),
            latencies: Vec::new(),
            overlapping_writes: 0,
        };
        if let Load::Clients(count) = load {
            run.sends.extend((0..count).map(|client| client * 100));
        }

        for now in (0..RUN_US).step_by(STEP_US as usize) {
            run.finish_writes(now);
            run.receive(load, now);
            run.start_write(now);
        }
        run.latencies.sort_unstable();
        run
    }

    fn random_below(&mut self, limit: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) % limit
    }

    fn instant(&self, now: u64) -> Instant {
        self.begin + Duration::from_micros(now)
    }

    fn receive(&mut self, load: Load, now: u64) {
        match load {
            Load::Clients(_) => {
                while self.sends.pop_front_if(|at| *at <= now).is_some() {
                    self.pending.push(now);
                }
            }
            Load::Rate(per_s) => {
                if self.random_below(1_000_000) < per_s * STEP_US {
                    self.pending.push(now);
                }
            }
        }
    }

    fn start_write(&mut self, now: u64) {
        let overlaps = !self.in_flight.is_empty();
        if self.pending.is_empty() || (overlaps && !self.pacer.allows_overlap()) {
            return;
        }
        let instant = self.instant(now);
        let next_start = self.pacer.next_start(self.in_flight.len(), instant);
        if next_start.is_none_or(|at| at > instant) {
            return;
        }

        let disk = self.disk;
        let admitted = self.admits_at.max(now.saturating_sub(disk.burst_us));
        self.admits_at = admitted + disk.interval_us;
        let took = disk.write_us - disk.variation_us + self.random_below(2 * disk.variation_us + 1);
        self.pacer.on_start(instant);
        self.overlapping_writes += usize::from(overlaps);
        self.in_flight.push_back(Write {
            started: now,
            ends: admitted.max(now) + took,
            overlaps,
            arrivals: std::mem::take(&mut self.pending),
        });
    }

    fn finish_writes(&mut self, now: u64) {
        while let Some(write) = self.in_flight.pop_front_if(|write| write.ends <= now) {
            let took = Duration::from_micros(now - write.started);
            let instant = self.instant(now);
            if write.overlaps {
                self.pacer.on_overlapping_write(took, instant);
            } else {
                self.pacer.on_lone_write(AppendTotals::default(), took, instant);
            }

            for (arrival, position) in write.arrivals.into_iter().zip(1..) {
                self.sends.push_back(now + 60 + 40 * position);
                if now > WARM_UP_US {
                    self.latencies.push(now - arrival);
                }
            }
        }
    }

    fn percentile(&self, percent: usize) -> f64 {
        self.latencies[self.latencies.len() * percent / 100] as f64
    }
}

/// Returns the median and the 99th percentile of the adaptive pacer, each over that of one write at a time.
fn ratios(disk: DiskModel, load: Load) -> [f64; 2] {
    let adaptive = Run::complete(disk, load, Pacer::new(None));
    let serial = Run::complete(disk, load, Pacer::Fixed(1));
    [50, 99].map(|percent| adaptive.percentile(percent) / serial.percentile(percent))
}

#[test]
fn on_a_volume_a_write_takes_little_longer_than_a_lone_one() {
    for load in [Load::Clients(4), Load::Rate(700), Load::Rate(2_000)] {
        let run = Run::complete(VOLUME, load, Pacer::new(None));
        let [median, p99] = [50, 99].map(|percent| run.percentile(percent) / VOLUME.write_us as f64);
        assert!(median < 1.1 && p99 < 1.2, "{median} {p99}");
    }
}

#[test]
fn a_volume_whose_latency_varies_is_not_mistaken_for_a_serial_disk() {
    let disk = DiskModel {
        variation_us: 600,
        ..VOLUME
    };
    let [median, p99] = ratios(disk, Load::Rate(2_000));
    assert!(median < 0.8 && p99 < 0.7, "{median} {p99}");
}

#[test]
fn a_disk_that_gains_nothing_is_no_slower_than_with_one_write_at_a_time() {
    let serial = DiskModel {
        interval_us: VOLUME.write_us,
        burst_us: 0,
        ..VOLUME
    };
    let throttled = DiskModel {
        interval_us: 2_000,
        write_us: 2_200,
        ..VOLUME
    };
    for disk in [serial, throttled] {
        // The lowest rate uses up a volume's allowance for bursts only after seconds.
        for load in [Load::Clients(4), Load::Rate(550), Load::Rate(700), Load::Rate(2_000)] {
            let [median, p99] = ratios(disk, load);
            assert!(median < 1.03 && p99 < 1.03, "{median} {p99}");
        }
    }
}

#[test]
fn a_volume_with_few_operations_gets_as_many_writes_as_it_allows() {
    let disk = DiskModel {
        interval_us: 1_000,
        write_us: 2_200,
        ..VOLUME
    };
    let [median, p99] = ratios(disk, Load::Rate(2_000));
    assert!(median < 0.9 && p99 < 1.0, "{median} {p99}");
}

#[test]
fn writes_to_a_fast_disk_never_overlap() {
    let disk = DiskModel {
        write_us: 200,
        variation_us: 100,
        interval_us: 0,
        ..VOLUME
    };
    let run = Run::complete(disk, Load::Rate(8_000), Pacer::new(None));
    assert_eq!(run.overlapping_writes, 0);
}

#[test]
fn one_stall_does_not_lower_the_depth() {
    let stall = Duration::from_secs(1);
    let mut run = Run::complete(VOLUME, Load::Rate(2_000), Pacer::new(None));
    let now = run.instant(RUN_US) + stall;
    for _ in 0..DEPTH_MAX {
        run.pacer.on_overlapping_write(stall, now);
    }
    assert!(run.pacer.next_start(DEPTH_MAX - 1, now).is_some());
    assert!(run.pacer.next_start(DEPTH_MAX, now).is_none());
}

/// Records lone writes that take these times, and returns after each whether writes may overlap.
fn overlap_after_each(times_us: impl Iterator<Item = u64>) -> Vec<bool> {
    let now = Instant::now();
    let mut pacer = Pacer::new(None);
    let mut allowed = Vec::new();
    for took_us in times_us {
        pacer.on_lone_write(AppendTotals::default(), Duration::from_micros(took_us), now);
        allowed.push(pacer.allows_overlap());
    }
    allowed
}

#[test]
fn one_slow_write_does_not_make_a_fast_disk_slow() {
    for slow_write in [0, 1, SLOW_SAMPLES_MIN] {
        let times_us = (0..2 * SLOW_SAMPLES_MIN).map(|write| if write == slow_write { 1_000_000 } else { 500 });
        assert!(!overlap_after_each(times_us).contains(&true), "{slow_write}");
    }
}

/// Regression: the mean decided, so a busy host changed the format of a fast disk's log.
#[test]
fn a_disk_is_fast_if_some_of_its_writes_are() {
    let times_us = (0..1_000).map(|write| if write % 10 == 0 { 150 } else { 1_500 });
    assert!(!overlap_after_each(times_us).contains(&true));
}

#[test]
fn a_slow_disk_stays_slow_until_its_mean_is_fast() {
    let times_us = [vec![2_000; 20], vec![150], vec![2_000; 5], vec![150; 20]].concat();
    let allowed = overlap_after_each(times_us.into_iter());
    assert_eq!(allowed[19..26], [true; 7]);
    assert_eq!(allowed.last(), Some(&false));
}

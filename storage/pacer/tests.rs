//! Runs the pacer against models of volumes, and compares the latency with that of one write at a time, and with the
//! ideal. `--nocapture` prints the figures.

mod model;

use support::volume::Model;

use self::model::{Load, RUN_TIME, Run, Writer, percentiles};
use super::depth::DEPTH_MAX;
use super::resends::WRITES_PER_COPY;
use super::write_time::SAMPLES;
use super::*;

const BUSY: Load = Load::Rate(2_000);

/// The models on which a copy is independent of its original.
const INDEPENDENT: [(&str, Model); 5] = [
    ("steady", Model::CLOUD),
    ("jitter", Model::JITTER),
    ("late writes", Model::LATE),
    ("stalls", Model::STALLS),
    ("all three", Model::UNEVEN),
];

const DEPENDENT: [(&str, Model); 3] = [
    (
        "rare late repeats",
        Model {
            late_share: 0.0002,
            ..Model::LATE_REPEATS
        },
    ),
    ("late repeats", Model::LATE_REPEATS),
    (
        "all three, with late repeats",
        Model {
            repeats_wait: true,
            ..Model::UNEVEN
        },
    ),
];

fn adaptive() -> Pacer {
    Pacer::new(None, CommitPath::OwnDisk)
}

fn lone_batch(started: Instant) -> StoredBatch {
    StoredBatch::lone(AppendTotals::default(), started)
}

/// Returns the median and the 99th percentile of the adaptive pacer, each over that of `other`.
fn ratios((name, model): (&str, Model), load: Load, members: usize, other: Writer) -> [f64; 2] {
    let adaptive = percentiles(model, load, members, Writer::Adaptive);
    let other = percentiles(model, load, members, other);
    println!("{name}, {load:?}, {members} members: p50 and p99 are {adaptive:.2?} ms, against {other:.2?}");
    [adaptive[0] / other[0], adaptive[1] / other[1]]
}

#[test]
fn on_a_steady_volume_a_write_takes_little_longer_than_a_lone_one() {
    for load in [Load::Clients(4), Load::Rate(700), BUSY] {
        let [median, p99] = percentiles(Model::CLOUD, load, 1, Writer::Adaptive);
        assert!(median < 2.2 && p99 < 2.4, "{median} {p99}");
    }
}

/// Regression: with one late write in 500, overlap made the p99 of three members eight times as long.
#[test]
#[ignore = "takes long"]
fn overlap_does_not_lengthen_the_tail_on_any_volume() {
    let mut worst = 0.0;
    for volume in INDEPENDENT.into_iter().chain(DEPENDENT) {
        for members in [1, 3] {
            for load in [Load::Rate(700), BUSY] {
                let [_, p99] = ratios(volume, load, members, Writer::Serial);
                worst = p99.max(worst);
            }
        }
    }
    assert!(worst <= 1.15, "{worst}");
}

/// Regression: the pacer missed the stalls that its own depth causes. The p99 was up to 18 times that without overlap.
#[test]
fn overlap_stops_where_it_makes_the_whole_volume_stall() {
    let cases = [
        (("slices", Model::SLICES), BUSY, 1),
        (("slices", Model::SLICES), Load::Rate(550), 1),
        (("wide slices", Model::with_slices_of(150)), BUSY, 1),
        (("ordered", Model::ORDERED), BUSY, 1),
        (("ordered", Model::ORDERED), BUSY, 3),
    ];
    for (volume, load, members) in cases {
        let [median, p99] = ratios(volume, load, members, Writer::Serial);
        assert!(median <= 1.1 && p99 <= 1.5, "{}: {median} {p99}", volume.0);
    }
}

/// Regression: the pacer took jitter for a serial disk.
#[test]
#[ignore = "takes long"]
fn three_members_stay_near_the_ideal_if_late_writes_are_independent() {
    for volume in INDEPENDENT {
        let [median, p99] = ratios(volume, BUSY, 3, Writer::Ideal);
        // With jitter the median is 1.30 times the ideal's, because a batch also waits for the slower ones before it.
        assert!(median < 1.305 && p99 <= 1.5, "{}: {median} {p99}", volume.0);
    }
}

#[test]
fn neither_stalls_nor_jitter_nor_independent_late_writes_lower_the_depth() {
    for (name, model) in INDEPENDENT {
        let run = Run::complete(model, BUSY, 0, adaptive());
        let per_second = run.writes / RUN_TIME.as_secs();
        assert!(per_second > 1_550, "{name}: {per_second}");
    }
}

#[test]
fn a_disk_that_gains_nothing_is_no_slower_than_with_one_write_at_a_time() {
    let serial = Model {
        is_serial: true,
        ..Model::CLOUD
    };
    let throttled = Model {
        writes_per_second: 500,
        delay: Duration::from_micros(2_200),
        ..Model::CLOUD
    };
    for volume in [("serial", serial), ("throttled", throttled)] {
        // The lowest rate uses up a volume's allowance for bursts only after seconds.
        for load in [Load::Clients(4), Load::Rate(550), Load::Rate(700), BUSY] {
            let [median, p99] = ratios(volume, load, 1, Writer::Serial);
            assert!(median < 1.03 && p99 < 1.03, "{median} {p99}");
        }
    }
}

#[test]
fn a_volume_with_few_operations_gets_as_many_writes_as_it_allows() {
    let model = Model {
        writes_per_second: 1_000,
        delay: Duration::from_micros(2_200),
        ..Model::CLOUD
    };
    let [median, p99] = ratios(("1,000 per second", model), BUSY, 1, Writer::Serial);
    assert!(median < 0.9 && p99 < 1.0, "{median} {p99}");
}

#[test]
fn writes_to_a_fast_disk_neither_overlap_nor_get_copies() {
    let model = Model {
        delay: Duration::from_micros(200),
        writes_per_second: 100_000,
        ..Model::UNEVEN
    };
    let run = Run::complete(model, BUSY, 0, adaptive());
    assert_eq!([run.overlapping_writes, run.copies], [0, 0]);
}

#[test]
fn one_stall_does_not_lower_the_depth() {
    let mut run = Run::complete(Model::CLOUD, BUSY, 0, adaptive());
    let batch = StoredBatch {
        overlaps: true,
        ..lone_batch(run.now)
    };
    let now = run.now + Duration::from_secs(1);
    for _ in 0..DEPTH_MAX {
        run.pacer.on_stored(batch, now);
    }
    assert!(run.pacer.next_start(DEPTH_MAX - 1, now).is_some());
    assert!(run.pacer.next_start(DEPTH_MAX, now).is_none());
}

#[test]
fn copies_are_a_small_share_of_the_writes_however_many_are_late() {
    let model = Model {
        late_share: 0.1,
        ..Model::LATE
    };
    let run = Run::complete(model, BUSY, 0, Pacer::new(Some(DEPTH_MAX), CommitPath::OwnDisk));
    let writes_per_copy = (run.writes as f64 / run.copies as f64).round() as u32;
    assert_eq!(writes_per_copy, WRITES_PER_COPY);
}

#[test]
fn copies_stop_while_they_do_not_win_and_resume_when_they_do() {
    let mut run = Run::complete(
        Model::LATE_REPEATS,
        BUSY,
        0,
        Pacer::new(Some(DEPTH_MAX), CommitPath::OwnDisk),
    );
    assert!(run.copies <= 20, "{}", run.copies);
    run.continue_on(Model::LATE);
    assert!(run.copies > 300, "{}", run.copies);
}

#[test]
fn the_depth_recovers_when_the_volume_does() {
    for model in [Model::LATE_REPEATS, Model::SLICES] {
        let mut run = Run::complete(model, BUSY, 0, adaptive());
        assert!(!run.pacer.allows_overlap());
        run.continue_on(Model::LATE);
        assert!(run.pacer.next_start(DEPTH_MAX - 1, run.now).is_some());
    }
}

/// Records lone writes that take these times, and returns after each whether writes may overlap.
fn overlap_after_each(times_us: impl Iterator<Item = u64>) -> Vec<bool> {
    let now = Instant::now();
    let mut pacer = adaptive();
    let mut allowed = Vec::new();
    for took_us in times_us {
        pacer.on_stored(lone_batch(now), now + Duration::from_micros(took_us));
        allowed.push(pacer.allows_overlap());
    }
    allowed
}

#[test]
fn one_slow_write_does_not_make_a_fast_disk_slow() {
    for slow_write in [0, 1, SAMPLES] {
        let times_us = (0..2 * SAMPLES).map(|write| if write == slow_write { 1_000_000 } else { 500 });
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
    let times_us = [vec![2_000; 20], vec![150], vec![2_000; 5], vec![150; 30]].concat();
    let allowed = overlap_after_each(times_us.into_iter());
    assert_eq!(allowed[19..26], [true; 7]);
    assert_eq!(allowed.last(), Some(&false));
}

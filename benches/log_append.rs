//! The latency of an acknowledged append with each log strategy.
//!
//! One iteration appends 1 or 64 records of 128 to 512 bytes and syncs them, using the server's log and executor. The
//! strategies alternate in short rounds within one run, so that a change in the machine's performance affects all of
//! them. Each round reports its median. The table shows the minimum, median and maximum of those medians, and the 99th
//! percentile of all samples.
//!
//! There are three situations, because they rank the strategies differently:
//! - back to back;
//! - paced, where everything goes to sleep between two writes;
//! - crowded, with one busy thread per CPU, as on a machine shared with clients.
//!
//! Run `cargo bench -p ringkeeper-benches --bench log_append [-- <directory>]`. Under `cargo test` it runs only a few
//! iterations.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use criterion::Criterion;
use procfs::{CpuInfo, Current as _};
use runtime::sleep;
use storage::{Log, LogOptions, OsDisk, Strategy, Wait};

/// The number of rounds, and of iterations per round.
#[derive(Clone, Copy)]
struct Size {
    rounds: usize,
    iterations: usize,
}

/// A log strategy and wait mode, with its name in `ringkeeper.log.strategy`.
type NamedStrategy = (&'static str, Strategy, Wait);
const STRATEGIES: [NamedStrategy; 5] = [
    ("buffered", Strategy::Buffered, Wait::Async),
    ("blocking", Strategy::Buffered, Wait::Blocking),
    ("direct", Strategy::Direct, Wait::Async),
    ("direct-dsync", Strategy::DirectDsync, Wait::Async),
    ("mapped", Strategy::Mapped, Wait::Async),
];

const SMALL: Size = Size {
    rounds: 1,
    iterations: 3,
};
const FULL: Size = Size {
    rounds: 9,
    iterations: 150,
};

/// Returns a segment length large enough that a round rarely needs a second segment, and small enough that creating one
/// does not dominate the run.
fn segment_len(batch: usize) -> u64 {
    if batch == 1 { 1 << 20 } else { 8 << 20 }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Situation {
    BackToBack,
    Paced,
    Crowded,
}

fn main() {
    if benches::list_tests(["strategies"]) {
        return;
    }
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let is_full = arguments.iter().any(|argument| argument == "--bench");
    let size = if is_full { FULL } else { SMALL };
    // In a test run, the argument is the test's name.
    let directory = arguments.iter().find(|argument| is_full && !argument.starts_with('-'));
    let base = directory.map_or_else(std::env::temp_dir, PathBuf::from);
    let dir = tempfile::tempdir_in(base).expect("a directory to write in");
    print_host(dir.path());

    // Large batches need large segments, and the busy threads occupy the CPUs. Both would make a test run slow.
    let mut situations = vec![Situation::BackToBack, Situation::Paced];
    let mut batches = vec![1];
    if is_full {
        situations.push(Situation::Crowded);
        batches.push(64);
    }
    for situation in situations {
        for batch in &batches {
            compare(dir.path(), situation, *batch, size);
        }
    }
    if is_full {
        track(dir.path());
    }
}

/// Measures all strategies in turn and prints their table.
fn compare(dir: &Path, situation: Situation, batch: usize, size: Size) {
    let busy_threads = BusyThreads::start(situation);
    let mut rounds: Vec<Vec<Vec<u64>>> = vec![Vec::new(); STRATEGIES.len()];
    for _ in 0..size.rounds {
        for (strategy_rounds, strategy) in rounds.iter_mut().zip(STRATEGIES) {
            strategy_rounds.push(round(dir, strategy, situation, batch, size));
        }
    }
    busy_threads.join();

    println!(
        "\n{situation:?}, {batch} records per batch, {} rounds of {}, us:",
        size.rounds, size.iterations
    );
    println!(
        "{:>14} {:>9} {:>9} {:>9} {:>9}",
        "strategy", "min", "median", "max", "p99"
    );
    for (strategy_rounds, (name, ..)) in rounds.iter().zip(STRATEGIES) {
        print_row(name, strategy_rounds);
    }
}

/// Prints the results of one strategy. Each round has the time of each iteration, in nanoseconds.
fn print_row(name: &str, rounds: &[Vec<u64>]) {
    let mut medians: Vec<u64> = rounds.iter().map(|round| quantile(round, 50)).collect();
    medians.sort_unstable();

    let micros = |nanos: u64| nanos as f64 / 1000.0;
    let min = micros(medians[0]);
    let median = micros(quantile(&medians, 50));
    let max = micros(medians[medians.len() - 1]);
    let p99 = micros(quantile(&rounds.concat(), 99));
    println!("{name:>14} {min:9.1} {median:9.1} {max:9.1} {p99:9.1}");
}

/// Runs one round on a new log. Returns the time of each iteration after the warm-up, in nanoseconds.
fn round(
    dir: &Path,
    (name, strategy, wait): NamedStrategy,
    situation: Situation,
    batch: usize,
    size: Size,
) -> Vec<u64> {
    let dir = dir.join(name);
    let (times, dir) = on_executor(move || async move {
        let log = open(&dir, strategy, segment_len(batch)).await;
        let mut times = Vec::with_capacity(size.iterations);
        let warm_up = size.iterations / 5;
        for number in 0..warm_up + size.iterations {
            if situation == Situation::Paced {
                sleep(pause(number)).await;
            }
            log.prepare_next().await.expect("room for the next segment");
            let begin = Instant::now();
            append(&log, batch);
            log.sync_by(wait).await.expect("a sync");
            times.push(begin.elapsed().as_nanos() as u64);
        }
        (times.split_off(warm_up), dir)
    });
    std::fs::remove_dir_all(dir).expect("the round's log to be removed");
    times
}

/// Returns the pause before a paced iteration. It cycles through five lengths between 0.7 and 3.2 ms.
fn pause(iteration: usize) -> Duration {
    Duration::from_micros(700 + 613 * (iteration as u64 % 5))
}

async fn open(dir: &Path, strategy: Strategy, segment_len: u64) -> Log<OsDisk> {
    let mut options = LogOptions::new(dir, 1);
    options.record_len_max = 64 * 1024;
    options.strategy = strategy;
    let options = options.with_segment_len(segment_len);
    // The log is new, so the callbacks have no records to replay.
    let opened = Log::open(OsDisk::new(), options, 0, |_, _| Ok(()), |_, _| ()).await;
    opened.expect("a log to append to").0
}

/// Appends `batch` records, whose lengths are scattered between 128 and 512 bytes.
fn append(log: &Log<OsDisk>, batch: usize) {
    let payload = [0x5A; 512];
    for _ in 0..batch {
        let seq = log.last_seq() + 1;
        // There are 385 lengths from 128 to 512. 89 has no common factor with 385, so the records cycle through all.
        let len = 128 + (seq as usize * 89) % 385;
        log.append(seq, &payload[..len]).expect("room in the log");
    }
}

/// Records the default strategy in Criterion's history, for comparison between commits.
fn track(dir: &Path) {
    let mut criterion = Criterion::default().sample_size(20).without_plots();
    for batch in [1usize, 64] {
        criterion.bench_function(&format!("log_append/{batch}"), |bencher| {
            bencher.iter_custom(|iterations| time_appends(&dir.join("tracked"), batch, iterations));
        });
    }
}

/// Returns the total time of `iterations` appends with their syncs, on a new log in `dir`.
fn time_appends(dir: &Path, batch: usize, iterations: u64) -> Duration {
    let elapsed = on_executor(|| async {
        let log = open(dir, Strategy::default(), segment_len(64)).await;
        let mut elapsed = Duration::ZERO;
        for _ in 0..iterations {
            log.prepare_next().await.expect("room for the next segment");
            log.purge_before(log.durable_seq()).await.expect("a purge");
            let begin = Instant::now();
            append(&log, batch);
            log.sync().await.expect("a sync");
            elapsed += begin.elapsed();
        }
        elapsed
    });
    std::fs::remove_dir_all(dir).expect("the log to be removed");
    elapsed
}

fn on_executor<R: Future>(run: impl FnOnce() -> R) -> R::Output {
    runtime::Executor::new(None).expect("an executor").run(run())
}

/// Busy threads that occupy every CPU.
struct BusyThreads {
    stop: Arc<AtomicBool>,
    threads: Vec<thread::JoinHandle<()>>,
}

impl BusyThreads {
    fn start(situation: Situation) -> BusyThreads {
        let stop = Arc::new(AtomicBool::new(false));
        let cpus = thread::available_parallelism().map_or(1, |cpus| cpus.get());
        let count = if situation == Situation::Crowded { cpus } else { 0 };
        let busy = |_| {
            let stop = Arc::clone(&stop);
            thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            })
        };
        let threads = (0..count).map(busy).collect();
        BusyThreads { stop, threads }
    }

    fn join(self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().expect("a busy thread ends");
        }
    }
}

fn quantile(values: &[u64], percent: usize) -> u64 {
    let mut sorted = values.to_vec();
    sorted.sort_unstable();
    sorted[(sorted.len() - 1) * percent / 100]
}

fn print_host(dir: &Path) {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default().trim().to_owned();
    let info = CpuInfo::current().expect("/proc is mounted");
    let cpus = thread::available_parallelism().map_or(0, |cpus| cpus.get());
    println!("host    {cpus} CPUs, {}", info.model_name(0).unwrap_or("unknown"));
    println!("kernel  {}", read("/proc/sys/kernel/osrelease"));
    println!("load    {}", read("/proc/loadavg"));
    println!("target  {}", dir.display());
}

//! Measures the host latencies that every write depends on: fsync, a network round trip, and thread wake-up.
//!
//! The probes use plain system calls on their own threads, without a runtime. The results are therefore a lower bound
//! for any server on this host.

use std::fs::File;
use std::io::{self, Read, Write};
use std::iter;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Barrier, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// The number of syncs measured.
const SYNCS: usize = 300;
/// The bytes written before each sync: the size of a small transaction.
pub const SYNC_BYTES: usize = 512;
/// The number of round trips measured.
const ROUND_TRIPS: usize = 2_000;
/// A probe with pauses takes at least `PACED_MIN` samples, and more if they fit in `PACED_TIME`.
const PACED_MIN: usize = 50;
const PACED_TIME: Duration = Duration::from_secs(1);
/// The longest pause between samples. A longer one does not change the results.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// The bytes sent in each direction: the size of a small request.
const MESSAGE_BYTES: usize = 100;
/// How many times each socket is written to. The data stays in the socket buffers.
const FAN_OUTS: usize = 10;
/// The number of sleeps and thread wake-ups measured.
const WAKE_UPS: usize = 500;
/// The length of each sleep. Long enough for the other thread to go back to sleep.
const SLEEP: Duration = Duration::from_micros(500);
/// The number of clock reads that are averaged.
const CLOCK_READINGS: u32 = 100_000;

/// How long the machine is kept busy to detect stalls.
const BUSY: Duration = Duration::from_secs(1);
/// A gap this long between two clock reads is a stall by the hypervisor, not an interrupt.
const STALL_MIN: Duration = Duration::from_millis(5);

/// The percentiles of a series of measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Percentiles {
    /// The median.
    pub p50: Duration,
    /// The 99th percentile.
    pub p99: Duration,
}

impl Percentiles {
    /// Computes the percentiles of `times`.
    ///
    /// # Panics
    /// If `times` is empty.
    pub fn of(mut times: Vec<Duration>) -> Percentiles {
        times.sort_unstable();
        let last = times.len().checked_sub(1).expect("something was timed");
        Percentiles {
            p50: times[last / 2],
            p99: times[last * 99 / 100],
        }
    }
}

/// Returns the number of samples to take with a pause of `pause` before each, at most `count`.
fn sample_count(count: usize, pause: Duration) -> usize {
    if pause.is_zero() {
        return count;
    }
    let samples_in_time = (PACED_TIME.as_nanos() / pause.as_nanos()) as usize;
    let wanted = samples_in_time.max(PACED_MIN);
    wanted.min(count)
}

/// Measures a small overwrite followed by a sync, as the log does it.
///
/// `files` files in `directory` are synced at the same time, to model several members on one disk. `pause` is the
/// interval between syncs, which matters because an idle disk or CPU responds more slowly.
///
/// # Errors
/// A file cannot be created, written or synced.
pub fn sync(directory: &Path, files: usize, pause: Duration) -> io::Result<Percentiles> {
    let barrier = Barrier::new(files);
    let pause = pause.min(PAUSE_MAX);
    thread::scope(|scope| {
        // The threads begin only when all exist. If one were refused, the others would wait at the barrier forever.
        let barrier = &barrier;
        let mut starters = Vec::new();
        let mut others = Vec::new();
        for _ in 1..files {
            let (starter, started) = mpsc::channel();
            starters.push(starter);
            others.push(scope.spawn(move || {
                started.recv().map_err(io::Error::other)?;
                sync_one(directory, barrier, pause)
            }));
        }
        for starter in starters {
            starter.send(()).expect("its thread waits for this");
        }

        let own_result = sync_one(directory, barrier, pause);
        for other in others {
            other.join().expect("it does not panic")?;
        }
        own_result
    })
}

/// Measures the syncs of one file, each at the same time as those of the other threads at `barrier`.
fn sync_one(directory: &Path, barrier: &Barrier, pause: Duration) -> io::Result<Percentiles> {
    let syncs = sample_count(SYNCS, pause);
    let mut file = preallocate(directory, syncs);
    let mut times = Vec::new();
    for block in 0..syncs {
        let last_took = times.last().copied().unwrap_or_default();
        sleep(pause.saturating_sub(last_took));
        // A thread that has failed must still reach the barrier, or the others would wait forever.
        barrier.wait();

        let started_at = Instant::now();
        file = file.and_then(|file| {
            file.write_all_at(&[2; SYNC_BYTES], offset_of(block))?;
            file.sync_data()?;
            Ok(file)
        });
        times.push(started_at.elapsed());
    }
    file.map(|_| Percentiles::of(times))
}

/// Creates a temporary file whose blocks are written and durable, so that overwriting them allocates nothing.
fn preallocate(directory: &Path, blocks: usize) -> io::Result<File> {
    let file = tempfile::tempfile_in(directory)?;
    for block in 0..blocks {
        file.write_all_at(&[1; SYNC_BYTES], offset_of(block))?;
    }
    file.sync_all()?;
    Ok(file)
}

fn offset_of(block: usize) -> u64 {
    (block * SYNC_BYTES) as u64
}

/// Sleeps unless `time` is zero, for which `thread::sleep` would still make a system call.
fn sleep(time: Duration) {
    if !time.is_zero() {
        thread::sleep(time);
    }
}

/// Measures a small round trip over loopback, between two threads that block while they wait. `pause` is the pause
/// between round trips.
///
/// # Errors
/// A socket operation fails.
pub fn round_trip(pause: Duration) -> io::Result<Percentiles> {
    let pause = pause.min(PAUSE_MAX);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut client = TcpStream::connect(listener.local_addr()?)?;
    let (mut server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    // The thread ends when `client` is closed.
    let echo = thread::spawn(move || {
        let mut message = [0; MESSAGE_BYTES];
        while server.read_exact(&mut message).is_ok() {
            if server.write_all(&message).is_err() {
                break;
            }
        }
    });
    let times = time_round_trips(&mut client, pause);

    drop(client);
    echo.join().expect("it does not panic");
    times.map(Percentiles::of)
}

/// Sends messages on `stream`, and returns how long each took to come back.
fn time_round_trips(stream: &mut TcpStream, pause: Duration) -> io::Result<Vec<Duration>> {
    let mut message = [0; MESSAGE_BYTES];
    let mut times = Vec::new();
    for _ in 0..sample_count(ROUND_TRIPS, pause) {
        sleep(pause);
        let started_at = Instant::now();
        stream.write_all(&message)?;
        stream.read_exact(&mut message)?;
        times.push(started_at.elapsed());
    }
    Ok(times)
}

/// Measures sending a small message to each of `sockets` connections in turn, which is a lower bound for notifying that
/// many clients.
///
/// Over loopback, the time includes the kernel's receive path. Each connection needs two file descriptors.
///
/// # Errors
/// A socket operation fails.
pub fn fan_out(sockets: usize) -> io::Result<Percentiles> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let connect = |_| {
        let client = TcpStream::connect(listener.local_addr()?)?;
        let (server, _) = listener.accept()?;
        server.set_nodelay(true)?;
        Ok((server, client))
    };
    let mut connections = (0..sockets).map(connect).collect::<io::Result<Vec<_>>>()?;

    let mut times = Vec::with_capacity(FAN_OUTS);
    for _ in 0..FAN_OUTS {
        let started_at = Instant::now();
        for (server, _) in &mut connections {
            server.write_all(&[0; MESSAGE_BYTES])?;
        }
        times.push(started_at.elapsed());
    }
    Ok(Percentiles::of(times))
}

/// The scheduling latencies of threads that become runnable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WakeUps {
    /// How much longer than requested a sleep takes. Linux may deliberately add up to 50 µs of timer slack.
    pub sleep_late: Percentiles,
    /// The time from sending a message until the sleeping receiver runs.
    pub thread: Percentiles,
}

/// Measures wake-up latencies by repeatedly sleeping and then waking another thread.
pub fn wake_ups() -> WakeUps {
    let (sender, receiver) = mpsc::channel::<Instant>();
    let other = thread::spawn(move || receiver.iter().map(|sent| sent.elapsed()).collect());

    let mut late = Vec::with_capacity(WAKE_UPS);
    for _ in 0..WAKE_UPS {
        let started_at = Instant::now();
        thread::sleep(SLEEP);
        late.push(started_at.elapsed().saturating_sub(SLEEP));
        sender
            .send(Instant::now())
            .expect("the receiver runs until the sender is dropped");
    }

    drop(sender);
    let woken = other.join().expect("it does not panic");
    WakeUps {
        sleep_late: Percentiles::of(late),
        thread: Percentiles::of(woken),
    }
}

/// Measures how long the whole machine is paused during one second in which all CPUs and the disk of `directory` are
/// busy.
///
/// A hypervisor may give a virtual machine a CPU budget per period, including the time for its disk I/O, and pause it
/// when that is used up. The machine's threads see this only as a jump of the clock.
///
/// # Errors
/// A file cannot be created, written or synced.
pub fn stall_time(directory: &Path) -> io::Result<Duration> {
    let file = tempfile::tempfile_in(directory)?;
    let started_at = Instant::now();
    let is_over = || started_at.elapsed() >= BUSY;
    // Leave one CPU for the disk writer. With more threads than CPUs, they would stall each other.
    let other_cpus = thread::available_parallelism()?.get() - 1;
    let watcher_count = other_cpus.max(1);
    thread::scope(|scope| {
        let watch = || sum_of_stalls(iter::from_fn(|| (!is_over()).then(Instant::now)));
        let watchers: Vec<_> = (0..watcher_count).map(|_| scope.spawn(watch)).collect();
        while !is_over() {
            file.write_all_at(&[1; SYNC_BYTES], 0)?;
            file.sync_data()?;
        }
        // A pause of the whole machine is seen by every thread, whereas a single thread may just have been preempted by
        // another process. The smallest total is therefore the best estimate.
        let stall_times = watchers
            .into_iter()
            .map(|watcher| watcher.join().expect("it does not panic"));
        Ok(stall_times.min().unwrap_or_default())
    })
}

/// Returns the sum of the long gaps between clock readings.
fn sum_of_stalls(readings: impl Iterator<Item = Instant>) -> Duration {
    let mut total = Duration::ZERO;
    let mut previous = None;
    for now in readings {
        let gap = now.duration_since(previous.unwrap_or(now));
        if gap >= STALL_MIN {
            total += gap;
        }
        previous = Some(now);
    }
    total
}

/// Measures the average time to read the clock.
pub fn clock() -> Duration {
    let started_at = Instant::now();
    let mut last = started_at;
    for _ in 0..CLOCK_READINGS {
        last = Instant::now();
    }
    last.duration_since(started_at) / CLOCK_READINGS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_of_what_was_timed() {
        let times = (1..=100).rev().map(Duration::from_millis).collect();
        let percentiles = Percentiles::of(times);
        assert_eq!(percentiles.p50, Duration::from_millis(50));
        assert_eq!(percentiles.p99, Duration::from_millis(99));
    }

    #[test]
    fn only_long_gaps_are_stalls() {
        let started_at = Instant::now();
        // Only the gaps from 5 to 25 ms and from 26 to 31 ms reach `STALL_MIN`.
        let readings = [0, 1, 5, 25, 26, 31, 31].map(|ms| started_at + Duration::from_millis(ms));
        assert_eq!(sum_of_stalls(readings.into_iter()), Duration::from_millis(20 + 5));
    }

    #[test]
    fn a_directory_that_is_not_there_is_an_error() {
        assert!(sync(Path::new("/nowhere/at/all"), 2, Duration::ZERO).is_err());
        assert!(stall_time(Path::new("/nowhere/at/all")).is_err());
    }

    #[test]
    fn longer_pauses_mean_fewer_samples() {
        assert_eq!(sample_count(SYNCS, Duration::ZERO), SYNCS);
        assert_eq!(sample_count(SYNCS, Duration::from_millis(1)), SYNCS);
        assert_eq!(sample_count(SYNCS, Duration::from_millis(10)), 100);
        assert_eq!(sample_count(SYNCS, Duration::from_secs(10)), PACED_MIN);
    }

    #[test]
    fn every_probe_returns_measurements() {
        let pause = Duration::from_micros(100);
        let sync = sync(&std::env::temp_dir(), 2, pause).unwrap();
        let round_trip = round_trip(pause).unwrap();
        let WakeUps { sleep_late, thread } = wake_ups();

        for times in [sync, round_trip, fan_out(10).unwrap(), sleep_late, thread] {
            assert!(Duration::ZERO < times.p99, "{times:?}");
            assert!(times.p50 <= times.p99, "{times:?}");
        }
        assert!(clock() > Duration::ZERO);
    }
}

//! Logs on modelled volumes, in simulated time. Each follows its pacer as `overlap` does, and costs no CPU time.

use std::collections::VecDeque;

use support::random::Random;
use support::volume::{Model, Schedule};

use super::*;

/// The length of a run, and of its start, which is not measured.
pub(crate) const RUN_TIME: Duration = Duration::from_secs(120);
const WARM_UP: Duration = Duration::from_secs(3);

const BLOCK: usize = 4096;
/// The most batches that wait for the oldest, and the most stragglers, as in the log's window.
const BATCHES_MAX: usize = 64;
const STRAGGLERS_MAX: usize = 3;

/// How requests arrive.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Load {
    /// Each of these clients sends its next write shortly after the reply. It suits only a single server.
    Clients(u64),
    /// This many writes per second arrive at random times.
    Rate(u32),
}

/// How the requests reach the volumes.
#[derive(Clone, Copy)]
pub(crate) enum Writer {
    /// Through a log with an adaptive pacer.
    Adaptive,
    /// Through a log with one write at a time.
    Serial,
    /// Each request at once, in a write of its own.
    Ideal,
}

/// One server's log.
pub(crate) struct Run {
    pub pacer: Pacer,
    pub writes: u64,
    pub overlapping_writes: u64,
    pub copies: u64,
    pub now: Instant,
    begin: Instant,
    load: Load,
    volume: Schedule,
    /// The arrival times of the requests that are not in a batch yet, including future ones.
    requests: VecDeque<Instant>,
    batches: VecDeque<Batch>,
    /// When each straggler ends.
    stragglers: Vec<Instant>,
    /// The latency of each request that has arrived after the warm-up, in their order.
    latencies: Vec<Duration>,
}

struct Batch {
    offset: u64,
    started: Instant,
    overlaps: bool,
    /// When its first write ends, or `None` if it has.
    ends: Option<Instant>,
    by: WrittenBy,
    requests: Vec<Instant>,
}

/// Returns the median and the 99th percentile of the commit latency, in ms. Three members commit with the second.
pub(crate) fn percentiles(model: Model, load: Load, members: usize, writer: Writer) -> [f64; 2] {
    let path = if members == 1 {
        CommitPath::OwnDisk
    } else {
        CommitPath::Quorum
    };
    let latencies_of = |seed| match writer {
        Writer::Adaptive => Run::complete(model, load, seed, Pacer::new(None, path)).latencies,
        Writer::Serial => Run::complete(model, load, seed, Pacer::new(Some(1), path)).latencies,
        Writer::Ideal => Run::new(model, load, seed, Pacer::new(None, path)).write_each_request(),
    };
    let logs: Vec<Vec<Duration>> = (0..members as u64).map(latencies_of).collect();

    let mut commits = Vec::new();
    for request in 0..logs[0].len() {
        let mut latencies: Vec<Duration> = logs.iter().map(|log| log[request]).collect();
        latencies.sort_unstable();
        commits.push(latencies[members / 2]);
    }
    commits.sort_unstable();
    [50, 99].map(|percent| commits[commits.len() * percent / 100].as_secs_f64() * 1e3)
}

impl Run {
    /// Runs a log until all requests are durable. Only the volume depends on the `seed`.
    pub(crate) fn complete(model: Model, load: Load, seed: u64, pacer: Pacer) -> Run {
        let mut run = Run::new(model, load, seed, pacer);
        run.finish();
        run
    }

    /// Continues a complete run for another [`RUN_TIME`], on a volume that has changed.
    pub(crate) fn continue_on(&mut self, model: Model) {
        self.begin = self.now;
        self.volume = Schedule::new(model, 0, self.now);
        self.requests = requests(self.load, self.now);
        self.finish();
    }

    fn new(model: Model, load: Load, seed: u64, pacer: Pacer) -> Run {
        let now = Instant::now();
        Run {
            pacer,
            writes: 0,
            overlapping_writes: 0,
            copies: 0,
            now,
            begin: now,
            load,
            volume: Schedule::new(model, seed, now),
            requests: requests(load, now),
            batches: VecDeque::new(),
            stragglers: Vec::new(),
            latencies: Vec::new(),
        }
    }

    fn write_each_request(mut self) -> Vec<Duration> {
        for (arrival, offset) in std::mem::take(&mut self.requests).into_iter().zip(0..) {
            self.now = self.volume.add(offset, BLOCK, arrival);
            self.reply(arrival);
        }
        self.latencies
    }

    fn finish(&mut self) {
        while let Some(next) = self.next_event() {
            self.now = self.now.max(next);
            self.stragglers.retain(|end| *end > self.now);
            self.end_writes();
            if self.next_resend().is_some_and(|at| at <= self.now) {
                self.resend();
            }
            if self.next_start().is_some_and(|at| at <= self.now) {
                self.start_write();
            }
        }
    }

    fn next_event(&self) -> Option<Instant> {
        let ends = self.batches.iter().filter_map(|batch| batch.ends);
        let ends = ends.chain(self.stragglers.iter().copied());
        let next_resend = self.next_resend().filter(|_| self.in_flight() == 1);
        ends.chain(next_resend).chain(self.next_start()).min()
    }

    fn in_flight(&self) -> usize {
        self.batches.iter().filter(|batch| batch.ends.is_some()).count()
    }

    fn next_start(&self) -> Option<Instant> {
        let is_idle = self.batches.is_empty() && self.stragglers.is_empty();
        let may_overlap = self.pacer.allows_overlap() && self.batches.len() < BATCHES_MAX;
        let arrival = *self.requests.front().filter(|_| is_idle || may_overlap)?;
        Some(arrival.max(self.pacer.next_start(self.in_flight(), self.now)?))
    }

    fn next_resend(&self) -> Option<Instant> {
        let oldest = self.batches.front().filter(|batch| batch.by == WrittenBy::OnlyWrite)?;
        let may_resend = self.pacer.allows_overlap() && self.stragglers.len() < STRAGGLERS_MAX;
        self.pacer.next_resend(oldest.started).filter(|_| may_resend)
    }

    fn start_write(&mut self) {
        let overlaps = self.in_flight() > 0;
        self.writes += 1;
        self.overlapping_writes += u64::from(overlaps);
        self.pacer.on_start(self.now);
        let arrived = self.requests.partition_point(|arrival| *arrival <= self.now);
        self.batches.push_back(Batch {
            offset: self.writes,
            started: self.now,
            overlaps,
            ends: Some(self.volume.add(self.writes, BLOCK, self.now)),
            by: WrittenBy::OnlyWrite,
            requests: self.requests.drain(..arrived).collect(),
        });
    }

    fn resend(&mut self) {
        self.copies += 1;
        self.pacer.on_resend(self.now);
        let batch = &mut self.batches[0];
        let original = batch.ends.expect("the oldest batch is in flight");
        let copy = self.volume.add(batch.offset, BLOCK, self.now);
        batch.by = if copy < original {
            WrittenBy::Copy
        } else {
            WrittenBy::Original
        };
        batch.ends = Some(copy.min(original));
        self.stragglers.push(copy.max(original));
    }

    fn end_writes(&mut self) {
        let now = self.now;
        while let Some(position) = self
            .batches
            .iter()
            .position(|batch| batch.ends.is_some_and(|end| end <= now))
        {
            let batch = &self.batches[position];
            let stored = StoredBatch {
                size: AppendTotals::default(),
                started: batch.started,
                overlaps: batch.overlaps,
                by: batch.by,
                oldest_started: self.batches[0].started,
            };
            self.pacer.on_stored(stored, now);
            self.batches[position].ends = None;
            while let Some(durable) = self.batches.pop_front_if(|batch| batch.ends.is_none()) {
                for arrival in durable.requests {
                    self.reply(arrival);
                }
            }
        }
    }

    fn reply(&mut self, arrival: Instant) {
        if arrival > self.begin + WARM_UP {
            self.latencies.push(self.now - arrival);
        }
        if matches!(self.load, Load::Clients(_)) && self.now < self.begin + RUN_TIME {
            let earliest = self.now + Duration::from_micros(60);
            let previous = self
                .requests
                .back()
                .map_or(earliest, |previous| earliest.max(*previous));
            self.requests.push_back(previous + Duration::from_micros(40));
        }
    }
}

/// Returns the arrival times of the requests that do not wait for a reply.
fn requests(load: Load, begin: Instant) -> VecDeque<Instant> {
    match load {
        Load::Clients(count) => (0..count)
            .map(|client| begin + Duration::from_micros(client * 100))
            .collect(),
        Load::Rate(per_second) => {
            let mut random = Random::new(u64::MAX);
            let arrivals = std::iter::successors(Some(begin), |last| Some(*last + random.interval(per_second.into())));
            arrivals.take_while(|arrival| *arrival < begin + RUN_TIME).collect()
        }
    }
}

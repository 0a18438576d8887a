//! Tests the world with a node that keeps a counter on its disk and sends it to its neighbour.

use std::path::Path;

use storage::disk::{BLOCK, Disk, DiskFile, OpenMode, Strategy, Wait};

use super::*;
use crate::faults::{CrashPoint, Fault, PlanLimits, PlannedFault, Profile};
use crate::tasks::Tasks;

const FILE: &str = "/disk/count";
const PORT: u16 = 7;
const WRITE_TIMER: u64 = 0;
const WRITE_INTERVAL: Micros = 20 * MILLI;
const MESSAGE_LEN: usize = 40;
/// A run ends when both counters have passed this value.
const COUNT_GOAL: u64 = 5;

/// Repeatedly increments a number on its disk, and sends it to its neighbour as a datagram and over a connection.
struct Counter {
    count: u8,
    tasks: Tasks<std::io::Result<()>>,
    conn: Option<StreamId>,
    is_open: bool,
    received: u64,
}

impl Counter {
    fn write(&mut self, context: &mut Context<'_, Self>) {
        let disk = context.disk().clone();
        let count = self.count + 1;
        self.tasks.spawn(async move {
            disk.create_dir(Path::new("/disk")).await?;
            let file = match disk.open(Path::new(FILE), OpenMode::Existing, Strategy::Buffered).await {
                Ok(file) => file,
                Err(_) => disk.open(Path::new(FILE), OpenMode::Fresh, Strategy::Buffered).await?,
            };
            let mut buffer = file.buffer(BLOCK);
            buffer.fill(count);
            file.write_durable(buffer, BLOCK, 0, Wait::Async).await?;
            disk.sync_dir(Path::new("/disk")).await
        });
        self.run(context);
    }

    fn run(&mut self, context: &mut Context<'_, Self>) {
        for result in self.tasks.run() {
            match result {
                Ok(()) => {
                    self.count += 1;
                    context.report(self.count.into());
                    let neighbour = 1 - context.id();
                    context.datagram(neighbour, self.count);
                    if self.is_open
                        && let Some(conn) = self.conn
                    {
                        context.send(conn, vec![self.count; MESSAGE_LEN]);
                    }
                }
                Err(error) => context.exit(error.to_string()),
            }
        }
    }
}

impl Node for Counter {
    type Setup = ();
    type Datagram = u8;
    type Report = u64;

    fn boot(_: &(), context: &mut Context<'_, Self>) -> Self {
        let bytes = context.disk().mem().bytes(Path::new(FILE)).unwrap_or_default();
        // A torn write contains two numbers, of which the lower one was durable.
        let count = bytes.iter().copied().min().unwrap_or(0);
        context.listen(PORT);
        context.timer(MILLI, WRITE_TIMER);
        Self {
            count,
            tasks: Tasks::default(),
            conn: None,
            is_open: false,
            received: 0,
        }
    }

    fn on_event(&mut self, event: Event<u8>, context: &mut Context<'_, Self>) {
        match event {
            Event::Timer { .. } => {
                context.timer(WRITE_INTERVAL, WRITE_TIMER);
                if self.conn.is_none() && context.id() == 0 {
                    self.conn = Some(context.dial(1, PORT, SECOND));
                }
                if self.tasks.is_empty() && self.count < u8::MAX {
                    self.write(context);
                }
            }
            Event::Disk => self.run(context),
            Event::Bytes { bytes, .. } => self.received += bytes.len() as u64,
            Event::Opened { .. } => self.is_open = true,
            Event::Closed { .. } => {
                self.conn = None;
                self.is_open = false;
            }
            Event::Datagram { .. } | Event::Accepted { .. } | Event::Drained { .. } => {}
        }
    }
}

/// Checks that the count increases by one. A reported count was durable, so no crash may undo it.
#[derive(Default)]
struct CountChecker {
    /// The last count that each node has reported.
    last: [u64; 2],
    crashes: usize,
}

impl Checker<Counter> for CountChecker {
    fn on_report(&mut self, _: Micros, node: NodeId, count: u64) -> Result<(), String> {
        let last = std::mem::replace(&mut self.last[node], count);
        // A write may have become durable just before a crash, without being reported.
        let follows = count == last + 1 || (self.crashes > 0 && count == last + 2);
        if follows {
            Ok(())
        } else {
            Err(format!("n{node} reported {count} after {last}"))
        }
    }

    fn on_crash(&mut self, _: Micros, _: NodeId, _: Crash) {
        self.crashes += 1;
    }

    fn is_done(&self) -> bool {
        self.last.iter().all(|last| *last > COUNT_GOAL)
    }

    fn missing(&self) -> String {
        format!("{:?}", self.last)
    }
}

fn config(seed: u64, plan: FaultPlan, detail: Detail) -> WorldConfig<()> {
    WorldConfig {
        seed,
        setup: (),
        nodes: 2,
        quality: NetworkQuality::ROUGH,
        plan,
        detail,
    }
}

#[test]
fn a_seed_replays_exactly_at_any_trace_detail() {
    const SEEDS: u64 = 40;
    const TAIL_LEN: usize = 9;
    let limits = PlanLimits {
        servers: 2,
        nodes: 2,
        span: 2 * SECOND,
        faults_max: 12,
        wipes_max: 0,
    };

    let mut fingerprints = std::collections::BTreeSet::new();
    for seed in 0..SEEDS {
        let run = |detail| {
            let plan = FaultPlan::draw(&mut Random::new(seed), Profile::Chaos, &limits);
            let mut world = World::<Counter>::new(config(seed, plan, detail));
            if let Err(error) = world.run(&mut CountChecker::default(), 10 * SECOND) {
                panic!("seed {seed}: {error}");
            }
            world.into_trace()
        };

        let silent = run(Detail::Nothing);
        let detailed = run(Detail::Messages);

        assert_eq!(silent.fingerprint(), detailed.fingerprint(), "seed {seed}");
        assert_eq!(silent.tail(TAIL_LEN).count(), 0);
        assert_eq!(detailed.tail(TAIL_LEN).count(), TAIL_LEN);
        fingerprints.insert(silent.fingerprint());
    }
    assert_eq!(fingerprints.len() as u64, SEEDS);
}

/// Runs two counters to their end, with `fault` in between.
fn with_fault(fault: Fault, detail: Detail) -> (World<Counter>, CountChecker) {
    let end = 400 * MILLI;
    let plan = FaultPlan::new(vec![PlannedFault::new(100 * MILLI, end, fault)], end);
    let mut world = World::new(config(9, plan, detail));
    let mut checker = CountChecker::default();
    world.run(&mut checker, 10 * SECOND).unwrap();
    (world, checker)
}

#[test]
fn crashes_strike_at_an_operation_and_in_mid_turn() {
    for when in [CrashPoint::Now, CrashPoint::AtOperation(3), CrashPoint::MidTurn(1)] {
        for how in [Crash::Process, Crash::Power] {
            let (world, checker) = with_fault(Fault::Crash { node: 1, how, when }, Detail::Notes);
            assert_eq!(checker.crashes, 1, "{when:?}");
            let has_restarted = world.trace().to_string().contains("boots (2)");
            assert!(has_restarted, "{}", world.trace());
        }
    }
}

#[test]
fn a_paused_node_does_nothing_and_loses_nothing() {
    let (world, checker) = with_fault(Fault::Pause { node: 1 }, Detail::Messages);
    assert_eq!(checker.crashes, 0);
    let trace = world.trace().to_string();
    let (_, from_pause) = trace.split_once("FAULT").unwrap();
    let during_pause = from_pause.split("over").next().unwrap();
    assert!(during_pause.contains(" n0 "), "{during_pause}");
    assert!(!during_pause.contains(" n1 "), "{during_pause}");
    assert!(world.node(1).unwrap().received > 0);
}

#[test]
fn a_failed_sync_ends_the_process_and_it_comes_back() {
    let (world, checker) = with_fault(Fault::FailingSync { node: 0, skip: 1 }, Detail::Notes);
    assert_eq!(checker.crashes, 1);
    assert!(world.trace().to_string().contains("exits"), "{}", world.trace());
}

//! The threads of a simulated process: its executors, and the pools that run blocking calls.
//!
//! The seed decides which runnable executor takes the next step, so mailboxes between them see every interleaving of
//! steps. An executor is busy for the time that its work costs, and events wait for it as they would in a kernel.
//!
//! Invariant: no executor's clock goes backwards, and none starts a step more than [`LEAD_MAX`] ahead of the world.

use std::collections::{BTreeMap, VecDeque};

use runtime::environment::{MainFuture, SimulatedExecutor};

use super::{Machine, micros_of};
use crate::ensemble::Setup;
use crate::schedule::Micros;

/// How far an executor may run ahead of the world's clock. Short work then needs no event of its own.
const LEAD_MAX: Micros = 100;
/// The cost of a step without counted work. It lets time pass while a task waits by yielding.
const STEP_COST: Micros = 1;
/// The longest time, in microseconds, until a pool runs a call.
const CALL_DELAY_MAX: usize = 500;
/// The pools in which servers and proxies look up names.
const LOOKUP_POOLS: [&str; 2] = ["names", "dns"];
/// The longest time, in microseconds, for a lookup that waits for an unreachable name server.
const SLOW_LOOKUP_MAX: usize = 1_500_000;
/// The longest time, in microseconds, for which the kernel runs something else instead of an executor.
const PREEMPTION_MAX: usize = 3000;
/// The percentage of steps after which an executor also waits for a CPU, while it does slow sliced work.
const SLOW_STEP_PERCENT: usize = 20;

/// A thread or a call that the server has started, and that [`Threads`] does not run yet.
pub(super) enum Submitted {
    /// An executor with its name.
    Executor(String, MainFuture),
    /// A blocking call with the name of its pool.
    Call(&'static str, Box<dyn FnOnce()>),
}

/// All threads of a process.
#[derive(Default)]
pub struct Threads {
    executors: Vec<Thread>,
    /// The waiting calls of each pool, in order.
    pools: BTreeMap<&'static str, VecDeque<Call>>,
    /// The roles whose executors do not run, once for each fault.
    stalled: Vec<&'static str>,
    /// The executors that can take the next step. It is a field only to reuse its memory.
    ready: Vec<usize>,
    /// The percentage of steps before which an executor waits for a CPU.
    preemption_percent: usize,
    /// Whether work that takes several steps is slow.
    has_slow_work: bool,
    /// How often an executor has been woken only by a timer.
    timer_wake_ups: u64,
}

struct Thread {
    name: String,
    executor: SimulatedExecutor,
    /// The time at which its last step, or its wait for a CPU, ends.
    clock: Micros,
    /// Its earliest timer. Only its own steps change that.
    deadline: Option<Micros>,
    /// How many steps it has taken.
    steps: u64,
}

struct Call {
    due: Micros,
    run: Box<dyn FnOnce()>,
}

impl Thread {
    /// Returns the time at which the executor can take its next step, unless something wakes it earlier.
    fn next_step(&self, stalled: &[&str]) -> Option<Micros> {
        if stalled.iter().any(|role| self.name.contains(role)) {
            return None;
        }

        let available_at = self.clock.saturating_sub(LEAD_MAX);
        if self.executor.is_woken() {
            return Some(available_at);
        }

        let deadline = self.deadline?;
        let is_timer_due = deadline <= self.clock;
        Some(if is_timer_due { available_at } else { deadline })
    }

    fn wait_for_cpu(&mut self, machine: &Machine) {
        self.clock += machine.random_below(PREEMPTION_MAX) as Micros;
    }
}

impl Threads {
    /// Creates a process without threads.
    pub fn new(setup: &Setup) -> Threads {
        Threads {
            preemption_percent: setup.preemption_percent,
            has_slow_work: setup.has_slow_work,
            ..Threads::default()
        }
    }

    /// Runs everything that can run at the time `now`. Returns the time at which something can run next. `machine` must
    /// be entered.
    pub fn run(&mut self, machine: &Machine, now: Micros) -> Option<Micros> {
        loop {
            self.adopt_submitted(machine, now);
            if let Some(call) = self.take_due_call(now) {
                machine.begin_step(now);
                (call.run)();
                continue;
            }
            let next_step = self.find_ready(now);
            if self.ready.is_empty() {
                let calls = self.pools.values().filter_map(|calls| Some(calls.front()?.due));
                return calls.chain(next_step).min();
            }

            let index = self.ready[machine.random_below(self.ready.len())];
            self.step(index, machine, now);
        }
    }

    fn take_due_call(&mut self, now: Micros) -> Option<Call> {
        let mut pools = self.pools.values_mut();
        pools.find_map(|calls| calls.pop_front_if(|call| call.due <= now))
    }

    /// Lets the executor with this index take one step, unless it must wait for a CPU first.
    fn step(&mut self, index: usize, machine: &Machine, now: Micros) {
        let thread = &mut self.executors[index];
        thread.clock = thread.clock.max(now);
        // This comes before the step, so that messages can also cross while an idle executor wakes up.
        if self.preemption_percent > 0 && machine.random_below(100) < self.preemption_percent {
            thread.wait_for_cpu(machine);
            return;
        }

        self.timer_wake_ups += u64::from(!thread.executor.is_woken());
        machine.begin_step(thread.clock);
        thread.executor.step();
        thread.steps += 1;
        thread.clock = machine.steady() + STEP_COST;

        let is_in_slow_work = self.has_slow_work && thread.executor.is_woken();
        if is_in_slow_work && machine.random_below(100) < SLOW_STEP_PERCENT {
            thread.wait_for_cpu(machine);
        }
        thread.deadline = thread.executor.next_deadline().map(micros_of);
        if thread.executor.has_ended() {
            self.executors.remove(index);
        }
    }

    /// Returns how often an executor has been woken only by a timer.
    pub fn timer_wake_ups(&self) -> u64 {
        self.timer_wake_ups
    }

    /// Returns how many steps the executors whose name contains `role` have taken.
    pub fn steps(&self, role: &str) -> u64 {
        let holders = self.executors.iter().filter(|thread| thread.name.contains(role));
        holders.map(|thread| thread.steps).sum()
    }

    /// Stalls the executors whose name contains `role`, or ends such a stall.
    pub fn set_stalled(&mut self, role: &'static str, is_stalled: bool) {
        if is_stalled {
            self.stalled.push(role);
        } else if let Some(index) = self.stalled.iter().position(|other| *other == role) {
            self.stalled.remove(index);
        }
    }

    /// Takes over the executors and the calls that the server has just started.
    fn adopt_submitted(&mut self, machine: &Machine, now: Micros) {
        for submitted in machine.submitted.take() {
            match submitted {
                Submitted::Executor(name, main) => {
                    self.executors.push(Thread {
                        name,
                        executor: SimulatedExecutor::new(main),
                        clock: now,
                        deadline: None,
                        steps: 0,
                    });
                }
                Submitted::Call(pool, run) => {
                    let has_fault = machine.dns_faults.get() > 0 && LOOKUP_POOLS.contains(&pool);
                    let is_slow = has_fault && machine.random_below(2) == 0;
                    let delay_max = if is_slow { SLOW_LOOKUP_MAX } else { CALL_DELAY_MAX };
                    let due = now + machine.random_below(delay_max) as Micros;
                    self.pools.entry(pool).or_default().push_back(Call { due, run });
                }
            }
        }
    }

    /// Collects the executors that can take a step at the time `now`. Returns the earliest time at which one of the
    /// remaining executors can take a step.
    fn find_ready(&mut self, now: Micros) -> Option<Micros> {
        self.ready.clear();
        let mut earliest: Option<Micros> = None;
        for (index, thread) in self.executors.iter().enumerate() {
            match thread.next_step(&self.stalled) {
                Some(at) if at <= now => self.ready.push(index),
                // A busy executor could continue `LEAD_MAX` before its work ends. Waiting for the end takes fewer
                // events.
                Some(at) => {
                    let at = at.max(thread.clock);
                    if earliest.is_none_or(|earliest| at < earliest) {
                        earliest = Some(at);
                    }
                }
                None => {}
            }
        }
        earliest
    }
}

//! Counts: the cost of a request in metrics that noise on the host does not affect. These are system calls, context
//! switches, allocations, and the instructions executed in the tree.
//!
//! One iteration is one request from one client that waits for each reply. The kernel counts context switches. Counting
//! system calls and allocations needs `perf` and root, and counting instructions needs `valgrind`; unavailable rows are
//! left out. Allocations are counted only if the allocator has a symbol, that is, in unstripped builds.

use std::cell::{Cell, OnceCell, RefCell};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{fs, io};

use load::outcome::MixResult;
use load::plan::Load;
use load::workload::Pace;
use rustix::process::{Pid, Signal, kill_process};

use crate::machine::Machine;
use crate::server::{Program, Server};
use crate::trial::{PHASES_BEFORE_MEASURING, Trial};

/// The argument with which this program runs itself under valgrind. An operation and a count follow it.
pub const STEPS: &str = "steps";
/// The `perf` event of a system call.
pub(super) const SYSTEM_CALL: &str = "raw_syscalls:sys_enter";
/// The tree operations whose instructions are counted.
const OPERATIONS: [&str; 3] = ["get", "set", "create"];
/// The steps in the first run. The second run does twice as many, so the difference is the cost of this many steps
/// alone. It is limited to `Setup::million`, so that test runs are short.
const STEPS_COUNT: u32 = 20_000;
/// The mimalloc function that frees memory. In the long run it is called once per allocation.
const FREE: &str = "mi_free";
/// The number of a load's measuring phase. It follows connecting, filling and warming up.
const MEASURING: usize = PHASES_BEFORE_MEASURING + 1;

/// Runs one round for one program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let servers = trial.start()?;
    for mix in ["get", "set"] {
        let costs = costs(trial, &servers, mix)?;
        trial.add(&format!("{mix}: context switches"), costs.context_switches);
        if let Some(count) = costs.system_calls {
            trial.add(&format!("{mix}: system calls"), count);
        }
        if let Some(count) = costs.allocations {
            trial.add(&format!("{mix}: allocations"), count);
        }
    }
    if let Program::Ringkeeper(_) = trial.program {
        for operation in OPERATIONS {
            if let Some(instructions) = instructions(operation, STEPS_COUNT.min(trial.setup.million))? {
                trial.add(&format!("{operation}: the tree's instructions"), instructions);
            }
        }
    }
    Ok(())
}

/// The costs of one request. Those that cannot be counted on this host are `None`.
struct Costs {
    context_switches: f64,
    system_calls: Option<f64>,
    allocations: Option<f64>,
}

/// Runs `mix` once for each of its costs.
fn costs(trial: &Trial<'_>, servers: &[Server], mix: &str) -> io::Result<Costs> {
    let server = &servers[0];
    // Each load keeps its znodes, because deleting them would be counted too.
    let load = || Load {
        sessions: 1,
        pace: Pace::Outstanding(1),
        keep: true,
        ..trial.load(servers, mix)
    };
    let (outcome, context_switches) = measure_increase(trial, &load(), || context_switches(server))?;
    let system_calls = events(trial, &load(), servers, SYSTEM_CALL)?;
    let allocations = match Probe::set(server) {
        Some(probe) => events(trial, &load(), servers, &probe.event())?,
        None => None,
    };
    Ok(Costs {
        context_switches: context_switches / answers(&outcome),
        system_calls,
        allocations,
    })
}

/// Runs a load and returns how much `count` grew between the first measured request and the last.
fn measure_increase(
    trial: &Trial<'_>,
    load: &Load,
    count: impl Fn() -> io::Result<f64>,
) -> io::Result<(MixResult, f64)> {
    let phase = Cell::new(0);
    let before = OnceCell::new();
    let outcomes = trial.run_observed(load, &|| {
        phase.set(phase.get() + 1);
        if phase.get() == MEASURING {
            before.set(count()).expect("a load of one mix measures once");
        }
    });
    let outcome = outcomes?.remove(0);
    let before = before.into_inner().expect("the load reached its measuring phase")?;
    Ok((outcome, count()? - before))
}

#[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^52")]
fn answers(outcome: &MixResult) -> f64 {
    outcome.answered() as f64
}

/// Returns the total context switches of the server's threads.
fn context_switches(server: &Server) -> io::Result<f64> {
    let mut count = 0.0;
    for task in fs::read_dir(format!("/proc/{}/task", server.process_id()))? {
        let status = fs::read_to_string(task?.path().join("status"))?;
        let lines = status.lines().filter_map(|line| line.split_once("ctxt_switches:"));
        count += lines
            .filter_map(|(_, number)| number.trim().parse::<f64>().ok())
            .sum::<f64>();
    }
    Ok(count)
}

/// Returns how often `event` occurs in all `servers` per reply, or `None` if `perf` is missing or lacks permission.
pub(super) fn events(trial: &Trial<'_>, load: &Load, servers: &[Server], event: &str) -> io::Result<Option<f64>> {
    let phase = Cell::new(0);
    let counter = RefCell::new(None);
    let outcomes = trial.run_observed(load, &|| {
        phase.set(phase.get() + 1);
        if phase.get() == MEASURING {
            counter.replace(Counter::start(servers, event));
        }
    });
    let count = counter.take().and_then(Counter::stop);
    let outcome = outcomes?.remove(0);
    Ok(count.map(|count| count / answers(&outcome)))
}

/// A `perf` process that counts one event in all threads of some servers.
struct Counter(Child);

impl Counter {
    /// Returns once `perf` has confirmed that it is counting, so that no request is missed.
    fn start(servers: &[Server], event: &str) -> Option<Counter> {
        let processes: Vec<_> = servers.iter().map(|server| server.process_id().to_string()).collect();
        // `-x,` selects output that is separated by commas. `--delay=-1` starts with counting disabled, and `--control`
        // makes `perf` read commands from its standard input and acknowledge them on its standard output.
        let mut perf = Command::new("perf")
            .args(["stat", "-x,", "--delay=-1", "--control=fd:0,1"])
            .args(["-e", event, "-p", &processes.join(",")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .ok()?;
        if Counter::enable(&mut perf).is_ok_and(|reply| reply == "ack\n") {
            return Some(Counter(perf));
        }
        // Ignore errors: the process has usually exited already.
        let _ = perf.kill();
        let _ = perf.wait();
        None
    }

    /// Tells `perf` to start counting, and returns its reply.
    fn enable(perf: &mut Child) -> io::Result<String> {
        perf.stdin.as_mut().expect("it is a pipe").write_all(b"enable\n")?;
        let mut reply = String::new();
        BufReader::new(perf.stdout.as_mut().expect("it is a pipe")).read_line(&mut reply)?;
        Ok(reply)
    }

    /// Stops `perf`, and returns its count.
    fn stop(self) -> Option<f64> {
        kill_process(Pid::from_child(&self.0), Signal::INT).ok()?;
        let output = self.0.wait_with_output().ok()?.stderr;
        String::from_utf8_lossy(&output)
            .lines()
            .find_map(|line| line.split(',').next()?.parse().ok())
    }
}

/// A `perf` probe on a function of the server. It is removed on drop.
struct Probe(String);

impl Probe {
    fn set(server: &Server) -> Option<Probe> {
        let binary: PathBuf = fs::read_link(format!("/proc/{}/exe", server.process_id())).ok()?;
        let group = format!("ringkeeper_bench_{}", server.process_id());
        let is_set = perf_probe(&["-x", binary.to_str()?, &format!("{group}:{FREE}={FREE}")]);
        is_set.then_some(Probe(group))
    }

    fn event(&self) -> String {
        format!("{}:{FREE}", self.0)
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        perf_probe(&["-d", &self.event()]);
    }
}

/// Runs `perf probe`, and returns whether it succeeded.
fn perf_probe(arguments: &[&str]) -> bool {
    let mut command = Command::new("perf");
    command
        .arg("probe")
        .arg("-q")
        .args(arguments)
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

/// Returns the instructions needed to prepare and apply a request, or to look up a znode. Returns `None` without
/// `valgrind`.
fn instructions(operation: &str, steps: u32) -> io::Result<Option<f64>> {
    let program = std::env::current_exe()?;
    let count_with_valgrind = |count: u32| count_with_valgrind(&program, operation, count);
    let (Some(once), Some(twice)) = (count_with_valgrind(steps)?, count_with_valgrind(steps * 2)?) else {
        return Ok(None);
    };
    Ok(Some((twice - once) / f64::from(steps)))
}

/// Runs `count` steps under valgrind, and returns the instructions of the whole process.
fn count_with_valgrind(program: &Path, operation: &str, count: u32) -> io::Result<Option<f64>> {
    let mut command = Command::new("valgrind");
    command
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(program);
    let output = match command.args([STEPS, operation, &count.to_string()]).output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        output => output?,
    };
    let report = String::from_utf8_lossy(&output.stderr).into_owned();
    let line = report.lines().find_map(|line| line.split_once("Collected :"));
    let count = line.and_then(|(_, count)| count.trim().parse().ok());
    if count.is_none() {
        // valgrind does not support every processor.
        eprintln!("valgrind counted nothing:\n{report}");
    }
    Ok(count)
}

/// Performs the steps that `instructions` counts. This runs in a separate process.
///
/// # Panics
/// Panics if the operation is unknown.
pub fn steps(operation: &str, count: u32) {
    const NODES: u32 = 1_000;
    const DATA: [u8; 100] = [b'x'; 100];
    let mut machine = Machine::new();
    let path = |number: u32| format!("/node-{number:08}");
    for number in 0..NODES {
        machine.create(&path(number), &DATA);
    }
    for step in 0..count {
        match operation {
            "get" => assert_eq!(machine.read(&path(step % NODES)), DATA.len()),
            "set" => machine.set(&path(step % NODES), &DATA),
            "create" => machine.create(&path(NODES + step), &DATA),
            other => panic!("unknown operation {other}"),
        }
    }
}

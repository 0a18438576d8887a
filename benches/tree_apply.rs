//! The tree's share of a request, its memory use, and its longest steps.
//!
//! In the Criterion benchmarks, one iteration prepares and applies one request (or looks up data and Stat) in a tree of
//! 100,000 znodes of 100 B. Two tables follow, which `--bench tree_apply -- table` prints on their own:
//! - By tree size: resident bytes per znode excluding path and value, requests per second, and the longest single steps
//!   while the tree grew to that size.
//! - Extreme cases: a parent with a million children, and a znode with 100,000 watchers.
//!
//! The tables are timed with this thread's CPU clock, which includes page faults and the allocator but not other
//! programs.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

use std::hint::black_box;
use std::process::Command;
use std::time::Duration;
use std::{env, fmt};

use criterion::Criterion;
use load::host::thread_cpu;
use procfs::process::Process;
use tree::watch::{Watch, WatcherId};

use benches::machine::Machine;

const DATA: [u8; 100] = [b'x'; 100];
/// Children per parent in the trees that are measured by size.
const FANOUT: u32 = 1_000;
/// The distance between the znodes of consecutive requests. It is a prime, and so visits every znode before it repeats
/// one.
const STRIDE: u32 = 7_919;
/// The number of names listed per step. This is the server's own budget.
const LISTING_STEP: usize = 512;
/// The argument with which this program runs itself. The numbers of znodes, trees and steps follow it.
const ONE_SIZE: &str = "one-size";

/// The sizes that the benchmarks and tables use.
struct Sizes {
    /// Pairs of a znode count and a number of trees. Small trees are built many times, so that page granularity does
    /// not distort the result.
    trees: &'static [(u32, u32)],
    /// The number of znodes in the tree of the Criterion benchmarks.
    steps: u32,
    /// The minimum number of requests from which a rate is computed.
    rate_steps: u32,
    children: u32,
    watchers: u32,
}

const FULL: Sizes = Sizes {
    trees: &[(1_000, 200), (100_000, 5), (10_000_000, 1)],
    steps: 100_000,
    rate_steps: 500_000,
    children: 1_000_000,
    watchers: 100_000,
};
const SMALL: Sizes = Sizes {
    trees: &[(1_000, 2)],
    steps: 1_000,
    rate_steps: 1_000,
    children: 2_000,
    watchers: 1_000,
};

fn main() {
    let arguments: Vec<String> = env::args().skip(1).collect();
    if let [command, count, copies, rate_steps] = &arguments[..]
        && command == ONE_SIZE
    {
        let number = |text: &str| text.parse().expect("the parent process passes valid numbers");
        return measure_size(number(count), number(copies), number(rate_steps));
    }

    let is_full = arguments.iter().any(|argument| argument == "--bench");
    let sizes = if is_full { FULL } else { SMALL };
    let filter = arguments.iter().find(|argument| !argument.starts_with('-'));
    if filter.is_none_or(|filter| filter != "table") {
        let mut criterion = Criterion::default().configure_from_args();
        steps(&mut criterion, sizes.steps);
        criterion.final_summary();
    }
    if !benches::list_tests(["table"]) && filter.is_none_or(|filter| filter == "table") {
        measure_sizes(&sizes);
        println!("\n| extreme case | value |\n|---|---|");
        million_children(sizes.children);
        many_watchers(sizes.watchers);
    }
}

fn path(number: u32) -> String {
    format!("/bench/p{:05}/n{number:08}", number / FANOUT)
}

/// Builds a tree of `count` leaves, with `FANOUT` leaves per parent.
fn build_tree(count: u32, longest: &mut LongestSteps) -> Machine {
    let mut machine = Machine::new();
    machine.create("/bench", &[]);
    for number in 0..count {
        if number % FANOUT == 0 {
            machine.create(&format!("/bench/p{:05}", number / FANOUT), &[]);
        }
        let path = path(number);
        longest.record(timed(|| machine.create(&path, &DATA)));
    }
    machine
}

/// The three longest steps. A single outlier may be caused by the host, but several similar ones are caused by our
/// code.
#[derive(Default)]
struct LongestSteps([Duration; 3]);

impl LongestSteps {
    fn record(&mut self, step: Duration) {
        if step > self.0[2] {
            self.0[2] = step;
            self.0.sort_by(|a, b| b.cmp(a));
        }
    }
}

impl fmt::Display for LongestSteps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(format_micros).join(", "))
    }
}

/// Returns the CPU time that `step` takes.
fn timed(step: impl FnOnce()) -> Duration {
    let begin = thread_cpu();
    step();
    thread_cpu() - begin
}

/// Returns the CPU time that `step` takes for all `paths` together.
fn timed_each(paths: &[String], mut step: impl FnMut(&str)) -> Duration {
    timed(|| {
        for path in paths {
            step(path);
        }
    })
}

/// Runs the Criterion benchmarks in a tree of `count` leaves.
fn steps(criterion: &mut Criterion, count: u32) {
    let mut machine = build_tree(count, &mut LongestSteps::default());
    let mut numbers = (0..count).cycle().step_by(STRIDE as usize);
    let mut next_path = move || path(numbers.next().expect("a cycle does not end"));
    let mut group = criterion.benchmark_group("prep_and_apply");
    group.bench_function("get", |bencher| {
        bencher.iter_batched(
            &mut next_path,
            |path| black_box(machine.read(&path)),
            criterion::BatchSize::SmallInput,
        );
    });
    group.bench_function("set", |bencher| {
        bencher.iter_batched(
            &mut next_path,
            |path| machine.set(&path, &DATA),
            criterion::BatchSize::SmallInput,
        );
    });
    group.bench_function("create_and_delete", |bencher| {
        bencher.iter(|| {
            machine.create("/bench/p00000/new", &DATA);
            machine.delete("/bench/p00000/new");
        });
    });
    group.finish();
}

/// Measures each size in its own process. Memory freed by one tree would hide what the next one uses.
fn measure_sizes(sizes: &Sizes) {
    println!(
        "\n| znodes | B each excluding path and value | excluding name and value | get/s | set/s | create/s | \
             delete/s | longest steps, us |"
    );
    println!("|---|---|---|---|---|---|---|---|");
    for (count, copies) in sizes.trees {
        let bench = env::current_exe().expect("Linux reports the executable's path");
        let status = Command::new(bench)
            .arg(ONE_SIZE)
            .args([*count, *copies, sizes.rate_steps].map(|number| number.to_string()))
            .status();
        assert!(
            status.is_ok_and(|status| status.success()),
            "the child process for one size failed"
        );
    }
}

/// Builds `copies` trees of `count` leaves, and prints their row of the table.
fn measure_size(count: u32, copies: u32, rate_steps: u32) {
    let before = resident_bytes();
    let mut longest = LongestSteps::default();
    let mut machines: Vec<Machine> = (0..copies).map(|_| build_tree(count, &mut longest)).collect();
    let resident = (resident_bytes() - before) as f64 / f64::from(count) / f64::from(copies);
    // One znode in a thousand is a parent. The parents' memory is included, and their paths are not subtracted.
    let name = "n00000000".len();
    let whole = path(0).len();
    let overhead = |path_len: usize| resident - (path_len + DATA.len()) as f64;
    let rates = rates(&mut machines[0], count, rate_steps)
        .map(|rate| format!("{rate:.0}"))
        .join(" | ");
    println!(
        "| {count} | {:.1} | {:.1} | {rates} | {longest} |",
        overhead(whole),
        overhead(name)
    );
}

/// Returns the gets, sets, creates and deletes per second in a tree of `count` leaves.
fn rates(machine: &mut Machine, count: u32, steps: u32) -> [f64; 4] {
    let times = count.min(steps);
    let next_path = |index: u32| {
        let number = u64::from(index) * u64::from(STRIDE) % u64::from(count);
        path(u32::try_from(number).expect("below the count"))
    };
    let new = |index: u32| format!("/bench/p00000/x{index:08}");
    let paths: Vec<String> = (0..times).map(next_path).collect();
    let new_paths: Vec<String> = (0..times).map(new).collect();

    let mut gets = Duration::ZERO;
    let mut sets = Duration::ZERO;
    let mut creates = Duration::ZERO;
    let mut deletes = Duration::ZERO;
    let rounds = steps / times;
    for _ in 0..rounds {
        gets += timed_each(&paths, |path| assert_eq!(machine.read(path), DATA.len()));
        sets += timed_each(&paths, |path| machine.set(path, &DATA));
        creates += timed_each(&new_paths, |path| machine.create(path, &DATA));
        deletes += timed_each(&new_paths, |path| machine.delete(path));
    }
    [gets, sets, creates, deletes].map(|elapsed| f64::from(rounds * times) / elapsed.as_secs_f64())
}

fn million_children(count: u32) {
    let mut machine = Machine::new();
    machine.create("/crowd", &[]);
    let child = |number: u32| format!("/crowd/n{number:08}");
    let mut longest = LongestSteps::default();
    for number in 0..count {
        let path = child(number);
        longest.record(timed(|| machine.create(&path, &DATA)));
    }
    print_row(
        &format!("{count} children of one parent, create of each: longest, us"),
        &longest,
    );

    list_children(&mut machine, "/crowd");

    let mut longest = LongestSteps::default();
    for number in 0..count {
        let path = child(number);
        longest.record(timed(|| machine.delete(&path)));
    }
    print_row("delete of each: longest, us", &longest);
}

/// Lists the children of `parent` in steps, as the server does, and prints the longest steps and their total.
fn list_children(machine: &mut Machine, parent: &str) {
    let (listing, total) = machine.tree.listing_begin(parent).expect("the parent exists");
    let mut names = 0;
    // This adds 1 for each name, but keeps the compiler from skipping the names.
    let mut count_name = |name: &str| names += black_box(name).len().min(1);

    let mut whole = Duration::ZERO;
    let mut longest = LongestSteps::default();
    let mut has_more = true;
    while has_more {
        let step = timed(|| has_more = machine.tree.listing_step(listing, LISTING_STEP, &mut count_name));
        longest.record(step);
        whole += step;
    }

    assert_eq!(names, total);
    print_row("listing them in steps of 512: longest, us", &longest);
    print_row("listing them in steps of 512: all together, us", &format_micros(whole));
}

fn many_watchers(count: u32) {
    let mut machine = Machine::new();
    machine.create("/watched", &[]);
    let mut longest = LongestSteps::default();
    for watcher in 0..count {
        longest.record(timed(|| {
            machine.watches.add(WatcherId(watcher), "/watched", Watch::Data);
        }));
    }
    print_row(
        &format!("{count} watchers of one node, adding each: longest, us"),
        &longest,
    );

    let change = timed(|| machine.set("/watched", &DATA));
    print_row("a change notifies them all: us", &format_micros(change));
    assert_eq!(machine.notifications, u64::from(count));

    for watcher in 0..count {
        machine.watches.add(WatcherId(watcher), "/watched", Watch::Persistent);
    }
    let change = timed(|| machine.set("/watched", &DATA));
    print_row(
        "a change notifies as many persistent watchers: us",
        &format_micros(change),
    );

    let mut longest = LongestSteps::default();
    for watcher in 0..count {
        longest.record(timed(|| machine.watches.remove_watcher(WatcherId(watcher))));
    }
    print_row("removing each: longest, us", &longest);
    assert!(machine.watches.is_empty());
}

fn print_row(name: &str, value: &dyn fmt::Display) {
    println!("| {name} | {value} |");
}

fn format_micros(time: Duration) -> String {
    format!("{:.0}", time.as_nanos() as f64 / 1e3)
}

/// Returns this process's resident memory in bytes.
fn resident_bytes() -> usize {
    let stat = Process::myself().and_then(|process| process.stat());
    (stat.expect("/proc is mounted").rss * procfs::page_size()) as usize
}

//! Host-wide checks: memory, the clock source, and the kernel's connection queues.

use super::{Knob, KnobProblem, ProbeMetric};
use crate::setup::Setup;

/// Clock sources that a process can read without a system call.
const CHEAP_CLOCKS: [&str; 5] = [
    "tsc",
    "kvm-clock",
    "hyperv_clocksource_tsc_page",
    "arch_sys_counter",
    "riscv_clocksource",
];

/// The value of `net.ipv4.tcp_syncookies` that disables SYN cookies.
const SYN_COOKIES_OFF: u32 = 0;

/// Checks the settings that apply to the whole host. `accept_queue` is the listen backlog of the server.
pub(super) fn evaluate(setup: &Setup, accept_queue: u32) -> Vec<Knob> {
    vec![
        huge_pages(setup),
        swap(setup),
        clock(setup),
        accept_limit(setup, accept_queue),
        handshakes(setup, accept_queue),
    ]
}

fn huge_pages(setup: &Setup) -> Knob {
    let name = "huge pages";
    let Some(choice) = &setup.huge_pages else {
        return Knob::unknown(name, "/sys/kernel/mm/transparent_hugepage cannot be read");
    };
    if choice.chosen != "always" {
        return Knob::right(name, format!("{}, and the server does not ask for them", choice.chosen));
    }

    if setup.huge_pages_declined {
        return Knob::right(name, "always, but the server disables them for itself");
    }
    let why = "the first access to a huge page waits while the kernel zeroes or compacts two megabytes or more";
    let fix = "echo madvise | sudo tee /sys/kernel/mm/transparent_hugepage/enabled";
    Knob::wrong(name, "always", KnobProblem::of_latency(why, None, fix))
}

fn swap(setup: &Setup) -> Knob {
    let name = "swap";
    match setup.swaps.as_deref() {
        None => Knob::unknown(name, "/proc/swaps cannot be read"),
        Some([]) => Knob::right(name, "none"),
        Some(swaps) => {
            let why = "a rarely used part of the tree can be swapped out, and all requests wait while it is read back";
            let fix = "sudo swapoff --all, or MemorySwapMax=0 in the server's unit";
            Knob::wrong(name, swaps.join(", "), KnobProblem::of_latency(why, None, fix))
        }
    }
}

fn clock(setup: &Setup) -> Knob {
    let name = "clock source";
    let Some(clock) = &setup.clock else {
        return Knob::unknown(name, "/sys/devices/system/clocksource cannot be read");
    };
    if CHEAP_CLOCKS.contains(&clock.chosen.as_str()) {
        return Knob::right(name, &clock.chosen);
    }

    let why = "every clock read is a system call, and the server reads the clock several times per request";
    let is_offered = |name: &&str| clock.offered.iter().any(|offered| offered == name);
    let fix = match CHEAP_CLOCKS.into_iter().find(is_offered) {
        Some(cheap) => {
            format!("echo {cheap} | sudo tee /sys/devices/system/clocksource/clocksource0/current_clocksource")
        }
        None => "sudo dmesg | grep -i clocksource shows why the kernel distrusts the CPU's own counter".to_owned(),
    };
    let problem = KnobProblem::of_latency(why, ProbeMetric::Clock, fix);
    Knob::wrong(name, &clock.chosen, problem)
}

fn accept_limit(setup: &Setup, accept_queue: u32) -> Knob {
    let name = "accept queue";
    match setup.accept_queue_max {
        None => Knob::unknown(name, "/proc/sys/net/core/somaxconn cannot be read"),
        Some(limit) if limit >= accept_queue => {
            Knob::right(name, format!("{accept_queue} connections, {limit} are allowed"))
        }
        Some(limit) => {
            let why = "when many clients reconnect at once, those that do not fit in the queue wait a second or more \
                 before retrying";
            let fix = format!("sudo sysctl -w net.core.somaxconn={accept_queue}");
            let found = format!("{limit} connections, the server asks for {accept_queue}");
            Knob::wrong(name, found, KnobProblem::of_latency(why, None, fix))
        }
    }
}

/// Checks the SYN queue, whose limit matters only if SYN cookies are off.
fn handshakes(setup: &Setup, accept_queue: u32) -> Knob {
    let name = "handshake queue";
    match (setup.syn_queue_max, setup.syn_cookies) {
        (Some(limit), Some(SYN_COOKIES_OFF)) if limit < accept_queue => {
            let why = "when many clients reconnect at once, handshakes over the limit are dropped, because SYN cookies \
                 are off";
            let fix = format!("sudo sysctl -w net.ipv4.tcp_max_syn_backlog={accept_queue}");
            let found = format!("{limit} handshakes, the server asks for {accept_queue}");
            Knob::wrong(name, found, KnobProblem::of_latency(why, None, fix))
        }
        (Some(limit), Some(SYN_COOKIES_OFF)) => Knob::right(name, format!("{limit} handshakes")),
        (Some(_), Some(_)) => Knob::right(name, "SYN cookies take over when it is full"),
        _ => Knob::unknown(name, "/proc/sys/net/ipv4/tcp_max_syn_backlog cannot be read"),
    }
}

//! Which devices interrupt which CPUs, and how often.

use procfs::{Current as _, Uptime};

use super::read_text;
use crate::topology::parse_cpu_list;

/// An interrupt of a device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interrupt {
    /// The interrupt's number, as in /proc/irq.
    pub number: u32,
    /// The name of the device or its queue, such as `virtio1-req.0`.
    pub name: String,
    /// The CPUs that currently handle it.
    pub cpus: Vec<usize>,
    /// The average rate since boot.
    pub per_second: u64,
}

/// Returns the interrupts that average at least one per second, or `None` if they cannot be read.
pub(super) fn read() -> Option<Vec<Interrupt>> {
    let uptime_s = Uptime::current().ok()?.uptime_duration().as_secs().max(1);

    let mut interrupts = Vec::new();
    for Line { number, name, count } in parse(&read_text("/proc/interrupts")?) {
        let per_second = count / uptime_s;
        if per_second > 0 {
            let cpus = read_affinity(number);
            interrupts.push(Interrupt {
                number,
                name,
                cpus,
                per_second,
            });
        }
    }
    Some(interrupts)
}

/// Returns the CPUs that handle an interrupt, or those that may if the kernel does not report that.
fn read_affinity(number: u32) -> Vec<usize> {
    let read = |file: &str| read_text(format!("/proc/irq/{number}/{file}"));
    let list = read("effective_affinity_list").or_else(|| read("smp_affinity_list"));
    parse_cpu_list(&list.unwrap_or_default())
}

/// A numbered line of /proc/interrupts.
#[derive(Debug, PartialEq, Eq)]
struct Line {
    number: u32,
    name: String,
    /// The total over all CPUs.
    count: u64,
}

/// Parses the numbered lines of /proc/interrupts, which have one count per CPU and end with the name. The other lines
/// are the processors' own interrupts.
fn parse(text: &str) -> Vec<Line> {
    let cpus = text.lines().next().unwrap_or_default().split_whitespace().count();
    let lines = text.lines().skip(1).filter_map(|line| {
        let (number, rest) = line.split_once(':')?;
        let words: Vec<&str> = rest.split_whitespace().collect();
        let counts = words.iter().take(cpus).filter_map(|count| count.parse::<u64>().ok());
        Some(Line {
            number: number.trim().parse().ok()?,
            name: words.get(cpus..)?.last()?.to_string(),
            count: counts.sum(),
        })
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Captured on a virtual machine with two CPUs.
    const CAPTURED: &str = "           CPU0       CPU1       \n \
         26:          0          2  IO-APIC   4-edge      ttyS0\n \
         36:          0   15890288 PCI-MSIX-0000:00:02.0   1-edge      virtio1-req.0\n \
         41:       6954         46 PCI-MSIX-0000:00:04.0   1-edge      virtio3-rx\n\
         NMI:          0          0   Non-maskable interrupts\n\
         LOC:    8931159    8496464   Local timer interrupts\n\
         ERR:          0\n";

    #[test]
    fn devices_are_counted_and_the_processors_own_interrupts_are_not() {
        let line = |number, name: &str, count| Line {
            number,
            name: name.to_owned(),
            count,
        };
        let expected = [
            line(26, "ttyS0", 2),
            line(36, "virtio1-req.0", 15_890_288),
            line(41, "virtio3-rx", 7_000),
        ];

        assert_eq!(parse(CAPTURED), expected);
        assert_eq!(parse(""), []);
    }
}

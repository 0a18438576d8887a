//! The report that `tune` prints: the host's measurements, its problems, and the checks that passed.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use config::auto_limits::Copies;
use tree::txn::LARGE_DATA_BYTES;
use tuning::host::{Finding, FindingSubject, Severity};
use tuning::knobs::{Knob, KnobProblem, KnobStatus, ProbeMetric, Risk};
use tuning::probe::{self, Percentiles, SYNC_BYTES, WakeUps};

/// The memory of a znode without its name and value, in bytes. See "The tree alone" in benches/README.md.
const ZNODE_BYTES: usize = 100;

/// The memory of a million znodes with values of 100 bytes. See "Idle sessions and large trees" in benches/README.md.
const MILLION_ZNODES_MIB: usize = 230;

/// All results of a host check.
pub(super) struct TuneReport {
    /// The executor layout, as the server logs it at startup.
    pub plan: String,
    pub copies: Copies,
    pub measurements: HostMeasurements,
    /// Unmet requirements that prevent the server from starting, or limit its connections.
    pub unmet: Vec<Finding>,
    pub knobs: Vec<Knob>,
}

/// Latencies measured on this host.
pub(super) struct HostMeasurements {
    /// The directory in which fsync latency was measured.
    pub directory: PathBuf,
    pub sync: io::Result<Percentiles>,
    pub round_trip: io::Result<Percentiles>,
    pub wake_ups: WakeUps,
    pub clock: Duration,
}

impl HostMeasurements {
    /// Takes the measurements, which needs about half a second.
    pub(crate) fn measure(directory: &Path) -> HostMeasurements {
        let file_count = 1;
        let pause = Duration::ZERO;
        HostMeasurements {
            directory: directory.to_owned(),
            sync: probe::sync(directory, file_count, pause),
            round_trip: probe::round_trip(pause),
            wake_ups: probe::wake_ups(),
            clock: probe::clock(),
        }
    }

    /// Formats one measurement with its label.
    fn describe(&self, metric: ProbeMetric) -> String {
        let WakeUps { sleep_late, thread } = &self.wake_ups;
        match metric {
            ProbeMetric::Sync => {
                format!(
                    "write of {SYNC_BYTES} bytes and fsync in {}: {}",
                    self.directory.display(),
                    format_measurement(&self.sync)
                )
            }
            ProbeMetric::SleepLate => format!("timer wake-up delay: {}", format_percentiles(sleep_late)),
            ProbeMetric::WakeUp => format!("thread wake-up latency: {}", format_percentiles(thread)),
            ProbeMetric::Clock => format!("clock read: {} ns", self.clock.as_nanos()),
        }
    }
}

fn format_measurement(times: &io::Result<Percentiles>) -> String {
    times
        .as_ref()
        .map_or_else(|error| format!("not measured ({error})"), format_percentiles)
}

fn format_percentiles(times: &Percentiles) -> String {
    format!("p50 {} µs, p99 {} µs", times.p50.as_micros(), times.p99.as_micros())
}

impl TuneReport {
    /// Returns the number of problems found. Advice that the kernel is too old for the preferred driver is not counted.
    pub(crate) fn problem_count(&self) -> usize {
        let is_problem =
            |finding: &&Finding| finding.subject != FindingSubject::Kernel || finding.severity != Severity::Advice;
        self.unmet.iter().filter(is_problem).count() + self.faults().count()
    }

    fn faults(&self) -> impl Iterator<Item = (&Knob, &KnobProblem)> {
        self.knobs.iter().filter_map(|knob| match &knob.verdict {
            KnobStatus::Wrong(fault) => Some((knob, fault)),
            KnobStatus::Right | KnobStatus::Unknown => None,
        })
    }

    fn write_memory(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "\nmemory\n  serving cores: {} (ringkeeper.servingCores)",
            self.copies.frontends
        )?;
        writeln!(f, "  copies of the data: {}", self.copies.trees)?;
        writeln!(
            f,
            "  each additional serving core adds a copy: about {ZNODE_BYTES} bytes per znode, plus its name and value"
        )?;
        if self.copies.trees == 1 {
            writeln!(
                f,
                "  with more than one serving core, the replica also needs a copy of its own"
            )?;
        }
        writeln!(
            f,
            "  a million znodes with values of 100 bytes take about {MILLION_ZNODES_MIB} MiB per copy"
        )?;
        writeln!(
            f,
            "  values of {} KiB or more are shared between the copies",
            LARGE_DATA_BYTES / 1024
        )
    }

    fn write_measurements(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "\nmeasured on this host")?;
        for metric in [
            ProbeMetric::Sync,
            ProbeMetric::SleepLate,
            ProbeMetric::WakeUp,
            ProbeMetric::Clock,
        ] {
            writeln!(f, "  {}", self.measurements.describe(metric))?;
        }
        let round_trip = format_measurement(&self.measurements.round_trip);
        writeln!(f, "  loopback round trip: {round_trip}")
    }

    fn write_unmet(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Finding {
            severity, problem, fix, ..
        } in &self.unmet
        {
            let cost = match severity {
                Severity::Fatal => "the server does not start",
                Severity::Warning => "the server starts, but reaches this limit early",
                Severity::Advice => "the server starts, but requests may take slightly longer",
            };
            writeln!(f, "\n  {problem}\n    cost  {cost}\n    fix   {fix}")?;
        }
        Ok(())
    }

    fn write_faults(&self, f: &mut fmt::Formatter<'_>, risk: Risk) -> fmt::Result {
        for (Knob { name, found, .. }, fault) in self.faults().filter(|(_, fault)| fault.risk == risk) {
            let cost = match (fault.risk, fault.shows_in) {
                (Risk::Data, _) => "ACKNOWLEDGED WRITES CAN BE LOST".to_owned(),
                (Risk::Latency, Some(metric)) => {
                    format!("included in this measurement: {}", self.measurements.describe(metric))
                }
                (Risk::Latency, None) => "occasional delays, which this check cannot measure".to_owned(),
            };
            writeln!(
                f,
                "\n  {name}: {found}\n    why   {}\n    cost  {cost}\n    fix   {}",
                fault.why, fault.fix
            )?;
        }
        Ok(())
    }

    fn write_knobs(&self, f: &mut fmt::Formatter<'_>, verdict: &KnobStatus) -> fmt::Result {
        for knob in self.knobs.iter().filter(|knob| knob.verdict == *verdict) {
            writeln!(f, "  {}: {}", knob.name, knob.found)?;
        }
        Ok(())
    }
}

impl fmt::Display for TuneReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "layout\n  {}", self.plan.replace('\n', "\n  "))?;
        self.write_memory(f)?;
        self.write_measurements(f)?;

        writeln!(f, "\nproblems: {}", self.problem_count())?;
        self.write_unmet(f)?;
        self.write_faults(f, Risk::Data)?;
        self.write_faults(f, Risk::Latency)?;
        if self.knobs.iter().any(|knob| knob.verdict == KnobStatus::Unknown) {
            writeln!(f, "\ncould not be checked")?;
            self.write_knobs(f, &KnobStatus::Unknown)?;
        }

        writeln!(f, "\npassed")?;
        let is_met = |subject: &FindingSubject| self.unmet.iter().all(|finding| finding.subject != *subject);
        // These requirements apply only to some drivers, and may not have been checked. They are therefore never listed
        // as passed.
        let optional = [
            FindingSubject::Kernel,
            FindingSubject::LockedMemory,
            FindingSubject::IoUring,
        ];
        let required = FindingSubject::ALL
            .into_iter()
            .filter(|subject| !optional.contains(subject));
        let met: Vec<&str> = required.filter(is_met).map(FindingSubject::name).collect();
        writeln!(f, "  startup requirements: {}", met.join(", "))?;
        self.write_knobs(f, &KnobStatus::Right)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(knobs: Vec<Knob>) -> TuneReport {
        let times = Percentiles {
            p50: Duration::from_micros(100),
            p99: Duration::from_micros(250),
        };
        let measurements = HostMeasurements {
            directory: PathBuf::from("/data"),
            sync: Ok(times),
            round_trip: Err(io::ErrorKind::PermissionDenied.into()),
            wake_ups: WakeUps {
                sleep_late: times,
                thread: times,
            },
            clock: Duration::from_nanos(25),
        };
        let copies = Copies { frontends: 1, trees: 1 };
        TuneReport {
            plan: "1 executor".to_owned(),
            copies,
            measurements,
            unmet: Vec::new(),
            knobs,
        }
    }

    fn misconfigured_knob(name: &'static str, risk: Risk, shows_in: Option<ProbeMetric>) -> Knob {
        let fault = KnobProblem {
            risk,
            why: "it is".to_owned(),
            shows_in,
            fix: "true".to_owned(),
        };
        Knob {
            name,
            found: "odd".to_owned(),
            verdict: KnobStatus::Wrong(fault),
        }
    }

    #[test]
    fn the_report_counts_the_copies_of_the_data_and_states_their_cost() {
        // With 2 CPUs, all work shares one tree. With 8, the replica has a tree, and so does each serving core.
        for (cpus, serving_cores, trees) in [(2, 1, 1), (8, 1, 2), (8, 3, 4)] {
            let options = tuning::PlanOptions {
                serving_cores: Some(serving_cores),
                ..Default::default()
            };
            let plan = tuning::plan(&tuning::Machine::uniform(cpus), &options).unwrap();
            let mut report = report(Vec::new());
            report.copies = Copies::of(&plan);

            let text = report.to_string();

            let counts = format!("cores: {serving_cores} (ringkeeper.servingCores)\n  copies of the data: {trees}\n");
            assert!(text.contains(&counts), "{text}");
            assert!(text.contains("adds a copy: about 100 bytes per znode"), "{text}");
            assert_eq!(text.contains("the replica also needs a copy"), trees == 1, "{text}");
        }
    }

    /// `tune` exits with code 1 if there is a problem, and these kernels passed before the `uring` driver existed.
    #[test]
    fn a_kernel_that_only_lacks_the_preferred_driver_is_not_a_problem() {
        let count = |subject, severity| {
            let mut report = report(Vec::new());
            report.unmet.push(Finding {
                severity,
                subject,
                problem: String::new(),
                fix: String::new(),
            });
            report.problem_count()
        };
        assert_eq!(count(FindingSubject::Kernel, Severity::Advice), 0);
        assert_eq!(count(FindingSubject::Kernel, Severity::Fatal), 1);
        assert_eq!(count(FindingSubject::IoUring, Severity::Advice), 1);
    }

    #[test]
    fn data_risks_come_first_and_latency_problems_include_their_measurement() {
        let report = report(vec![
            misconfigured_knob("scheduler", Risk::Latency, Some(ProbeMetric::Sync)),
            misconfigured_knob("barriers", Risk::Data, None),
            Knob {
                name: "governor",
                found: "unseen".to_owned(),
                verdict: KnobStatus::Unknown,
            },
        ]);
        let text = report.to_string();
        assert_eq!(report.problem_count(), 2);
        let parts = [
            "problems: 2",
            "barriers: odd",
            "CAN BE LOST",
            "scheduler: odd",
            "and fsync in /data: p50 100 µs",
        ];
        let mut rest = text.as_str();
        for part in parts {
            let Some((_, after)) = rest.split_once(part) else {
                panic!("{part} is missing or too early in\n{text}");
            };
            rest = after;
        }
        assert!(rest.contains("could not be checked\n  governor: unseen\n"), "{text}");
    }
}

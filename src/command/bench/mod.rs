//! `bench`: loads servers and says how long their answers took; or compares what earlier runs have said.

mod options;

use std::env;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use cli::command::exit::Exit;
use indicatif::{ProgressBar, ProgressStyle};
use load::generator::Progress;
use load::hdr::HdrLog;
use load::host::Host;
use load::page::page;
use load::plan::Load;
use load::report::{Comparison, Measurement, Report};
use output::answer::print;
use output::cause::with_cause;
use output::{errln, logging};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

use options::{Options, PRESETS};

/// A file's name that stands for standard output.
const STDOUT: &str = "-";

/// Loads servers that speak ZooKeeper's protocol, and says how long their answers took.
///
/// Operations begin at a given rate, whatever the server does, and their latency counts from the moment at which each was
/// meant to begin. With --outstanding each session begins the next one when one is answered, which shows the highest
/// throughput and hides waiting. Everything happens below a node of the load's own, which is removed in the end. Ctrl-C ends
/// the load early, with what has been seen.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "Examples:
  ringkeeper bench --rate 4000 --mix set
      4,000 sets a second for 10 s at a server on this host
  ringkeeper bench --server one.example:2181,two.example:2181 --sessions 64 --outstanding 16 --mix get=3,set=1
      as many gets and sets as two members answer
  ringkeeper bench --find-max 5 --time 3 --mix set
      the highest rate at which 99 of 100 sets take 5 ms at most
  ringkeeper bench --preset paper --json one.json
      the experiment of ZooKeeper's paper, with the result as a file
  ringkeeper bench --time 30 --session-timeout 6000 --fault '10=kill -9 1234' --html failover.html
      what clients feel of a member's end, as a page
  ringkeeper bench report one.json other.json --html both.html
      two results side by side")]
pub(super) struct Arguments {
    #[command(subcommand)]
    report: Option<Earlier>,
    #[command(flatten)]
    options: Options,
    /// More options, in TOML: their long names, as in mix = \"set\". What stands on the command line wins.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Options under a name.
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(PRESETS.map(|(name, _)| name)))]
    preset: Option<String>,
    /// A directory on the disk whose sync latency stands in the result. Name the server's when it is on this host. [default: .]
    #[arg(long, value_name = "DIRECTORY")]
    disk: Option<PathBuf>,
    /// Writes the result as JSON, with latencies in ns; without a file to standard output, in place of the table.
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = STDOUT)]
    json: Option<PathBuf>,
    /// Writes a page with the figures, percentile curves and timelines.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Writes a log for HdrHistogram's tools: a histogram for each operation and second.
    #[arg(long, value_name = "FILE")]
    hdr: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Earlier {
    /// Shows results of earlier runs side by side.
    Report {
        /// What --json has written.
        #[arg(required = true, value_name = "RESULT")]
        results: Vec<PathBuf>,
        /// Writes a page with their figures, percentile curves and timelines.
        #[arg(long, value_name = "FILE")]
        html: Option<PathBuf>,
    },
}

/// Exits with 0 when there is a result; its figures stand on standard output, progress and doubts on standard error.
pub(super) fn run(arguments: Arguments) -> ExitCode {
    let done = match arguments.report {
        Some(Earlier::Report { results, html }) => compare(&results, html.as_deref()),
        None => measure(arguments),
    };
    done.map_or_else(
        |(exit, problem)| {
            errln!("error: {problem}");
            exit.into()
        },
        |()| Exit::Success.into(),
    )
}

/// What went wrong, and how the process ends.
type Problem = (Exit, String);

fn at(path: &Path) -> impl Fn(io::Error) -> Problem + '_ {
    |error| (Exit::Configuration, format!("{}: {error}", path.display()))
}

fn compare(results: &[PathBuf], html: Option<&Path>) -> Result<(), Problem> {
    let read = |path: &PathBuf| {
        let text = fs::read_to_string(path).map_err(at(path))?;
        let report: Report = serde_json::from_str(&text).map_err(|error| at(path)(error.into()))?;
        let name = path.file_stem().unwrap_or(path.as_os_str()).to_string_lossy().into_owned();
        Ok((name, report))
    };
    let reports = results.iter().map(read).collect::<Result<Vec<_>, Problem>>()?;
    let named: Vec<_> = reports.iter().map(|(name, report)| (name.as_str(), report)).collect();
    print(format!("{}\n", Comparison(&named))).map_err(|problem| (Exit::Unexpected, problem))?;
    html.map_or(Ok(()), |path| fs::write(path, page(&named)).map_err(at(path)))
}

fn measure(arguments: Arguments) -> Result<(), Problem> {
    let wrong = |problem| (Exit::Configuration, problem);
    let file = arguments.file.as_deref().map_or(Ok(Options::default()), Options::read).map_err(wrong)?;
    let preset = arguments.preset.as_deref().map_or_else(Options::default, Options::preset);
    let mut load = arguments.options.or(file).or(preset).load().map_err(wrong)?;
    // Files are made before the load: afterwards it would be lost.
    let hdr = arguments.hdr.map(|path| HdrLog::create(&path).map_err(at(&path)).map(|log| (Arc::new(log), path)));
    let hdr = hdr.transpose()?;
    load.log = hdr.as_ref().map(|(log, _)| Arc::clone(log));
    let create = |path: PathBuf| File::create(&path).map_err(at(&path)).map(|file| (file, path));
    let html = arguments.html.map(create).transpose()?;
    let is_told_as_json = arguments.json.as_deref() == Some(Path::new(STDOUT));
    let json = arguments.json.filter(|_| !is_told_as_json).map(create).transpose()?;
    let rest = load.pace.rest();
    let host = match &arguments.disk {
        Some(directory) => Host::read(Some(directory), rest).map_err(at(directory)),
        None => {
            let here = Host::read(Some(Path::new(".")), rest);
            here.or_else(|_| Host::read(None, rest)).map_err(at(Path::new("/proc")))
        }
    };
    let host = host?;
    stop_on_signals(&load);
    let outcomes = load.run(&Line::new().listener());
    load.log = None;
    // Told last: it costs nothing else.
    let logged =
        hdr.map_or(Ok(()), |(log, path)| Arc::into_inner(log).map_or(Ok(()), HdrLog::finish).map_err(at(&path)));
    let outcomes = outcomes
        .map_err(|error| (Exit::Unexpected, format!("{}; {} may be left behind", with_cause(&error), load.parent())))?;
    if outcomes.is_empty() {
        return Err((Exit::Unexpected, "there is no result: no rate has such a p99, or the load was ended".to_owned()));
    }
    let measurements = outcomes.iter().map(Measurement::from).collect();
    let report = Report { command: command_line(), host, measurements };
    let as_json = || serde_json::to_string(&report).expect("figures have no maps with odd keys");
    let told = if is_told_as_json { as_json() } else { report.to_string() };
    let printed = print(format!("{told}\n")).map_err(|problem| (Exit::Unexpected, problem));
    for doubt in report.measurements.iter().filter_map(|one| one.generator.doubt.as_ref()) {
        errln!("WARNING: {doubt}");
    }
    if let Some((mut file, path)) = json {
        file.write_all(as_json().as_bytes()).map_err(at(&path))?;
    }
    if let Some((mut file, path)) = html {
        file.write_all(page(&[("result", &report)]).as_bytes()).map_err(at(&path))?;
    }
    printed.and(logged)
}

/// The first signal ends the load, which then still removes its nodes; the second ends the process.
fn stop_on_signals(load: &Load) {
    for signal in [SIGINT, SIGTERM] {
        // Without them a signal ends the process at once, and its nodes stay.
        let _ = flag::register_conditional_shutdown(signal, 1, Arc::clone(&load.stop));
        let _ = flag::register(signal, Arc::clone(&load.stop));
    }
}

/// As a shell would take it.
fn command_line() -> String {
    let quoted = |word: String| {
        let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "-_=,.:/%+@".contains(c));
        if is_plain && !word.is_empty() { word } else { format!("'{}'", word.replace('\'', r"'\''")) }
    };
    env::args().map(quoted).collect::<Vec<_>>().join(" ")
}

/// What is told while a load runs: a line that moves on a terminal, a line for each phase elsewhere.
struct Line(ProgressBar);

impl Line {
    fn new() -> Line {
        let style = ProgressStyle::with_template("{elapsed:>4} {wide_msg}").expect("a constant template");
        Line(ProgressBar::new_spinner().with_style(style))
    }

    fn listener(&self) -> impl Fn(Progress<'_>) + '_ {
        |progress| match progress {
            Progress::Phase(phase) if self.0.is_hidden() => errln!("{phase}"),
            Progress::Phase(phase) => self.0.set_message(phase.to_string()),
            Progress::Second(second) => self.0.set_message(format!("measuring: {second}")),
            Progress::Tried(rate, p99) => {
                let text = format!("{rate:.0}/s: p99 {:.3} ms", p99.as_secs_f64() * 1e3);
                self.0.suspend(|| {
                    errln!("{text}");
                    // The moving line comes back right behind it.
                    logging::flush();
                });
            }
        }
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}

//! `bench`: generates load and reports latency and throughput, or compares the results of earlier runs.

mod options;

use std::env;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use client::connect_string::Address;
use client::internal::{Diagnosis, Port, diagnose, transport};
use indicatif::{ProgressBar, ProgressStyle};
use load::generator::Progress;
use load::hdr::HdrLog;
use load::host::Host;
use load::output_file::OutputFile;
use load::page::page;
use load::percentile::mark;
use load::plan::{Access, Load, LoadError};
use load::report::{Comparison, Measurement, Report};
use output::cause::with_cause;
use output::stdout::print;
use output::terminal::json_line;
use output::{errln, logging};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use user_file::dash::{DASH, is_dash};

use crate::error::fail;
use crate::exit::Exit;
use crate::options::client::KERBEROS;
use crate::options::credentials::{Auth, Credentials, without_credentials};
use crate::options::files::FileOrStream;
use options::{Options, OptionsError, PRESETS};

/// The maximum size of a result file, in bytes. That is enough for the timeline of a run of several weeks.
const RESULT_LEN_MAX: u64 = 256 << 20;
/// The text that replaces the value of `--auth` in a report.
const REDACTED: &str = "REDACTED";

const AUTH_HELP: &str = "Credentials for every session, as in digest:user:password or sasl:user:password. Kerberos is not \
    supported. Other users can see this option in the process list, so prefer --auth-file. [environment: RINGKEEPER_AUTH]";

/// Measure the latency and throughput of ZooKeeper-compatible servers.
///
/// By default, operations start at a fixed rate regardless of how fast the server responds (open loop), and latency is
/// measured from each operation's scheduled start. With --outstanding, a session starts its next operation when an
/// earlier one completes (closed loop). That finds the maximum throughput, but hides queueing delay.
///
/// The benchmark works below its own znode, which it deletes at the end. Ctrl-C stops it early and reports the results
/// so far.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(mut_arg("auth", |option| option.global(false).help(AUTH_HELP)), mut_arg("auth_file", |option| option.global(false)))]
#[command(after_help = "Examples:
  ringkeeper bench --rate 4000 --mix set
      Send 4,000 sets per second for 10 s to the server on this host
  ringkeeper bench --server one.example:2181,two.example:2181 --sessions 64 --outstanding 16 --mix get=3,set=1
      Measure the maximum throughput of gets and sets on two members
  ringkeeper bench --preset ycsb-a --threads 4 --generators 2 --run first --server one.example:2181
      Share YCSB's workload A with a second generator, which runs the same command
  ringkeeper bench --find-max 5ms --time 3s --mix set
      Find the highest rate of sets with a p99 latency of at most 5 ms
  ringkeeper bench --preset paper --json one.json
      Run the experiment from the ZooKeeper paper, and save the result
  ringkeeper bench --time 30s --session-timeout 6s --fault '10s=kill -9 1234' --html failover.html
      Kill a member after 10 s, and chart the effect on clients
  ringkeeper bench report one.json other.json --html both.html
      Compare two saved results")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    report: Option<BenchSubcommand>,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    credentials: Credentials,
    /// Read options from a TOML file whose keys are the long names of the options from --server to --fault, as in mix =
    /// "set". Options on the command line take precedence.
    #[arg(long, value_name = "FILE")]
    file: Option<FileOrStream>,
    /// Use a predefined workload. The command line and --file override its options.
    #[arg(long, value_name = "NAME", value_parser = PossibleValuesParser::new(PRESETS.map(|(name, _)| name)))]
    preset: Option<String>,
    /// Directory in which to measure fsync latency for the report. If the server runs on this host, use its data
    /// directory. [default: .]
    #[arg(long, value_name = "DIRECTORY")]
    disk: Option<PathBuf>,
    /// Write the result as JSON, with latencies in ns. Without FILE, or with -, print it instead of the table.
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = DASH)]
    json: Option<FileOrStream>,
    /// Write an HTML report with the metrics, percentile curves and timelines. With -, it replaces the table.
    #[arg(long, value_name = "FILE")]
    html: Option<FileOrStream>,
    /// Write an HdrHistogram log, with one histogram per operation and second. With -, it replaces the table.
    #[arg(long, value_name = "FILE")]
    hdr: Option<FileOrStream>,
}

#[derive(Debug, Subcommand)]
enum BenchSubcommand {
    /// Compare the results of earlier runs side by side.
    Report {
        /// Result files written by --json. One may be - for standard input.
        #[arg(required = true, value_name = "RESULT")]
        results: Vec<FileOrStream>,
        /// Write an HTML report with the metrics, percentile curves and timelines. With -, it replaces the table.
        #[arg(long, value_name = "FILE")]
        html: Option<FileOrStream>,
    },
}

/// Runs the benchmark or the comparison, and exits with 0 if there is a result. The result goes to stdout, and progress
/// and warnings go to stderr.
pub(crate) fn run(arguments: Arguments) -> ExitCode {
    let outcome = match arguments.report {
        Some(BenchSubcommand::Report { results, html }) => compare(&results, html.as_deref()),
        None => measure(arguments),
    };
    match outcome {
        Ok(()) => Exit::Success.into(),
        Err(error) => fail(error.exit(), error),
    }
}

/// Why there is no result, or why it cannot be written.
#[derive(Debug, thiserror::Error)]
enum BenchError {
    #[error(transparent)]
    Options(#[from] OptionsError),
    #[error("bench does not support Kerberos; pass digest or sasl credentials, or a --tls-key")]
    Kerberos,
    #[error("only one of --json, --html and --hdr can go to standard output; name a file for the others")]
    SharedStdout,
    #[error("{}: {source}", .path.display())]
    File { path: PathBuf, source: io::Error },
    /// The load generator has failed. Holds the result of [`describe`].
    #[error("{0}")]
    Load(String),
    #[error("no result: no rate met the p99 target, or the benchmark was interrupted")]
    NoResult,
    /// Stdout cannot be written.
    #[error("{0}")]
    Print(output::stdout::PrintError),
}

impl BenchError {
    fn exit(&self) -> Exit {
        match self {
            BenchError::Options(_) | BenchError::Kerberos | BenchError::SharedStdout | BenchError::File { .. } => {
                Exit::Configuration
            }
            BenchError::Load(_) | BenchError::NoResult | BenchError::Print(_) => Exit::Unexpected,
        }
    }
}

/// Returns a function that converts an I/O error on `path`.
fn file_error(path: &Path) -> impl Fn(io::Error) -> BenchError + '_ {
    |source| BenchError::File {
        path: path.to_owned(),
        source,
    }
}

/// Prints saved results side by side, each named after its file.
fn compare(results: &[FileOrStream], html: Option<&Path>) -> Result<(), BenchError> {
    let read = |path: &FileOrStream| {
        let report = read_report(path).map_err(file_error(path))?;
        let name = path
            .file_stem()
            .unwrap_or(path.as_os_str())
            .to_string_lossy()
            .into_owned();
        Ok((name, report))
    };

    let reports = results.iter().map(read).collect::<Result<Vec<_>, BenchError>>()?;
    let named: Vec<_> = reports.iter().map(|(name, report)| (name.as_str(), report)).collect();
    if !html.is_some_and(is_dash) {
        Destination::Stdout.write(&Comparison(&named).to_string())?;
    }
    if let Some(html) = Destination::check(html)? {
        html.write(&page(&named))?;
    }
    Ok(())
}

fn read_report(path: &Path) -> io::Result<Report> {
    let bytes = user_file::read(path, RESULT_LEN_MAX)?;
    let text = user_file::text(&bytes)?;
    Ok(serde_json::from_str(&text)?)
}

/// Runs the benchmark, and writes its result to every output that the options select.
fn measure(arguments: Arguments) -> Result<(), BenchError> {
    let options = merge_options(
        arguments.options,
        arguments.file.as_deref(),
        arguments.preset.as_deref(),
    )?;
    let access = access(&options, arguments.credentials)?;
    let mut load = options.load()?;
    load.prepare_fault = without_credentials;

    // Check the output files first, so that an invalid path does not waste a whole run.
    let hdr = arguments.hdr.as_deref();
    let outputs = Outputs::check(arguments.html.as_deref(), arguments.json.as_deref(), hdr)?;
    if let Some(path) = hdr {
        let log = if is_dash(path) {
            HdrLog::on_stdout()
        } else {
            HdrLog::create(path)
        };
        load.log = Some(Arc::new(log.map_err(file_error(path))?));
    }
    let host = read_host(arguments.disk.as_deref(), &load)?;

    stop_on_signals(&load);
    let finished = load.run_with(&access, &ProgressLine::new().listener());
    // An error here is reported last, so that the other outputs are still written.
    let hdr_log_result = match (load.log.take().and_then(Arc::into_inner), &arguments.hdr) {
        (Some(log), Some(path)) => log.finish().map_err(file_error(path)),
        _ => Ok(()),
    };
    let describe = |error| BenchError::Load(describe(&error, finished.leftover.as_deref(), &access));
    let error = finished.error.map(describe);
    if finished.outcomes.is_empty() {
        return Err(error.unwrap_or(BenchError::NoResult));
    }

    let measurements = finished.outcomes.iter().map(Measurement::from).collect();
    let report = Report {
        command: command_line(),
        host,
        measurements,
    };
    outputs.write(&report)?;
    error.map_or(hdr_log_result, Err)
}

/// Where one form of the result goes.
enum Destination {
    Stdout,
    File(OutputFile),
}

impl Destination {
    /// Checks the path of an output option, if that was given.
    fn check(path: Option<&Path>) -> Result<Option<Destination>, BenchError> {
        let Some(path) = path else { return Ok(None) };
        if is_dash(path) {
            return Ok(Some(Destination::Stdout));
        }
        let file = OutputFile::check(path).map_err(file_error(path))?;
        Ok(Some(Destination::File(file)))
    }

    fn write(&self, text: &str) -> Result<(), BenchError> {
        match self {
            Destination::Stdout => print(format!("{text}\n")).map_err(BenchError::Print),
            Destination::File(file) => file.write(text).map_err(file_error(file.path())),
        }
    }
}

/// Where the report goes.
struct Outputs {
    html: Option<Destination>,
    json: Option<Destination>,
    /// Whether stdout gets the table, because no option has selected it.
    prints_table: bool,
}

impl Outputs {
    /// Checks the paths of `--html` and `--json`, and that at most one option selects stdout.
    fn check(html: Option<&Path>, json: Option<&Path>, hdr: Option<&Path>) -> Result<Outputs, BenchError> {
        let on_stdout = [html, json, hdr]
            .into_iter()
            .flatten()
            .filter(|path| is_dash(path))
            .count();
        if on_stdout > 1 {
            return Err(BenchError::SharedStdout);
        }
        Ok(Outputs {
            html: Destination::check(html)?,
            json: Destination::check(json)?,
            prints_table: on_stdout == 0,
        })
    }

    /// Prints the report and its warnings, and writes each output, even if another one fails.
    fn write(self, report: &Report) -> Result<(), BenchError> {
        let mut written = Ok(());
        if self.prints_table {
            written = Destination::Stdout.write(&report.to_string());
        } else {
            for missed in report.missed_rates() {
                errln!("WARNING: {missed}");
            }
        }
        for measurement in &report.measurements {
            if let Some(doubt) = &measurement.generator.doubt {
                errln!("WARNING: {doubt}");
            }
        }

        if let Some(json) = self.json {
            written = json.write(&json_line(&report.to_json())).and(written);
        }
        if let Some(html) = self.html {
            // The report's name is empty, because names only serve to distinguish several reports on one page.
            written = html.write(&page(&[("", report)])).and(written);
        }
        written
    }
}

/// Completes the options of the command line from the file, the preset and the environment, in this order.
fn merge_options(mut options: Options, file: Option<&Path>, preset: Option<&str>) -> Result<Options, OptionsError> {
    if let Some(path) = file {
        options = options.or(Options::read(path)?);
    }
    if let Some(name) = preset {
        options = options.or(Options::preset(name));
    }
    Ok(options.or_environment())
}

/// Describes this host, with the fsync latency in `disk`. Without `disk`, the latency is measured in the current
/// directory, and is omitted if that fails.
fn read_host(disk: Option<&Path>, load: &Load) -> Result<Host, BenchError> {
    let pause = load.pace.mean_interval();
    if let Some(directory) = disk {
        return Host::read(Some(directory), pause).map_err(file_error(directory));
    }
    Host::read(Some(Path::new(".")), pause)
        .or_else(|_| Host::read(None, pause))
        .map_err(file_error(Path::new("/proc")))
}

/// Returns the credentials and the chroot of the benchmark's sessions.
fn access(options: &Options, credentials: Credentials) -> Result<Access, BenchError> {
    let identities = match credentials.0 {
        // Fetching a ticket blocks, which would delay all other sessions and distort their latencies.
        Some(auth) if auth.scheme == KERBEROS => return Err(BenchError::Kerberos),
        Some(Auth { scheme, secret }) => vec![(scheme.into(), secret.as_bytes().into())],
        None => Vec::new(),
    };
    Ok(Access {
        identities,
        chroot: options.connect_string()?.chroot,
    })
}

/// Explains why the load generator has failed, and what it may have left behind.
fn describe(error: &LoadError, leftover: Option<&str>, Access { chroot, .. }: &Access) -> String {
    match (error, leftover) {
        (LoadError::NoChroot, _) => format!("{chroot}: {error}"),
        (LoadError::Session { server, .. }, _) if let Some(diagnosis) = diagnose_port(*server) => {
            format!("{server}: {diagnosis}")
        }
        (_, Some(parent)) => format!(
            "{}; the benchmark's znodes in {parent} may not have been deleted",
            with_cause(error)
        ),
        (_, None) => with_cause(error).to_string(),
    }
}

fn diagnose_port(server: SocketAddr) -> Option<Diagnosis> {
    let server = Address {
        host: server.ip().to_string().into(),
        port: server.port(),
    };
    diagnose(&server, Port::Client, transport::process_wide())
}

/// Installs signal handlers. The first signal stops the benchmark, which still deletes its znodes. The second exits
/// immediately.
fn stop_on_signals(load: &Load) {
    let exit_code = 1;
    for signal in [SIGINT, SIGTERM] {
        // If registration fails, a signal kills the process at once and the znodes remain.
        let _ = flag::register_conditional_shutdown(signal, exit_code, Arc::clone(&load.stop));
        let _ = flag::register(signal, Arc::clone(&load.stop));
    }
}

/// Returns this process's command line, quoted for a shell and without the credentials.
fn command_line() -> String {
    let mut words = Vec::new();
    let mut follows_auth = false;
    for word in env::args_os() {
        let word = word.to_string_lossy();
        if follows_auth {
            words.push(REDACTED.to_owned());
        } else if word.starts_with("--auth=") {
            words.push(format!("--auth={REDACTED}"));
        } else {
            let quoted = shlex::try_quote(&word).expect("an argument has no zero byte");
            words.push(quoted.into_owned());
        }
        follows_auth = word == "--auth";
    }
    words.join(" ")
}

/// Shows progress: a status line that is updated in place on a terminal, and one line per phase otherwise.
struct ProgressLine {
    bar: ProgressBar,
}

impl ProgressLine {
    fn new() -> ProgressLine {
        let style = ProgressStyle::with_template("{elapsed:>4} {wide_msg}").expect("a constant template");
        let bar = ProgressBar::new_spinner().with_style(style);
        ProgressLine { bar }
    }

    fn listener(&self) -> impl Fn(Progress<'_>) + '_ {
        |progress| match progress {
            Progress::Phase(phase) if self.bar.is_hidden() => errln!("{phase}"),
            Progress::Phase(phase) => self.bar.set_message(phase.to_string()),
            Progress::Steps(phase, done, Some(total)) => self.bar.set_message(format!("{phase}: {done} of {total}")),
            Progress::Steps(phase, done, None) => self.bar.set_message(format!("{phase}: {done}")),
            Progress::Second(second) => self.bar.set_message(format!("measuring: {second}")),
            Progress::Tried(rate, p99, answers) => {
                let p99_ms = p99.as_secs_f64() * 1e3;
                self.print(&format!("{rate:.0}/s: p99 {}{p99_ms:.3} ms", mark(0.99, answers)));
            }
            Progress::Joined(number, count) => self.print(&format!("this is generator {number} of {count}")),
        }
    }

    /// Prints a line that stays.
    fn print(&self, text: &str) {
        self.bar.suspend(|| {
            errln!("{text}");
            // Flush before the status line is redrawn.
            logging::flush();
        });
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

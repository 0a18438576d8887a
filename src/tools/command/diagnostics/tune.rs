//! `tune`: checks the host for a server with a given configuration, or generates files that set the host up.
//!
//! Invariant: the host is never changed. Timing uses temporary files that are removed afterwards, and generated files
//! go only to the directory that the user names.

mod report;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs, io};

use clap::Args;
use config::Config;
use output::cause::with_cause;
use output::errln;
use output::stdout::print;
use server::executor::client_ports::accept_queue;
use tuning::host::{self, Finding};
use tuning::profile::{self, ProfileFile, Service};
use tuning::setup::Setup;
use tuning::shell::quoted;
use tuning::{Machine, Plan, knobs, systemd};

use crate::error::fail;
use crate::exit::Exit;
use crate::huge_pages;
use crate::options::defines::Defines;
use crate::preflight;
use crate::servers::check_config::{print_warnings, report_invalid};
use crate::servers::server::load_and_plan;
use report::{HostMeasurements, TuneReport};

/// Find host settings that make commits slow or unsafe, and show how to fix them.
///
/// For each problem, the report shows the current setting, its impact, and the command that fixes it. The check
/// measures fsync and wake-up latency, takes about a second, and changes nothing.
///
/// Exits with 0 if there are no problems, 1 if there are, 2 if the configuration is invalid, and 3 if a data directory
/// cannot be used.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringkeeper tune /etc/zookeeper/zoo.cfg
      Check this host
  ringkeeper tune --write profile /etc/zookeeper/zoo.cfg
      Write a systemd unit, sysctl settings and udev rules to ./profile, and print how to install them")]
pub(crate) struct Arguments {
    #[command(flatten)]
    defines: Defines,
    /// Instead of checking the host, write files that set it up for the server to this directory.
    #[arg(long, value_name = "DIRECTORY")]
    write: Option<PathBuf>,
    /// Let --write replace existing files.
    #[arg(long, requires = "write")]
    overwrite: bool,
    /// Configuration file of the server.
    #[arg(value_name = "zoo.cfg")]
    path: Option<PathBuf>,
}

/// Why the files for a service cannot be written.
#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error("cannot determine the path of this executable: {0}")]
    Executable(io::Error),
    #[error("cannot determine the current directory: {0}")]
    CurrentDirectory(io::Error),
    #[error("{0:?} contains a line break, which a systemd unit cannot represent")]
    LineBreak(String),
    #[error(
        "the service would keep files in {}, but the host deletes the files there; use a lasting directory, such as \
         /var/lib/ringkeeper for the data and /etc/ringkeeper for zoo.cfg",
        .0.display()
    )]
    Temporary(PathBuf),
    #[error("{} already exists; use --overwrite to replace it", .0.display())]
    Exists(PathBuf),
    #[error("{}: {source}", .path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// Prints the report to stdout or, with `--write`, the installation instructions.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    // The report judges this process as if it were the server.
    huge_pages::decline();
    for warning in arguments.defines.warnings() {
        errln!("warning: {warning}");
    }
    let (plan, loaded) = match load_and_plan(arguments.path.as_deref(), &arguments.defines) {
        Ok(planned) => planned,
        Err(error) => return report_invalid(error).into(),
    };
    print_warnings(&loaded.warnings);
    let config = loaded.config;

    let unmet = preflight::unmet_requirements(&config, &plan);
    // Inspect the data directories only if the host has no fatal finding, which could make them unusable. The report
    // includes such a finding.
    if preflight::exit_for(&unmet).is_none()
        && let Err(error) = preflight::inspect(&config)
    {
        return fail(preflight::exit_for_error(&error), with_cause(&error));
    }

    let (exit, text) = match &arguments.write {
        None => host_report(&config, &plan, unmet),
        Some(directory) => match write(directory, arguments, &config, &plan) {
            Ok(instructions) => (Exit::Success, instructions),
            Err(error @ WriteError::Temporary(_)) => return fail(Exit::DataDirectory, error),
            Err(error) => return fail(Exit::Unexpected, error),
        },
    };
    match print(&text) {
        Ok(()) => exit.into(),
        Err(error) => fail(Exit::Unexpected, error),
    }
}

/// Returns the data directories. The log directory is first, because fsync latency is measured there.
fn directories(config: &Config) -> Vec<PathBuf> {
    let mut directories = vec![config.local.data_log_dir.clone(), config.local.data_dir.clone()];
    directories.dedup();
    directories
}

/// Returns the audit log, unless it is a device such as /dev/stdout.
fn audit_file(config: &Config) -> Option<&Path> {
    let file = config.local.audit.as_ref()?.file.as_deref()?;
    let is_device = file.starts_with("/dev") && !file.starts_with("/dev/shm");
    (!is_device && !file.starts_with("/proc")).then_some(file)
}

/// Returns the path that the unit must make writable for a log file. This is the file's directory, because rotation
/// replaces the file. For a file in the root directory, it is the file itself.
fn writable_for(file: &Path) -> PathBuf {
    file.parent()
        .filter(|folder| folder.parent().is_some())
        .unwrap_or(file)
        .to_owned()
}

/// Checks the host, and returns the exit code and the report.
pub(crate) fn host_report(config: &Config, plan: &Plan, unmet: Vec<Finding>) -> (Exit, String) {
    let setup = Setup::read(&directories(config));
    let fatal_exit = preflight::exit_for(&unmet);
    let report = TuneReport {
        plan: plan.to_string(),
        copies: config::auto_limits::Copies::of(plan),
        measurements: HostMeasurements::measure(&setup.volumes[0].directory),
        unmet,
        knobs: knobs::evaluate(&setup, &Machine::read(), plan, accept_queue(&config.local)),
    };
    let exit = if report.problem_count() == 0 {
        Exit::Success
    } else {
        Exit::Unexpected
    };
    (fatal_exit.unwrap_or(exit), report.to_string())
}

/// Writes the files and returns how to install them.
fn write(directory: &Path, arguments: &Arguments, config: &Config, plan: &Plan) -> Result<String, WriteError> {
    let service = service(arguments, config, plan)?;
    let files = profile::files(&service, &Setup::read(&directories(config)), &Machine::read());
    let existing = files
        .iter()
        .map(|file| directory.join(file.name))
        .find(|path| path.exists());
    if let Some(path) = existing
        && !arguments.overwrite
    {
        return Err(WriteError::Exists(path));
    }

    let failed = |path: &Path, source| WriteError::Io {
        path: path.to_owned(),
        source,
    };
    fs::create_dir_all(directory).map_err(|error| failed(directory, error))?;

    let mut instructions = String::from("files written; to install them, run:\n");
    instructions += &user_instructions(config, plan);
    for file in files {
        let ProfileFile {
            name,
            folder,
            text,
            activation,
        } = file;
        let path = directory.join(name);
        fs::write(&path, text).map_err(|error| failed(&path, error))?;
        instructions += &format!("  sudo cp {} {folder}/ && sudo {activation}\n", quoted(&path));
    }
    Ok(instructions)
}

/// Returns the commands that create the service's user, and give it the data directories and the audit log.
fn user_instructions(config: &Config, plan: &Plan) -> String {
    let mut instructions = String::from("  sudo useradd --system ringkeeper\n");
    for data_directory in preflight::host_requirements(config, plan).directories {
        instructions += &format!("  {}\n", data_directory.give_to("ringkeeper"));
    }

    if let Some(file) = audit_file(config) {
        instructions += &match file.parent().filter(|folder| !folder.exists()) {
            Some(folder) => format!("  sudo install -d -o ringkeeper {}\n", quoted(folder)),
            None => format!("  sudo touch {0} && sudo chown ringkeeper {0}\n", quoted(file)),
        };
    }
    instructions
}

/// Describes a service that runs this binary with the same configuration and properties.
fn service(arguments: &Arguments, config: &Config, plan: &Plan) -> Result<Service, WriteError> {
    let program = env::current_exe().map_err(WriteError::Executable)?;
    let current_dir = env::current_dir().map_err(WriteError::CurrentDirectory)?;
    let local = &config.local;
    // Without a zoo.cfg, the data directory is relative to the working directory.
    let folder = if local.file.is_none() {
        current_dir
    } else {
        PathBuf::from("/")
    };

    let mut words = vec!["server".to_owned()];
    for define in arguments.defines.properties() {
        words.push(format!("-D{}={}", define.name, define.value));
    }
    if let Some(file) = &local.file {
        words.push(file.to_string_lossy().into_owned());
    }

    let mut writable = directories(config);
    if let Some(file) = audit_file(config) {
        writable.push(writable_for(file));
    }

    let service = Service {
        program,
        arguments: words,
        folder,
        directories: writable,
        configuration: local.file.clone(),
        descriptors: host::descriptors_wanted(&preflight::host_requirements(config, plan)),
        accept_queue: accept_queue(local),
    };
    check_fits_unit(&service)?;
    check_lasting(&service)?;
    Ok(service)
}

/// Fails if the unit would make a temporary directory writable. The packaged unit keeps those read-only.
fn check_lasting(service: &Service) -> Result<(), WriteError> {
    let mut paths = profile::writable_paths(service).into_iter();
    match paths.find(|path| host::is_in_temporary_directory(path)) {
        Some(path) => Err(WriteError::Temporary(path.to_owned())),
        None => Ok(()),
    }
}

/// Fails if a systemd unit cannot represent one of the service's paths or arguments.
fn check_fits_unit(service: &Service) -> Result<(), WriteError> {
    let paths = service.directories.iter().chain([&service.program, &service.folder]);
    let paths = paths.map(|path| path.to_string_lossy().into_owned());
    let mut words = paths.chain(service.arguments.iter().cloned());
    match words.find(|word| !systemd::fits(word)) {
        Some(word) => Err(WriteError::LineBreak(word)),
        None => Ok(()),
    }
}

//! `tune`: checks the host for a server with a given configuration, or generates files that set the host up.
//!
//! Invariant: the host is never changed. Timing uses temporary files that are removed afterwards, and generated files
//! go only to the directory that the user names.

mod report;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs};

use clap::Args;
use config::{Config, LoadError, LoadedConfig};
use output::cause::with_cause;
use output::errln;
use output::stdout::print;
use server::executor::connections::accept_queue;
use tuning::host::{self, Finding};
use tuning::profile::{self, ProfileFile, Service};
use tuning::setup::Setup;
use tuning::shell::quoted;
use tuning::{Machine, Plan, knobs, systemd};

use crate::command::exit::Exit;
use crate::command::options::defines::Defines;
use crate::command::preflight;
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
pub struct Arguments {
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

/// Prints the report to stdout or, with `--write`, the installation instructions.
pub fn run(arguments: &Arguments) -> ExitCode {
    for warning in arguments.defines.warnings() {
        errln!("warning: {warning}");
    }
    let loaded = config::load(arguments.path.as_deref(), &arguments.defines.properties());
    let (plan, config) = match loaded.and_then(|loaded| Ok((crate::command::servers::server::plan(&loaded)?, loaded))) {
        Ok((plan, LoadedConfig { config, warnings, .. })) => {
            for warning in warnings.iter() {
                errln!("warning: {warning}");
            }
            (plan, config)
        }
        Err(LoadError { problems, warnings }) => {
            for warning in warnings.iter() {
                errln!("warning: {warning}");
            }
            for problem in problems.iter() {
                errln!("error: {problem}");
            }
            return Exit::Configuration.into();
        }
    };
    let unmet = preflight::unmet_requirements(&config, &plan);
    let stops = preflight::exit_for(&unmet);
    // After a fatal host finding, the directories may be unusable. The report below includes that finding.
    if let Some(error) = stops.is_none().then(|| preflight::inspect(&config).err()).flatten() {
        errln!("error: {}", with_cause(&error));
        return preflight::exit_for_error(&error).into();
    }
    let outcome = match &arguments.write {
        None => Ok(host_report(&config, &plan, unmet)),
        Some(directory) => {
            write(directory, arguments, &config, &plan).map(|instructions| (Exit::Success, instructions))
        }
    };
    match outcome.and_then(|(exit, instructions)| print(&instructions).map(|()| exit)) {
        Ok(exit) => exit.into(),
        Err(error) => {
            errln!("error: {error}");
            Exit::Unexpected.into()
        }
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
    (!file.starts_with("/dev") && !file.starts_with("/proc")).then_some(file)
}

/// Returns the path that the unit must allow for writing a log file. That is its directory, because rotation replaces the file,
/// but never the root directory.
fn writable_for(file: &Path) -> PathBuf {
    file.parent()
        .filter(|folder| folder.parent().is_some())
        .unwrap_or(file)
        .to_owned()
}

/// Checks the host, and returns the exit code and the report.
pub fn host_report(config: &Config, plan: &Plan, unmet: Vec<Finding>) -> (Exit, String) {
    let setup = Setup::read(&directories(config));
    let stops = preflight::exit_for(&unmet);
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
    (stops.unwrap_or(exit), report.to_string())
}

/// Writes the files and returns how to install them.
fn write(directory: &Path, arguments: &Arguments, config: &Config, plan: &Plan) -> Result<String, String> {
    let service = service(arguments, config, plan)?;
    let files = profile::files(&service, &Setup::read(&directories(config)), &Machine::read());
    let taken = files
        .iter()
        .map(|file| directory.join(file.name))
        .find(|path| path.exists());
    if let Some(path) = taken.filter(|_| !arguments.overwrite) {
        return Err(format!(
            "{} already exists; use --overwrite to replace it",
            path.display()
        ));
    }
    fs::create_dir_all(directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let mut instructions = String::from("files written; to install them, run:\n  sudo useradd --system ringkeeper\n");
    for data_directory in preflight::host_requirements(config, plan).directories {
        instructions += &format!("  {}\n", data_directory.give_to("ringkeeper"));
    }
    if let Some(file) = audit_file(config) {
        instructions += &match file.parent().filter(|folder| !folder.exists()) {
            Some(folder) => format!("  sudo install -d -o ringkeeper {}\n", quoted(folder)),
            None => format!("  sudo touch {0} && sudo chown ringkeeper {0}\n", quoted(file)),
        };
    }
    for ProfileFile {
        name,
        folder,
        text,
        activation,
    } in files
    {
        let path = directory.join(name);
        fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
        instructions += &format!("  sudo cp {} {folder}/ && sudo {activation}\n", quoted(&path));
    }
    Ok(instructions)
}

/// Describes a service that runs this binary with the same configuration and properties.
fn service(arguments: &Arguments, config: &Config, plan: &Plan) -> Result<Service, String> {
    let program =
        env::current_exe().map_err(|error| format!("cannot determine the path of this executable: {error}"))?;
    let folder = env::current_dir().map_err(|error| format!("cannot determine the current directory: {error}"))?;
    let local = &config.local;
    let mut words = vec!["server".to_owned()];
    words.extend(
        arguments
            .defines
            .properties()
            .iter()
            .map(|define| format!("-D{}={}", define.name, define.value)),
    );
    words.extend(local.file.iter().map(|path| path.to_string_lossy().into_owned()));
    let service = Service {
        program,
        arguments: words,
        // Without a zoo.cfg, the data directory is relative to the working directory.
        folder: if local.file.is_none() {
            folder
        } else {
            PathBuf::from("/")
        },
        directories: directories(config)
            .into_iter()
            .chain(audit_file(config).map(writable_for))
            .collect(),
        configuration: local.file.clone(),
        descriptors: host::descriptors_wanted(&preflight::host_requirements(config, plan)),
        accept_queue: accept_queue(local),
    };
    let paths = service.directories.iter().chain([&service.program, &service.folder]);
    let mut names = paths
        .map(|path| path.to_string_lossy().into_owned())
        .chain(service.arguments.iter().cloned());
    let broken = names.find(|name| !systemd::fits(name));
    drop(names);
    match broken {
        Some(name) => Err(format!(
            "{name:?} contains a line break, which a systemd unit cannot represent"
        )),
        None => Ok(service),
    }
}

//! `tune`: what is wrong with this host for a server with this configuration, and files that set it up for one.
//!
//! Invariant  the host stays as it is: facts are read, times are taken with files that are gone afterwards, and what is
//!            written goes to the directory that was named.

mod report;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, fs};

use clap::Args;
use cli::command::exit::Exit;
use config::{Config, LoadError, Loaded};
use output::answer::print;
use output::cause::with_cause;
use output::errln;
use server::serve::connection::tasks::accept_queue;
use tuning::host::{self, Finding};
use tuning::profile::{self, File, Service};
use tuning::setup::Setup;
use tuning::shell::quoted;
use tuning::{Machine, Plan, knobs, systemd};

use super::defines::Defines;
use super::refusal;
use report::{Figures, Report};

/// Says what makes commits slow or unsafe on this host, and what mends it.
///
/// For a server with this configuration: what was found, what it costs, and the command that mends it. It times the disk's syncs
/// and wake-ups, which takes about a second, and changes nothing. Exits with 0 when nothing is wrong, with 1 when something is, with 2 when the configuration is, and with 3 when a server
/// could not use its data directories.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringkeeper tune /etc/zookeeper/zoo.cfg
      says what is wrong with this host
  ringkeeper tune --write profile /etc/zookeeper/zoo.cfg
      writes a systemd unit, sysctl settings and udev rules for this server to ./profile, and says how to install them")]
pub(super) struct Arguments {
    #[command(flatten)]
    defines: Defines,
    /// Writes files that set this host up for the server to a directory, in place of looking for what is wrong.
    #[arg(long, value_name = "DIRECTORY")]
    write: Option<PathBuf>,
    /// Replaces files that --write finds there.
    #[arg(long, requires = "write")]
    overwrite: bool,
    /// A ZooKeeper configuration.
    #[arg(value_name = "zoo.cfg")]
    path: Option<PathBuf>,
}

/// Prints what was found, or what was written and how to install it, to standard output.
pub(super) fn run(arguments: &Arguments) -> ExitCode {
    arguments.defines.warnings().for_each(|warning| errln!("warning: {warning}"));
    let loaded = config::load(arguments.path.as_deref(), &arguments.defines.properties());
    let (plan, config) = match loaded.and_then(|loaded| Ok((super::server::plan(&loaded)?, loaded))) {
        Ok((plan, Loaded { config, warnings, .. })) => {
            warnings.iter().for_each(|warning| errln!("warning: {warning}"));
            (plan, config)
        }
        Err(LoadError { problems, warnings }) => {
            warnings.iter().for_each(|warning| errln!("warning: {warning}"));
            problems.iter().for_each(|problem| errln!("error: {problem}"));
            return Exit::Configuration.into();
        }
    };
    let lacks = refusal::lacks(&config, &plan);
    let stops = refusal::exit_for(&lacks);
    // Without a ring nobody can look; what the host lacks is said below.
    if let Some(error) = stops.is_none().then(|| refusal::inspect(&config).err()).flatten() {
        errln!("error: {}", with_cause(&error));
        return refusal::exit_for_error(&error).into();
    }
    let outcome = match &arguments.write {
        None => Ok(look(&config, &plan, lacks)),
        Some(directory) => write(directory, arguments, &config, &plan).map(|said| (Exit::Success, said)),
    };
    match outcome.and_then(|(exit, said)| print(&said).map(|()| exit)) {
        Ok(exit) => exit.into(),
        Err(complaint) => {
            errln!("error: {complaint}");
            Exit::Unexpected.into()
        }
    }
}

/// The log's directory first: syncs are timed there.
fn directories(config: &Config) -> Vec<PathBuf> {
    let mut directories = vec![config.local.data_log_dir.clone(), config.local.data_dir.clone()];
    directories.dedup();
    directories
}

/// What is wrong with this host, and all else that was looked at.
pub(super) fn look(config: &Config, plan: &Plan, lacks: Vec<Finding>) -> (Exit, String) {
    let setup = Setup::read(&directories(config));
    let stops = refusal::exit_for(&lacks);
    let report = Report {
        plan: plan.to_string(),
        figures: Figures::take(&setup.volumes[0].directory),
        lacks,
        knobs: knobs::judge(&setup, &Machine::read(), plan, accept_queue(&config.local)),
    };
    let exit = if report.wrong_count() == 0 { Exit::Success } else { Exit::Unexpected };
    (stops.unwrap_or(exit), report.to_string())
}

/// Writes the files and returns how to install them.
fn write(directory: &Path, arguments: &Arguments, config: &Config, plan: &Plan) -> Result<String, String> {
    let service = service(arguments, config, plan)?;
    let files = profile::files(&service, &Setup::read(&service.directories), &Machine::read());
    let taken = files.iter().map(|file| directory.join(file.name)).find(|path| path.exists());
    if let Some(path) = taken.filter(|_| !arguments.overwrite) {
        return Err(format!("{} is there already; --overwrite replaces it", path.display()));
    }
    fs::create_dir_all(directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let mut said = String::from("written; to install it:\n  sudo useradd --system ringkeeper\n");
    for place in refusal::needs(config, plan).directories {
        said += &format!("  {}\n", place.give_to("ringkeeper"));
    }
    for File { name, folder, text, activation } in files {
        let path = directory.join(name);
        fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
        said += &format!("  sudo cp {} {folder}/ && sudo {activation}\n", quoted(&path));
    }
    Ok(said)
}

/// This program as a service, with the same configuration and settings.
fn service(arguments: &Arguments, config: &Config, plan: &Plan) -> Result<Service, String> {
    let program = env::current_exe().map_err(|error| format!("the program's own path is not known: {error}"))?;
    let folder = env::current_dir().map_err(|error| format!("the current directory is not known: {error}"))?;
    let local = &config.local;
    let mut words = vec!["server".to_owned()];
    words.extend(arguments.defines.properties().iter().map(|define| format!("-D{}={}", define.name, define.value)));
    words.extend(local.file.iter().map(|path| path.to_string_lossy().into_owned()));
    let service = Service {
        program,
        arguments: words,
        // Without a zoo.cfg the data is where the server is started.
        folder: if local.file.is_none() { folder } else { PathBuf::from("/") },
        directories: directories(config),
        configuration: local.file.clone(),
        descriptors: host::descriptors_wanted(&refusal::needs(config, plan)),
        accept_queue: accept_queue(local),
    };
    let paths = service.directories.iter().chain([&service.program, &service.folder]);
    let mut names = paths.map(|path| path.to_string_lossy().into_owned()).chain(service.arguments.iter().cloned());
    let broken = names.find(|name| !systemd::fits(name));
    drop(names);
    match broken {
        Some(name) => Err(format!("a systemd unit cannot hold a line break, and there is one in {name:?}")),
        None => Ok(service),
    }
}

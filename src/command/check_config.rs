//! `check-config`: what a server would run with, and where each value comes from; or what is wrong with that, with the host or
//! with the data.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use cli::command::exit::Exit;
use config::{Config, Effective, LoadError, Loaded};
use output::cause::with_cause;
use output::errln;
use tuning::Plan;
use tuning::host::Severity;

use super::defines::Defines;
use super::refusal;

/// Shows every setting of a configuration with its origin, and says whether a server would start with them here.
///
/// Exits with 0 if so, with 2 if a setting is wrong, with 3 if a data directory cannot be used, and with 1 if the host lacks
/// something. Changes nothing, and a server may run.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ringkeeper check-config -Djute.maxbuffer=4194304 /etc/zookeeper/zoo.cfg
      lists one setting per line, as in: tickTime=2000  (/etc/zookeeper/zoo.cfg:1)")]
pub(super) struct Arguments {
    #[command(flatten)]
    defines: Defines,
    /// The configuration.
    #[arg(value_name = "zoo.cfg")]
    path: PathBuf,
}

/// Prints settings to standard output, warnings and errors to standard error.
pub(super) fn run(arguments: &Arguments) -> ExitCode {
    arguments.defines.warnings().for_each(|warning| errln!("warning: {warning}"));
    let loaded = config::load(Some(&arguments.path), &arguments.defines.properties());
    match loaded.and_then(|loaded| Ok((super::server::plan(&loaded)?, loaded))) {
        Ok((plan, Loaded { config, warnings, effective })) => {
            warnings.iter().for_each(|warning| errln!("warning: {warning}"));
            let shown = show(&effective);
            let would_start = judge(&config, &plan);
            // Settings that nobody can read are the lesser trouble.
            would_start.and(shown).map_or_else(ExitCode::from, |()| Exit::Success.into())
        }
        Err(LoadError { problems, warnings }) => {
            warnings.iter().for_each(|warning| errln!("warning: {warning}"));
            problems.iter().for_each(|problem| errln!("error: {problem}"));
            Exit::Configuration.into()
        }
    }
}

/// Whether a server would start here; what it would say else.
fn judge(config: &Config, plan: &Plan) -> Result<(), Exit> {
    let findings = refusal::lacks(config, plan);
    for finding in &findings {
        match finding.severity {
            Severity::Stops => errln!("error: {finding}"),
            Severity::Warns => errln!("warning: {finding}"),
        }
    }
    if let Some(exit) = refusal::exit_for(&findings) {
        return Err(exit);
    }
    refusal::inspect(config).map_err(|error| {
        errln!("error: {}", with_cause(&error));
        refusal::exit_for_error(&error)
    })
}

fn show(effective: &[Effective]) -> Result<(), Exit> {
    match print(effective) {
        // Whoever read it has seen enough, as `head` does; the configuration is right nonetheless.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            errln!("error: cannot write the settings: {error}");
            Err(Exit::Unexpected)
        }
        _ => Ok(()),
    }
}

fn print(effective: &[Effective]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    for setting in effective {
        writeln!(out, "{setting}")?;
    }
    out.flush()
}

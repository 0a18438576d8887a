//! Shared setup for commands that work on the data of a stopped server.

use std::path::Path;
use std::process::ExitCode;

use config::{Config, LoadError};
use data_dir::offline::{owner, restored};
use data_dir::recovery;
use output::cause::with_cause;
use process::error::RunError;
use runtime::Driver;

use crate::exit::Exit;
use crate::options::defines::Defines;
use crate::preflight;
use crate::servers::server::{check_host, load_and_plan};

/// Loads the configuration, checks the host, runs `work` on the server's data directories, and passes its result to
/// `print_result`.
///
/// If root has started the command, `work` runs as the owner of the data. `work` must then use [`owner::as_caller`] to
/// access any other files.
pub(crate) fn run<T>(
    defines: &Defines,
    path: Option<&Path>,
    work: impl AsyncFnOnce(&Config) -> Result<T, RunError>,
    print_result: impl FnOnce(T),
) -> ExitCode {
    for warning in defines.warnings() {
        tracing::warn!("{warning}");
    }
    let (plan, mut config) = match load_and_plan(path, defines) {
        Ok((plan, loaded)) => (plan, loaded.config),
        Err(LoadError { problems, .. }) => {
            for problem in &problems {
                tracing::error!("{problem}");
            }
            return Exit::Configuration.into();
        }
    };

    // `run_with_files` always uses epoll. Select that driver, so that the host check does not fail on a requirement of
    // the driver that the server is configured to use.
    config.local.driver = Some(Driver::Epoll);
    if let Err(error) = owner::switch(&config) {
        return fail(&config, &error);
    }
    if let Err(exit) = check_host(&config, &plan) {
        advise(&config);
        return exit.into();
    }

    let warning = owner::foreign_directory_warning(&config).or_else(|| owner::new_data_warning(&config));
    // Finish any interrupted restore or `detach` first, because its result supersedes the data in the directories.
    let result = restored::finish(&config)
        .and_then(|()| recovery::refuse_stale_data(&config))
        .and_then(|()| runtime::run_with_files(work(&config))?);
    match result {
        Ok(result) => {
            print_result(result);
            if let Some(warning) = warning {
                tracing::warn!("{warning}");
            }
            Exit::Success.into()
        }
        Err(error) => fail(&config, &error),
    }
}

fn fail(config: &Config, error: &RunError) -> ExitCode {
    tracing::error!("{}", with_cause(error));
    advise(config);
    preflight::exit_for_error(error).into()
}

/// Logs what to do if the owner of the data may be the cause of a failure.
fn advise(config: &Config) {
    for advice in owner::advice(config).iter() {
        tracing::warn!("{advice}");
    }
}

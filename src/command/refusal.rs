//! What keeps a server from starting on this host and on its directories, for commands that only look: the same words and exit
//! codes as `server` has for it, and nothing is left behind.
//!
//! Absent     what a server that runs already has taken: its port, and the lock on its directories. And damage within the
//!            data, which shows when they are read through.

use cli::command::exit::Exit;
use config::Config;
use server::error::RunError;
use server::log::recovery;
use server::log::recovery::data_paths::DataPaths;
use tuning::Plan;
use tuning::host::{self, Finding, Needs, Severity, Subject};

/// What a server with this configuration and plan needs of the host.
pub(super) fn needs(config: &Config, plan: &Plan) -> Needs {
    let (local, paths) = (&config.local, DataPaths::new(config));
    let directory = |configured: &std::path::PathBuf, own| host::Directory { configured: configured.clone(), own };
    let mut directories = vec![directory(&local.data_dir, paths.base), directory(&local.data_log_dir, paths.log_base)];
    directories.dedup();
    Needs {
        executors: plan.executors.len(),
        connections_max: Some(local.max_cnxns).filter(|count| *count > 0),
        directories,
        create_directories: local.storage.create_directories,
    }
}

/// What the host lacks.
pub(super) fn lacks(config: &Config, plan: &Plan) -> Vec<Finding> {
    let mut findings = host::check(&needs(config, plan));
    findings.dedup();
    findings
}

/// The exit code, if what the host lacks keeps the server from starting.
pub(super) fn exit_for(findings: &[Finding]) -> Option<Exit> {
    let mut stopping = findings.iter().filter(|finding| finding.severity == Severity::Stops).peekable();
    stopping.peek()?;
    let only_directories = stopping.all(|finding| finding.subject == Subject::Directory);
    Some(if only_directories { Exit::DataDirectory } else { Exit::Unexpected })
}

/// Whether the directories hold what this server can start with. The host lacks nothing that stops it.
///
/// # Errors
/// As a start.
pub(super) fn inspect(config: &Config) -> Result<(), RunError> {
    runtime::run_with_files(recovery::inspect(config)).map_err(RunError::from).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(severity: Severity, subject: Subject) -> Finding {
        Finding { severity, subject, wrong: String::new(), mend: String::new() }
    }

    #[test]
    fn only_what_stops_us_ends_the_process_and_directories_have_their_own_code() {
        let warned = finding(Severity::Warns, Subject::Descriptors);
        let no_directory = finding(Severity::Stops, Subject::Directory);
        let no_ring = finding(Severity::Stops, Subject::IoUring);
        assert_eq!(exit_for(&[]), None);
        assert_eq!(exit_for(std::slice::from_ref(&warned)), None);
        assert_eq!(exit_for(&[warned, no_directory.clone()]), Some(Exit::DataDirectory));
        assert_eq!(exit_for(&[no_directory, no_ring]), Some(Exit::Unexpected));
    }
}

/// Returns the exit status for a server that failed to start, or stopped with an error.
pub(super) fn exit_for_error(error: &RunError) -> Exit {
    match error {
        RunError::DataDirectory(_) => Exit::DataDirectory,
        _ => Exit::Unexpected,
    }
}

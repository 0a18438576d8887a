//! Read-only checks of whether a server could start on this host with its data directories. They produce the same
//! messages and exit codes as `server`, and leave no files behind.
//!
//! The ports and directory locks are not checked, because a running server may hold them. Damage within the data is not
//! detected either, because that requires reading all of it.

use std::io;
use std::path::PathBuf;

use config::Config;
use data_dir::recovery;
use data_dir::recovery::data_paths::DataPaths;
use process::error::{RunError, directory_error};
use rustix::fs::{Access, access};
use rustix::io::Errno;
use tuning::host::{self, Finding, FindingSubject, HostRequirements, Severity};
use tuning::{Driver, Plan, preferred_drivers};

use crate::exit::Exit;

/// Returns what a server with this configuration and plan requires from the host.
pub(crate) fn host_requirements(config: &Config, plan: &Plan) -> HostRequirements {
    let local = &config.local;
    let paths = DataPaths::new(config);
    let directory = |configured: &PathBuf, own| host::Directory {
        configured: configured.clone(),
        own,
    };
    let mut directories = vec![
        directory(&local.data_dir, paths.base),
        directory(&local.data_log_dir, paths.log_base),
    ];
    directories.dedup();
    let prefers_glommio =
        |executor: &&tuning::Executor| preferred_drivers(executor, &local.layout)[0] == Driver::Glommio;
    HostRequirements {
        executors: plan.executors.len(),
        glommio_executors: plan.executors.iter().filter(prefers_glommio).count(),
        driver: local.driver,
        connections_max: Some(local.max_cnxns).filter(|count| *count > 0),
        directories,
        create_directories: local.storage.create_directories,
    }
}

/// Returns the requirements that the host does not meet.
pub(crate) fn unmet_requirements(config: &Config, plan: &Plan) -> Vec<Finding> {
    let mut findings = host::check(&host_requirements(config, plan));
    findings.dedup();
    findings
}

/// Returns the exit code if any of the findings prevents the server from starting.
pub(crate) fn exit_for(findings: &[Finding]) -> Option<Exit> {
    let fatal: Vec<&Finding> = findings
        .iter()
        .filter(|finding| finding.severity == Severity::Fatal)
        .collect();
    if fatal.is_empty() {
        return None;
    }

    let concern_only_directories = fatal.iter().all(|finding| finding.subject == FindingSubject::Directory);
    if concern_only_directories {
        Some(Exit::DataDirectory)
    } else {
        Some(Exit::Unexpected)
    }
}

/// Checks that the server could start with the contents of its data directories. Call it only if no host finding
/// prevents a start.
///
/// # Errors
/// The same errors as when the server starts.
pub(crate) fn inspect(config: &Config) -> Result<(), RunError> {
    runtime::run_with_files(recovery::inspect(config))?
}

/// Checks that no temporary error hides the data directories, which the host's checks would report as missing or as
/// not writable.
///
/// # Errors
/// An error that is not permanent.
pub(crate) fn check_directories_respond(config: &Config) -> Result<(), RunError> {
    let paths = DataPaths::new(config);
    for base in [&paths.base, &paths.log_base] {
        let Err(source) = base.metadata() else { continue };
        let error = directory_error(format!("access {}", base.display()), source);
        if !error.is_permanent() {
            return Err(error);
        }
    }
    Ok(())
}

/// Checks that the server could open or create its audit log.
///
/// # Errors
/// The same error as when the server starts.
pub(crate) fn check_audit_file(config: &Config) -> Result<(), RunError> {
    let Some(file) = config.local.audit.as_ref().and_then(|audit| audit.file.as_ref()) else {
        return Ok(());
    };
    let checked = match access(file, Access::WRITE_OK) {
        Ok(()) if file.is_dir() => Err(Errno::ISDIR),
        Err(Errno::NOENT) => access(file.with_file_name("."), Access::WRITE_OK),
        other => other,
    };
    checked.map_err(|errno| RunError::Audit {
        file: file.clone(),
        source: io::Error::from(errno),
    })
}

/// Returns the exit status for a server that failed to start, or stopped with an error.
pub(crate) fn exit_for_error(error: &RunError) -> Exit {
    match error {
        RunError::DataDirectory(_) => Exit::DataDirectory,
        _ => Exit::Unexpected,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(severity: Severity, subject: FindingSubject) -> Finding {
        Finding {
            severity,
            subject,
            problem: String::new(),
            fix: String::new(),
        }
    }

    #[test]
    fn only_fatal_findings_fail_and_directories_have_their_own_exit_code() {
        let warned = finding(Severity::Warning, FindingSubject::Descriptors);
        let no_directory = finding(Severity::Fatal, FindingSubject::Directory);
        let no_ring = finding(Severity::Fatal, FindingSubject::IoUring);
        assert_eq!(exit_for(&[]), None);
        assert_eq!(exit_for(std::slice::from_ref(&warned)), None);
        assert_eq!(exit_for(&[warned, no_directory.clone()]), Some(Exit::DataDirectory));
        assert_eq!(exit_for(&[no_directory, no_ring]), Some(Exit::Unexpected));
    }
}

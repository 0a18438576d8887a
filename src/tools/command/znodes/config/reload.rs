//! Runs the command that follows a change of the rendered file, and repeats it after a failure.
//!
//! Invariant: a marker file exists from before the rendered file is replaced until the command has succeeded. If this
//! process ends in between, the next run of `config render` finds the rendered file up to date. Without the marker,
//! that run would not know that the command is still needed.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ids::Millis;
use output::errln;
use time_format::duration;

use crate::error::CommandError;
use crate::job::{CommandInput, Job, TimeLimit};

/// The maximum number of times that the command is run for one version of the file.
const ATTEMPTS_MAX: u32 = 12;
/// The delay doubles after each failure, up to this multiple of the first delay.
const DELAY_FACTOR_MAX: u32 = 64;
/// A time in the past, at which the command is due immediately.
const AT_ONCE: Millis = Millis::new(0);

/// The command, and when it has to run.
pub(crate) struct Reload<'a> {
    command: &'a [OsString],
    marker: PathBuf,
    first_delay: Duration,
    timeout: Option<Duration>,
    /// The number of times that the command has failed since the file last changed.
    failures: u32,
    /// When the command has to run next. `None` if no run is pending.
    due: Option<Millis>,
}

impl<'a> Reload<'a> {
    /// Creates the reload for `file`. It is due if an earlier run did not complete it. `command` may be empty.
    pub(crate) fn new(
        command: &'a [OsString],
        file: &Path,
        first_delay: Duration,
        timeout: Option<Duration>,
    ) -> Reload<'a> {
        let name = file.file_name().unwrap_or_default().display();
        let marker = file.with_file_name(format!(".{name}.reload-pending"));
        let is_pending = !command.is_empty() && marker.exists();
        let due = is_pending.then_some(AT_ONCE);
        Reload {
            command,
            marker,
            first_delay,
            timeout,
            failures: 0,
            due,
        }
    }

    /// Returns when the command has to run next.
    pub(crate) fn due(&self) -> Option<Millis> {
        self.due
    }

    /// Calls `change`, which changes the file, and makes the command due if it succeeds.
    pub(crate) fn after<E>(&mut self, change: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        if self.command.is_empty() {
            return change();
        }
        // Continue if the marker cannot be created, as in a read-only directory. If the command then fails, its error
        // asks the user to repeat it.
        let is_marked_here = File::create_new(&self.marker).is_ok();
        let changed = change();
        if changed.is_ok() {
            self.failures = 0;
            self.due = Some(AT_ONCE);
        } else if is_marked_here {
            self.unmark();
        }
        changed
    }

    /// Runs the command once if it is due. A failure is an error with the command's exit code.
    pub(crate) async fn run_once(&mut self, job: &mut Job<'_>) -> Result<(), CommandError> {
        let Err(error) = self.attempt(job).await else {
            return Ok(());
        };
        let advice = if self.marker.exists() {
            "; the next run repeats it"
        } else {
            "; run it again yourself"
        };
        Err(error.followed_by(advice))
    }

    /// Runs the command if it is due. A failure is reported and schedules a retry, unless a signal has arrived.
    pub(crate) async fn run_with_retry(&mut self, job: &mut Job<'_>) -> Result<(), CommandError> {
        let problem = match self.attempt(job).await {
            Err(problem) if !job.is_signalled() => problem.text,
            outcome => return outcome,
        };
        let delay_factor = 2_u32.pow(self.failures).min(DELAY_FACTOR_MAX);
        let delay = self.first_delay * delay_factor;
        self.failures += 1;
        if self.failures < ATTEMPTS_MAX {
            errln!("warning: {problem}; will run it again in {delay:?}");
            self.due = Some(job.client.now().plus(duration::to_millis(delay)));
        } else {
            errln!("error: {problem}; giving up after {ATTEMPTS_MAX} attempts, until the file changes again");
        }
        Ok(())
    }

    /// Runs the command if it is due, and removes the marker if it succeeds.
    async fn attempt(&mut self, job: &mut Job<'_>) -> Result<(), CommandError> {
        let is_due = self.due.is_some_and(|due| due <= job.client.now());
        if !is_due {
            return Ok(());
        }
        self.due = None;

        let name = format!("{:?}", self.command[0].to_string_lossy());
        let limit = TimeLimit {
            option: "--reload-timeout",
            duration: self.timeout,
        };
        let code = job
            .command_within(self.command, CommandInput::default(), &name, limit)
            .await?;
        if code != 0 {
            return Err(CommandError::new(code, format!("{name} exited with code {code}")));
        }
        self.unmark();
        Ok(())
    }

    fn unmark(&self) {
        // A marker that remains only causes one more reload.
        let _ = fs::remove_file(&self.marker);
    }
}

//! Runs a command while a session holds a resource: a lock, a semaphore lease or a queue item.
//!
//! Within [`Job::execute`], a subcommand acquires the resource with `wait`, runs the command with `command_while`,
//! releases the resource, and returns the command's exit code.
//!
//! The *job* is the command and all its descendants. The *holder* is this process, whose session holds the resource. It
//! starts a `supervisor` process, which in turn starts the command. The *lease* is the time until which the session is
//! known to hold the resource (`held_until`). It is extended while the ensemble responds.
//!
//! Invariant: the whole job has ended before `command_while` returns. If the lease is not renewed, the job gets SIGTERM
//! while the lease is still valid, and SIGKILL when it expires. The exit code is then never 0.

mod check;
mod direct;
mod message;
mod processes;
mod running;
mod signals;
mod supervisor;
pub(crate) mod sys;

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::pin::pin;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use client::members::follow;
use client::{Client, ClientError, State};
use futures_channel::{mpsc, oneshot};
use futures_lite::{FutureExt, StreamExt, future};
use ids::Millis;
use output::{errln, logging};
use proto::record::{NO_WATCH, SET_WATCH};
use recipe::ephemerals::Ephemerals;
use runtime::task_limit::{explain_limit, explain_thread};
use signal_hook::consts::{SIGINT, SIGQUIT, SIGTERM};
use signal_hook::low_level::emulate_default_handler;
use time_format::duration;

use crate::error::{CommandError, fail};
use crate::options::client::{ClientArguments, RESPONSE_TIMEOUT_MS};
use crate::signals::{SIGNALLED, exit_if_output_blocks};
pub(crate) use check::run_check;
use direct::DirectChild;
use message::{JobReport, SupervisorOrder};
use running::RunningJob;
use signals::ReceivedSignal;
pub(crate) use supervisor::supervise_if_asked;

/// Exit codes for failures other than the command's own. They match those of timeout(1) and env(1).
const TIMED_OUT: u8 = 124;
const FAILED: u8 = 125;
const NOT_STARTED: u8 = 126;
const NOT_FOUND: u8 = 127;
/// The environment variable that holds the fencing token.
const FENCE: &str = "RINGKEEPER_FENCE";
/// The grace period between SIGTERM and SIGKILL is the session timeout divided by this.
const GRACE_PERIOD_DIVISOR: i64 = 4;
/// How many times per session timeout the lease's expiry time is sent to the supervisor.
const DEADLINES_PER_TIMEOUT: i64 = 32;
/// If the user has set no time limit for a command, a warning is printed when the command has run this long.
const SLOW_COMMAND: Duration = Duration::from_secs(60);

/// The input that is passed to a command.
#[derive(Debug, Default)]
pub(crate) struct CommandInput {
    /// Data for the command's stdin. With `None`, it inherits this process's stdin.
    pub input: Option<Vec<u8>>,
    /// Additional environment variables.
    pub variables: Vec<(&'static str, String)>,
}

/// The time limit of a command, which the user can set.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeLimit {
    /// The option that sets it, for messages.
    pub option: &'static str,
    /// `None` if the option was not given.
    pub duration: Option<Duration>,
}

/// A session that acquires a resource and runs commands while holding it.
pub(crate) struct Job<'a> {
    /// The job's session.
    pub client: &'a Client,
    arguments: &'a ClientArguments,
    signals: mpsc::UnboundedReceiver<ReceivedSignal>,
    /// The timeout of each wait.
    timeout: Option<Duration>,
    /// Whether a signal has asked this process to exit.
    is_signalled: bool,
    last_signal: Option<ReceivedSignal>,
    /// Whether the resource of the last command was lost.
    has_lost: bool,
}

/// How a wait ended.
enum WaitOutcome<T> {
    Finished(Result<Option<T>, ClientError>),
    Unreachable,
    Signal(i32),
}

impl Job<'_> {
    /// Runs `work` with a new session, and returns its exit code. `timeout` limits each [`wait`](Job::wait).
    pub(crate) fn execute(
        arguments: &ClientArguments,
        timeout: Option<Duration>,
        work: impl AsyncFnOnce(&mut Job<'_>) -> Result<u8, CommandError>,
    ) -> ExitCode {
        let client = arguments.client();
        let (sender, signals) = mpsc::unbounded();
        // Returns whether the job still receives signals.
        let deliver = move |signal: ReceivedSignal| {
            exit_if_output_blocks(signal.number);
            sender.unbounded_send(signal).is_ok()
        };
        if let Err(error) = signals::listen(&[], deliver) {
            let error = explain_thread(error);
            return fail(FAILED, format!("cannot set up signal handling: {error}"));
        }

        let mut job = Job {
            client: &client,
            arguments,
            signals,
            timeout,
            is_signalled: false,
            last_signal: None,
            has_lost: false,
        };
        let followed = async { match follow(&client, &arguments.server.servers).await {} };
        let outcome = arguments.drive(&client, future::or(work(&mut job), followed));
        let exit = match outcome {
            Ok(code) => ExitCode::from(code),
            Err(error) => fail(error.code.unwrap_or(FAILED), error.text),
        };

        job.reraise_ctrl_c(exit);
        exit
    }

    /// Terminates this process with SIGINT if Ctrl-C is the reason for `exit`. A calling shell aborts its loop or
    /// script only if its child was killed by that signal, and not if the child exits with the equivalent code.
    fn reraise_ctrl_c(&mut self, exit: ExitCode) {
        let last_signal = self.signals.try_recv().ok().or(self.last_signal);
        let is_ctrl_c = last_signal.is_some_and(|signal| signal.number == SIGINT && signal.is_typed);
        let was_interrupted = exit == to_exit_code(SIGNALLED + SIGINT).into();
        // The kernel does not let process 1 die from its own signal.
        let is_init = std::process::id() == 1;
        if is_ctrl_c && was_interrupted && !is_init {
            logging::flush();
            // If the signal cannot be raised, the process exits with the equivalent code.
            let _ = emulate_default_handler(SIGINT);
        }
    }

    /// Returns the deadline for a wait that starts now.
    pub(crate) fn deadline(&self) -> Option<Millis> {
        self.timeout
            .map(|timeout| self.client.now().plus(duration::to_millis(timeout)))
    }

    /// Returns whether a signal has asked this process to exit, in which case no further command may start.
    pub(crate) fn is_signalled(&self) -> bool {
        self.is_signalled
    }

    /// Returns whether the resource of the last command was lost, or could not be renewed in time.
    pub(crate) fn has_lost(&self) -> bool {
        self.has_lost
    }

    /// Waits for `acquisition`, which returns `None` on timeout. `timeout_message` then provides the error message.
    pub(crate) async fn wait<T>(
        &mut self,
        acquisition: impl Future<Output = Result<Option<T>, ClientError>>,
        timeout_message: impl FnOnce() -> String,
    ) -> Result<T, CommandError> {
        let client = self.client;
        // Box the future, because each async function that takes it by value would reserve room for another copy.
        let acquisition = Box::pin(acquisition);
        let until_unreachable = |limit_ms| client.sleep_until(client.now().plus(limit_ms));
        self.wait_unless_unreachable(acquisition, timeout_message, until_unreachable)
            .await
    }

    /// Waits for `request`, which has no deadline of its own. Fails on a signal, or if no server responds in time.
    pub(crate) async fn wait_for_reply<T>(&mut self, request: impl Future<Output = T>) -> Result<T, CommandError> {
        let never_timed_out = async { Ok(Some(request.await)) };
        self.wait(never_timed_out, String::new).await
    }

    /// Waits for `acquisition`, which may take any time. Only an outage counts towards the timeout.
    pub(crate) async fn wait_while_reachable(
        &mut self,
        acquisition: impl Future<Output = Result<(), ClientError>>,
    ) -> Result<(), CommandError> {
        let client = self.client;
        let acquisition = async { acquisition.await.map(Some) };
        self.wait_unless_unreachable(acquisition, String::new, |limit_ms| client.disconnected_for(limit_ms))
            .await
    }

    /// Waits for `acquisition`. If the job has a timeout, `until_unreachable` is called with a limit in ms, and returns
    /// a future. When that future completes, the ensemble counts as unreachable and the wait fails.
    async fn wait_unless_unreachable<T, F: Future<Output = ()>>(
        &mut self,
        acquisition: impl Future<Output = Result<Option<T>, ClientError>>,
        timeout_message: impl FnOnce() -> String,
        until_unreachable: impl FnOnce(i64) -> F,
    ) -> Result<T, CommandError> {
        let client = self.client;
        let arguments = self.arguments;
        let timeout_ms = self.timeout.map(duration::to_millis);
        let acquisition = async { WaitOutcome::Finished(acquisition.await) };
        let warned = async {
            if timeout_ms.is_none_or(|timeout_ms| timeout_ms > RESPONSE_TIMEOUT_MS) {
                arguments.warn_if_unreachable(client).await;
            }
            future::pending().await
        };

        let timed_out = async {
            let Some(timeout_ms) = timeout_ms else {
                return future::pending().await;
            };
            let limit_ms = timeout_ms + RESPONSE_TIMEOUT_MS;
            future::or(client.until_misdirected(), until_unreachable(limit_ms)).await;
            WaitOutcome::Unreachable
        };
        let signalled = async { WaitOutcome::Signal(self.next_signal().await) };

        let outcome = {
            let timed_out = pin!(timed_out);
            let warned = pin!(warned);
            let signalled = pin!(signalled);
            pin!(acquisition).or(timed_out).or(warned).or(signalled).await
        };
        match outcome {
            WaitOutcome::Finished(Ok(Some(held))) => Ok(held),
            WaitOutcome::Finished(Ok(None)) => Err(CommandError::new(TIMED_OUT, timeout_message())),
            WaitOutcome::Finished(Err(error)) => Err(error.into()),
            WaitOutcome::Unreachable => Err(CommandError {
                code: Some(TIMED_OUT),
                ..arguments.unreachable_error(client)
            }),
            WaitOutcome::Signal(signal) => Err(CommandError::new(
                to_exit_code(SIGNALLED + signal),
                "interrupted by a signal while waiting",
            )),
        }
    }

    /// Runs a command while this session holds `held`, and waits until the whole job has ended. `description` names
    /// `held` in messages.
    pub(crate) async fn command_while(
        &mut self,
        command: &[OsString],
        held: &Ephemerals,
        description: &str,
        mut input: CommandInput,
    ) -> Result<u8, CommandError> {
        let client = self.client;
        // A subscriber or a barrier participant may have waited without renewing the lease.
        let is_held = match self.until_signalled(held.confirm()).await {
            Ok(is_held) => is_held?,
            Err(code) => return Ok(code),
        };

        let grace_ms = client.timeout_ms().unwrap_or_default() / GRACE_PERIOD_DIVISOR;
        // Do not start the command unless more than the grace period is left of the lease. Otherwise the command would
        // get SIGTERM at once.
        self.has_lost = !is_held || client.now() >= held.held_until().plus(-grace_ms);
        if self.has_lost {
            let advice = "check the ensemble, or raise --session-timeout";
            let text = format!("cannot renew {description}, so the command was not started; {advice}");
            return Err(CommandError::new(FAILED, text));
        }

        input.variables.push((FENCE, held.token().to_string()));
        let mut is_interrupted = false;
        // Runs alongside the job. It sends SIGTERM if the resource is lost, or only the grace period is left of the
        // lease.
        let guard = async |running: &RunningJob| {
            until_at_risk(held, grace_ms).await;
            is_interrupted = true;
            running.order(SupervisorOrder::Forward(ReceivedSignal::sent(SIGTERM)));
            errln!("{description} was lost or cannot be renewed: sending SIGTERM to the command");
            // Wait until the resource is lost or the lease has ended. `supervise` kills the job when this closure
            // returns.
            until_at_risk(held, 0).await;
        };
        let report = self.supervise(command, input, held, guard).await?;
        self.final_exit_code(report, command, held, description, is_interrupted)
            .await
    }

    /// Returns the exit code of a job that has ended, and records whether `held` was lost while it ran. In that case,
    /// success becomes an error. `is_interrupted` is true if the job got SIGTERM because of its lease.
    async fn final_exit_code(
        &mut self,
        report: JobReport,
        command: &[OsString],
        held: &Ephemerals,
        description: &str,
        is_interrupted: bool,
    ) -> Result<u8, CommandError> {
        let exit = exit_code(report, command)?;
        self.has_lost = if is_interrupted || self.client.now() >= held.held_until() {
            // The lease was about to end, or has ended.
            true
        } else if exit == 0 {
            // Success also requires that the supervisor did not have to kill the job, and that the znodes still exist.
            matches!(report, JobReport::Killed(_)) || was_deleted(self.client, held).await
        } else {
            false
        };

        // A command that has failed keeps its own exit code.
        let command_succeeded = exit == 0 || matches!(report, JobReport::Interrupted(_));
        if self.has_lost && command_succeeded {
            let problem = format!("{description} was lost, or not renewed in time, while the command ran");
            let text = format!("{problem}; check whether its work is complete");
            return Err(CommandError::new(FAILED, text));
        }
        Ok(exit)
    }

    /// Runs a command that holds no resource, and waits for it to exit. Processes that it leaves running are not waited
    /// for.
    pub(crate) async fn command(&mut self, command: &[OsString], input: CommandInput) -> Result<u8, CommandError> {
        let (direct, report) = DirectChild::start(command, input).map_err(|error| not_started(command, &error))?;
        let report = self.forward_until(report, |signal| direct.forward(signal)).await;
        exit_code(report, command)
    }

    /// Like [`command`](Job::command), but kills the command and fails after `limit`. `description` names the command
    /// in messages.
    pub(crate) async fn command_within(
        &mut self,
        command: &[OsString],
        input: CommandInput,
        description: &str,
        limit: TimeLimit,
    ) -> Result<u8, CommandError> {
        let client = self.client;
        let (direct, report) = DirectChild::start(command, input).map_err(|error| not_started(command, &error))?;
        let outcome = async {
            let report = self.forward_until(report, |signal| direct.forward(signal)).await;
            exit_code(report, command)
        };
        let expired = async {
            let TimeLimit { option, duration } = limit;
            let deadline = client.deadline(duration.unwrap_or(SLOW_COMMAND));
            client.sleep_until(deadline).await;
            let Some(limit) = duration else {
                errln!("warning: {description} is still running after {SLOW_COMMAND:?}; {option} sets a limit");
                return future::pending().await;
            };
            direct.kill();
            let text = format!("{description} was killed after the {option} of {limit:?}");
            Err(CommandError::new(TIMED_OUT, text))
        };
        future::or(pin!(outcome), pin!(expired)).await
    }

    /// Runs a command concurrently with `registration`, a future that maintains a znode.
    ///
    /// The command starts once the znode at `awaited` exists. If no server responds, it starts anyway after a timeout,
    /// because it does not depend on the znode.
    pub(crate) async fn command_beside(
        &mut self,
        command: &[OsString],
        awaited: Option<&str>,
        registration: impl Future<Output = Result<u8, CommandError>>,
    ) -> Result<u8, CommandError> {
        let client = self.client;
        let created = async {
            let Some(path) = awaited else { return };
            loop {
                let change_count = client.change_count();
                let is_missing = matches!(client.exists(path, SET_WATCH).await, Ok(None));
                if !is_missing {
                    return;
                }
                client.wait_for_change(change_count).await;
            }
        };

        let timeout = client.sleep_until(client.now().plus(RESPONSE_TIMEOUT_MS));
        let ready = future::or(created, timeout);
        let outcome = async {
            match self.until_signalled(ready).await {
                Ok(()) => self.command(command, CommandInput::default()).await,
                Err(code) => Ok(code),
            }
        };
        future::or(pin!(outcome), pin!(registration)).await
    }

    /// Runs a job and forwards signals to it. The job is killed when `guard` returns, or when the lease of `held` ends.
    async fn supervise(
        &mut self,
        command: &[OsString],
        input: CommandInput,
        held: &Ephemerals,
        guard: impl AsyncFnOnce(&RunningJob),
    ) -> Result<JobReport, CommandError> {
        let client = self.client;
        let started = RunningJob::start(command, input, held.held_until());
        let failed = |error| CommandError::new(FAILED, format!("cannot start {}: {error}", command[0].display()));
        let (running, report) = started.map_err(explain_limit).map_err(failed)?;

        let extending = async {
            while let Some(timeout_ms) = client.timeout_ms() {
                // Adding 1 keeps the interval above zero.
                let interval_ms = timeout_ms / DEADLINES_PER_TIMEOUT + 1;
                client.sleep_until(client.now().plus(interval_ms)).await;
                running.order(SupervisorOrder::Deadline(held.held_until()));
            }
            future::pending::<()>().await;
        };

        let guarding = async {
            future::or(guard(&running), extending).await;
            running.order(SupervisorOrder::kill_now());
            future::pending().await
        };
        let outcome = self.forward_until(report, |signal| running.order(SupervisorOrder::Forward(signal)));
        Ok(future::or(pin!(outcome), pin!(guarding)).await)
    }

    /// Passes each signal to `forward`, until the report arrives.
    async fn forward_until(
        &mut self,
        report: oneshot::Receiver<JobReport>,
        forward: impl Fn(ReceivedSignal),
    ) -> JobReport {
        let forwarding = async {
            while let Some(signal) = self.signals.next().await {
                if [SIGINT, SIGTERM, SIGQUIT].contains(&signal.number) {
                    self.is_signalled = true;
                }
                self.last_signal = Some(signal);
                forward(signal);
            }
            future::pending().await
        };

        let report = future::or(pin!(forwarding), report)
            .await
            .expect("the waiting thread always sends a report");
        // A signal such as SIGHUP may only ask the command to reload. It stops this process only if the command died
        // from it.
        if let Some(signal) = self.last_signal
            && report == JobReport::Ended(SIGNALLED + signal.number)
        {
            self.is_signalled = true;
        }
        report
    }

    /// Waits for a signal, records it as a request to exit, and returns its number.
    async fn next_signal(&mut self) -> i32 {
        self.last_signal = self.signals.next().await;
        self.is_signalled = true;
        self.last_signal.map_or(SIGTERM, |signal| signal.number)
    }

    /// Runs `work`. If a signal arrives first, returns the corresponding exit code as the error.
    pub(crate) async fn until_signalled<T>(&mut self, work: impl Future<Output = T>) -> Result<T, u8> {
        let signalled = async {
            let signal = self.next_signal().await;
            Err(to_exit_code(SIGNALLED + signal))
        };
        future::or(pin!(async { Ok(work.await) }), pin!(signalled)).await
    }

    /// Runs a final cleanup request with a timeout. If no server is reachable, the session's expiry cleans up instead.
    pub(crate) async fn clean_up(&self, request: impl Future<Output = ()>) {
        let deadline = self.client.now().plus(RESPONSE_TIMEOUT_MS);
        future::or(request, self.client.sleep_until(deadline)).await;
    }
}

/// Waits until `held` is lost, or its lease ends within `grace_ms`. Znodes that cannot be checked are treated as lost.
async fn until_at_risk(held: &Ephemerals, grace_ms: i64) {
    if let Err(error) = held.until_at_risk(grace_ms).await {
        errln!("error: {error}");
    }
}

/// Returns whether the znodes were deleted so recently that the notification has not arrived yet. Returns false if no
/// server responds, because the lease was valid until the job ended.
async fn was_deleted(client: &Client, held: &Ephemerals) -> bool {
    if !matches!(client.state(), State::Connected { .. }) {
        return false;
    }
    let deleted = async {
        // The sync is sent first, so the read sees every earlier delete. Only the result of the read matters.
        let (_synced, exists) = future::zip(client.sync(&held.paths()[0]), held.exist(NO_WATCH)).await;
        exists == Ok(false)
    };
    let unanswered = async {
        let lease_end = held.held_until();
        let response_deadline = client.now().plus(RESPONSE_TIMEOUT_MS);
        client.sleep_until(lease_end.min(response_deadline)).await;
        false
    };
    future::or(unanswered, deleted).await
}

/// Returns a process's exit code as a shell reports it, which includes death by a signal.
fn shell_code(status: ExitStatus) -> i32 {
    match (status.code(), status.signal()) {
        (Some(code), _) => code,
        (None, Some(signal)) => SIGNALLED + signal,
        (None, None) => FAILED.into(),
    }
}

fn exit_code(report: JobReport, command: &[OsString]) -> Result<u8, CommandError> {
    match report {
        JobReport::Ended(exit) | JobReport::Killed(exit) => Ok(to_exit_code(exit)),
        JobReport::Interrupted(signal) => Ok(to_exit_code(SIGNALLED + signal)),
        JobReport::NotStarted(number) => Err(not_started(
            command,
            &explain_limit(io::Error::from_raw_os_error(number)),
        )),
    }
}

fn not_started(command: &[OsString], error: &io::Error) -> CommandError {
    let code = if error.kind() == io::ErrorKind::NotFound {
        NOT_FOUND
    } else {
        NOT_STARTED
    };
    CommandError::new(code, format!("{}: {error}", command[0].display()))
}

/// Converts an exit code to the range that a process can exit with.
fn to_exit_code(code: i32) -> u8 {
    u8::try_from(code).unwrap_or(FAILED)
}

/// Returns the host name and process id, which identify the owner in a recipe's znodes.
pub(crate) fn owner() -> String {
    let system = rustix::system::uname();
    format!("{} {}", system.nodename().to_string_lossy(), std::process::id())
}

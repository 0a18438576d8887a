//! The supervisor: a process between the holder and its command, which kills the job when the holder cannot.
//!
//! It starts the command, moves to a new session, and forwards signals and reaps children until the job has ended. Then
//! it reports to the holder.
//!
//! Invariant: the job is killed when the holder exits or the deadline passes. This also covers a holder that is killed
//! or stopped.
//!
//! With a controlling terminal, the command stays in the holder's process group, as under flock(1), so prompts, Ctrl-C
//! and Ctrl-Z work as usual. The supervisor has its own session, so signals sent to that group do not reach it.

use std::ffi::OsString;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;
use std::{env, io, thread};

use client::internal::sockets::now;
use ids::Millis;
use output::{errln, logging};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process, kill_process_group, setsid};
use signal_hook::consts::{SIGCHLD, SIGTSTP, SIGTTIN, SIGTTOU};

use super::message::{JobReport, SupervisorOrder};
use super::processes::{self, Process, descendants};
use super::signals::{self, ReceivedSignal};
use super::{FAILED, SIGNALLED, sys};

/// The first argument of a supervisor process. It is followed by the socket's file descriptor and the command.
pub(crate) const ARGUMENT: &str = "--supervise";
/// The pause between attempts to kill the remaining processes.
pub(crate) const KILL_PAUSE: Duration = Duration::from_millis(20);

/// The longer pause while the supervisor lacks permission to kill a process, and can only wait for it to exit.
const SURVIVOR_PAUSE: Duration = Duration::from_millis(500);
/// Signals that only wake the supervisor, and are not forwarded. SIGCHLD makes it reap its children. The terminal's
/// stop signals are caught so that they cannot stop it: if one did so just as the supervisor leaves the terminal's
/// session, nothing would resume it.
const WAKE_ONLY: [i32; 4] = [SIGCHLD, SIGTSTP, SIGTTIN, SIGTTOU];
/// The longest sleep between two checks of the deadline. A timeout does not advance while the host is suspended, but
/// the deadline's clock does. Short sleeps ensure that a deadline that has passed is noticed soon after the host
/// resumes.
const SLEEP_MAX_MS: i64 = 250;
/// How long processes may outlive the command before the supervisor reports that it is waiting for them.
const WAIT_REPORT_DELAY_MS: i64 = 2_000;

/// Runs the supervisor if this process was started as one. Call it before anything else.
pub(crate) fn supervise_if_asked() -> Option<ExitCode> {
    let mut words = env::args_os().skip(1);
    if words.next()? != ARGUMENT {
        return None;
    }
    let number = words.next()?.to_str()?.parse().ok()?;
    let socket = UnixStream::from(sys::take_descriptor(number).ok()?);

    let report = match Supervisor::start(&socket, &words.collect::<Vec<_>>()) {
        Ok(supervisor) => supervisor.run(),
        Err(error) => JobReport::NotStarted(error.raw_os_error().unwrap_or(Errno::INVAL.raw_os_error())),
    };
    report.send(&socket);
    logging::flush();
    Some(ExitCode::SUCCESS)
}

/// The state of the supervisor process while its job runs.
struct Supervisor {
    orders: Receiver<SupervisorOrder>,
    deadline: Millis,
    command: Pid,
    /// The command's exit code, and when it exited.
    exit: Option<(i32, Millis)>,
    /// The last signal that was forwarded after the command had succeeded.
    interruption: Option<i32>,
    /// The process group in which the command was started.
    group: Option<Pid>,
    has_reported_wait: bool,
    has_reported_survivor: bool,
}

impl Supervisor {
    /// Starts the command, after the holder's first order has set the deadline.
    fn start(socket: &UnixStream, words: &[OsString]) -> io::Result<Supervisor> {
        let Some(SupervisorOrder::Deadline(deadline)) = SupervisorOrder::receive(socket) else {
            return Err(Errno::INVAL.into());
        };
        let [program, arguments @ ..] = words else {
            return Err(Errno::INVAL.into());
        };

        // Under a different name, the supervisor survives `killall ringkeeper` and can kill the job.
        rustix::thread::set_name(c"job-supervisor")?;
        processes::adopt_orphans()?;
        let orders = listen(socket.try_clone()?)?;
        let terminal_group = Process::read(getpid())
            .filter(|own| own.has_terminal)
            .and_then(|own| own.group);

        let mut command = Command::new(program);
        command.args(arguments);
        if terminal_group.is_none() {
            command.process_group(0);
        }
        sys::kill_on_parent_exit(&mut command);

        if now() >= deadline {
            return Err(Errno::TIMEDOUT.into());
        }

        let command = Pid::from_child(&command.spawn()?);
        setsid().expect("a supervisor does not lead a process group");
        Ok(Supervisor {
            orders,
            deadline,
            command,
            exit: None,
            interruption: None,
            group: terminal_group.or(Some(command)),
            has_reported_wait: false,
            has_reported_survivor: false,
        })
    }

    /// Follows the holder's orders until the job has ended.
    fn run(mut self) -> JobReport {
        while self.reap_and_check_running() {
            let left_ms = self.deadline.to_i64() - now().to_i64();
            let pause = Duration::from_millis(left_ms.clamp(0, SLEEP_MAX_MS).unsigned_abs());
            match self.orders.recv_timeout(pause) {
                Ok(SupervisorOrder::Deadline(deadline)) => self.deadline = deadline,
                Ok(SupervisorOrder::Forward(signal)) if !WAKE_ONLY.contains(&signal.number) => self.forward(signal),
                // The deadline has passed, and no order has extended it: the receive has timed out, or has returned one
                // of the `WAKE_ONLY` signals.
                _ if left_ms <= 0 => {
                    self.kill();
                    return JobReport::Killed(self.exit_code());
                }
                _ => self.report_wait(),
            }
        }

        match self.interruption {
            Some(signal) => JobReport::Interrupted(signal),
            None => JobReport::Ended(self.exit_code()),
        }
    }

    /// Reaps the children that have ended, and returns whether any process of the job is left.
    fn reap_and_check_running(&mut self) -> bool {
        processes::reap(|pid, status| {
            let code = status
                .exit_status()
                .or_else(|| status.terminating_signal().map(|signal| SIGNALLED + signal));
            if pid == self.command && self.exit.is_none() {
                self.exit = code.map(|code| (code, now()));
            }
        })
    }

    /// Returns the command's exit code, or [`FAILED`] while it is still running.
    fn exit_code(&self) -> i32 {
        self.exit.map_or(FAILED.into(), |(code, _)| code)
    }

    /// Sends a signal to each process of the job that has not received it from the terminal.
    fn forward(&mut self, received: ReceivedSignal) {
        // If the command has exited with 0 but has left processes running, this signal interrupts their work. Record
        // it, so that the job is not reported as successful.
        if self.reap_and_check_running() && self.exit_code() == 0 {
            self.interruption = Some(received.number);
        }

        let Some(signal) = Signal::from_named_raw(received.number) else {
            return;
        };
        let job = descendants(&[]);
        // If the job has a process group of its own, signal the group. Unlike the signals to single processes below,
        // that also reaches a process that was forked after the scan of /proc.
        let has_own_group = self.group == Some(self.command) && job.iter().any(|process| process.group == self.group);
        let is_group_signalled = has_own_group && kill_process_group(self.command, signal).is_ok();
        let has_group_received = is_group_signalled || received.is_typed;
        let has_received = |process: &Process| has_group_received && process.group == self.group;
        for process in job.iter().filter(|process| !has_received(process)) {
            // Errors are ignored: the process may have exited, and one that cannot be signalled is waited for.
            let _ = kill_process(process.pid, signal);
        }
    }

    /// Kills the job, and returns when it has ended.
    fn kill(&mut self) {
        errln!("sending SIGKILL to the command and its processes: their lock or claim is no longer held");
        loop {
            let mut survivors = Vec::new();
            for process in descendants(&[]) {
                let is_killed = process.kill();
                if !is_killed {
                    survivors.push(process);
                }
            }
            if let Some(process) = survivors.first()
                && !self.has_reported_survivor
            {
                self.has_reported_survivor = true;
                errln!("error: not permitted to kill process {process} of the job; end it as its user or as root");
            }

            let pause = if survivors.is_empty() {
                KILL_PAUSE
            } else {
                SURVIVOR_PAUSE
            };
            thread::sleep(pause);
            // Orders no longer matter, but must not accumulate.
            while self.orders.try_recv().is_ok() {}
            if !self.reap_and_check_running() {
                return;
            }
        }
    }

    /// Reports once that processes have outlived the command for [`WAIT_REPORT_DELAY_MS`].
    fn report_wait(&mut self) {
        let is_late = |(_, exited_at): (i32, Millis)| now() >= exited_at.plus(WAIT_REPORT_DELAY_MS);
        if !self.has_reported_wait && self.exit.is_some_and(is_late) {
            self.has_reported_wait = true;
            if let Some(process) = descendants(&[]).first() {
                errln!(
                    "the command has ended; waiting for the processes that it started, such as {process}. To end them all, \
                     run: kill {}",
                    getpid()
                );
            }
        }
    }
}

/// Merges the holder's orders with the signals that this process receives. The holder's exit is delivered as a deadline
/// in the past.
fn listen(socket: UnixStream) -> io::Result<Receiver<SupervisorOrder>> {
    let (sender, orders) = mpsc::channel();
    let for_signals = sender.clone();
    // Treat every signal as sent by a process, so that it is forwarded. A signal from the terminal arrives here only
    // around the command's start, and may have missed the command.
    let forward = move |signal: ReceivedSignal| {
        let order = SupervisorOrder::Forward(ReceivedSignal::sent(signal.number));
        for_signals.send(order).is_ok()
    };

    signals::listen(&WAKE_ONLY, forward)?;
    let read = move || {
        while let Some(order) = SupervisorOrder::receive(&socket) {
            sender.send(order)?;
        }
        sender.send(SupervisorOrder::kill_now())
    };
    thread::Builder::new().name("orders".to_owned()).spawn(read)?;
    Ok(orders)
}

//! The messages between a holder and its supervisor. Each is a tag byte and a number, sent over a socket pair.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use ids::Millis;
use rustix::net::{SendFlags, send};

use super::signals::ReceivedSignal;

/// The length of a message: the tag, and an `i64`.
const MESSAGE_LEN: usize = 1 + size_of::<i64>();

// The tags of the orders.
const DEADLINE: u8 = b'd';
const TYPED_SIGNAL: u8 = b't';
const SENT_SIGNAL: u8 = b's';

// The tags of the reports.
const ENDED: u8 = b'e';
const KILLED: u8 = b'k';
const INTERRUPTED: u8 = b'i';
const NOT_STARTED: u8 = b'n';

/// A message from the holder to the supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SupervisorOrder {
    /// Kill the job at this time of the boot clock, unless another deadline arrives first.
    Deadline(Millis),
    /// Pass this signal on to the job.
    Forward(ReceivedSignal),
}

/// The supervisor's only message to the holder, sent when the job has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobReport {
    /// The job ended. Holds the command's exit code.
    Ended(i32),
    /// The deadline passed before the whole job had ended. Holds the command's exit code.
    Killed(i32),
    /// The command exited with 0, and this signal was then sent to the processes that it left running.
    Interrupted(i32),
    /// The command could not be started. Holds the errno.
    NotStarted(i32),
}

impl SupervisorOrder {
    /// Returns the order to kill the job at once, which is a deadline in the past.
    pub(crate) fn kill_now() -> SupervisorOrder {
        SupervisorOrder::Deadline(Millis::default())
    }

    /// Sends the order without blocking. If the supervisor is not reading, the order is dropped and its earlier
    /// deadline applies.
    pub(crate) fn send(self, socket: &UnixStream) {
        let bytes = match self {
            SupervisorOrder::Deadline(time) => encode(DEADLINE, time.to_i64()),
            SupervisorOrder::Forward(signal) if signal.is_typed => encode(TYPED_SIGNAL, signal.number.into()),
            SupervisorOrder::Forward(signal) => encode(SENT_SIGNAL, signal.number.into()),
        };
        let _ = send(socket, &bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
    }

    /// Receives an order. Returns `None` if the holder has exited.
    pub(crate) fn receive(socket: &UnixStream) -> Option<SupervisorOrder> {
        match receive(socket)? {
            (DEADLINE, time) => Some(SupervisorOrder::Deadline(Millis::new(time))),
            (tag, number) => Some(SupervisorOrder::Forward(ReceivedSignal {
                number: number.try_into().ok()?,
                is_typed: tag == TYPED_SIGNAL,
            })),
        }
    }
}

impl JobReport {
    /// Sends the report to the holder.
    pub(crate) fn send(self, mut socket: &UnixStream) {
        let (tag, number) = match self {
            JobReport::Ended(code) => (ENDED, code),
            JobReport::Killed(code) => (KILLED, code),
            JobReport::Interrupted(signal) => (INTERRUPTED, signal),
            JobReport::NotStarted(error) => (NOT_STARTED, error),
        };
        // The holder may have exited.
        let _ = socket.write_all(&encode(tag, number.into()));
    }

    /// Receives the report. Returns `None` if the supervisor exited without sending one.
    pub(crate) fn receive(socket: &UnixStream) -> Option<JobReport> {
        let (tag, number) = receive(socket)?;
        let number = i32::try_from(number).ok()?;
        Some(match tag {
            ENDED => JobReport::Ended(number),
            KILLED => JobReport::Killed(number),
            INTERRUPTED => JobReport::Interrupted(number),
            _ => JobReport::NotStarted(number),
        })
    }
}

fn encode(tag: u8, number: i64) -> Vec<u8> {
    [&[tag], &number.to_ne_bytes()[..]].concat()
}

fn receive(mut socket: &UnixStream) -> Option<(u8, i64)> {
    let mut bytes = [0; MESSAGE_LEN];
    socket.read_exact(&mut bytes).ok()?;
    let [tag, number @ ..] = bytes;
    Some((tag, i64::from_ne_bytes(number)))
}

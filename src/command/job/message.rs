//! The messages between a holder and its supervisor. Each is a tag byte and a number, sent over a socket pair.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use ids::Millis;
use rustix::net::{SendFlags, send};

use super::signals::ReceivedSignal;

/// A message from the holder to the supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SupervisorOrder {
    /// Kill the job at this time of the boot clock, unless another deadline arrives first.
    Deadline(Millis),
    Forward(ReceivedSignal),
}

/// The supervisor's only message to the holder, sent when the job has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobReport {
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
    /// Sends the order without blocking. If the supervisor is not reading, the order is dropped and its earlier
    /// deadline applies.
    pub fn send(self, socket: &UnixStream) {
        let bytes = match self {
            SupervisorOrder::Deadline(time) => encode(b'd', time.to_i64()),
            SupervisorOrder::Forward(signal) => encode(if signal.is_typed { b't' } else { b's' }, signal.number.into()),
        };
        let _ = send(socket, &bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
    }

    /// Receives an order. Returns `None` if the holder has exited.
    pub fn receive(socket: &UnixStream) -> Option<SupervisorOrder> {
        match receive(socket)? {
            (b'd', time) => Some(SupervisorOrder::Deadline(Millis::new(time))),
            (tag, number) => Some(SupervisorOrder::Forward(ReceivedSignal {
                number: number.try_into().ok()?,
                is_typed: tag == b't',
            })),
        }
    }
}

impl JobReport {
    pub fn send(self, mut socket: &UnixStream) {
        let (tag, number) = match self {
            JobReport::Ended(code) => (b'e', code),
            JobReport::Killed(code) => (b'k', code),
            JobReport::Interrupted(signal) => (b'i', signal),
            JobReport::NotStarted(error) => (b'n', error),
        };
        // The holder may have exited.
        let _ = socket.write_all(&encode(tag, number.into()));
    }

    /// Receives the report. Returns `None` if the supervisor exited without sending one.
    pub fn receive(socket: &UnixStream) -> Option<JobReport> {
        let (tag, number) = receive(socket)?;
        let variant = match tag {
            b'e' => JobReport::Ended,
            b'k' => JobReport::Killed,
            b'i' => JobReport::Interrupted,
            _ => JobReport::NotStarted,
        };
        number.try_into().ok().map(variant)
    }
}

fn encode(tag: u8, number: i64) -> Vec<u8> {
    [&[tag], &number.to_ne_bytes()[..]].concat()
}

fn receive(mut socket: &UnixStream) -> Option<(u8, i64)> {
    let mut bytes = [0; 9];
    socket.read_exact(&mut bytes).ok()?;
    let [tag, number @ ..] = bytes;
    Some((tag, i64::from_ne_bytes(number)))
}

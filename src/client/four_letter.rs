//! Sends four-letter commands, which a server answers without a session.

use std::io::{self, ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use crate::connect_string::Address;
use crate::transport::{self, Stream, Tls};
use crate::wrong_port::{PATIENCE, Port, diagnose, is_srvr_response};

/// The timeout for connecting, and for each read and write.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum length of a response, in bytes. It is enough to list 100,000 connections.
const ANSWER_LEN_MAX: u64 = 64 << 20;

/// Sends a four-letter command and returns the response, or `None` if `4lw.commands.whitelist` does not allow the
/// command.
///
/// # Errors
/// If the server is unreachable, or the port is not a client port.
pub fn send_command(server: &Address, command: &str) -> io::Result<Option<String>> {
    let socket = transport::connect(server, TIMEOUT)?;
    let tls = transport::process_wide();
    let mut answer = Vec::new();
    let mut diagnosis = None;
    let ended = Stream::open_with(socket, &server.host, tls).and_then(|mut stream| {
        stream.write_all(command.as_bytes())?;
        let began = Instant::now();
        match read(&mut stream, &mut answer, PATIENCE) {
            // An HTTP server waits for the rest of a request.
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                match diagnosis.insert(diagnose(server, Port::Client, tls)) {
                    Some(problem) if problem.is_certain => Err(error),
                    Some(_) => read(
                        &mut stream,
                        &mut answer,
                        TIMEOUT.saturating_sub(began.elapsed()).max(PATIENCE),
                    ),
                    None => read(&mut stream, &mut answer, TIMEOUT),
                }
            }
            ended => ended,
        }
    });
    let is_odd = ended.is_err() || answer.is_empty() || (command == "srvr" && !is_srvr_response(&answer));
    if is_odd && let Some(problem) = diagnosis.unwrap_or_else(|| diagnose(server, Port::Client, tls)) {
        return Err(io::Error::new(
            ended.err().map_or(ErrorKind::Other, |error| error.kind()),
            problem,
        ));
    }
    ended
        .map(|()| unless_denied(&answer))
        .map_err(|error| tls.and_then(|tls| tls.explain(&error)).map_or(error, io::Error::other))
}

/// Like [`send_command`], with the given TLS settings and without a diagnosis of the port.
pub(crate) fn send_command_with(server: &Address, command: &str, tls: Option<&Tls>) -> io::Result<Option<String>> {
    let mut stream = Stream::open_with(transport::connect(server, TIMEOUT)?, &server.host, tls)?;
    stream.write_all(command.as_bytes())?;
    let mut answer = Vec::new();
    read(&mut stream, &mut answer, TIMEOUT).map(|()| unless_denied(&answer))
}

/// Appends the rest of the response to `answer`.
fn read(stream: &mut Stream, answer: &mut Vec<u8>, timeout: Duration) -> io::Result<()> {
    stream.socket().set_read_timeout(Some(timeout))?;
    stream
        .take(ANSWER_LEN_MAX - answer.len() as u64)
        .read_to_end(answer)
        .map(drop)
}

fn unless_denied(answer: &[u8]) -> Option<String> {
    let answer = String::from_utf8_lossy(answer).into_owned();
    Some(answer).filter(|answer| !answer.contains("is not executed because it is not in the whitelist"))
}

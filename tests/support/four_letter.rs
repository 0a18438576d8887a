//! Sends four-letter commands: writes four bytes, then reads text until the server closes the connection.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// The response timeout. Only a hang reaches it.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);

/// Sends a command and returns the complete response.
///
/// # Errors
/// If the connection fails or the response is not UTF-8.
pub fn ask(address: SocketAddr, command: &str) -> io::Result<String> {
    ask_bytes(address, command.as_bytes(), ANSWER_LIMIT)
}

/// Like `ask`, with arbitrary bytes (`stmk` takes eight more) and a timeout for each read.
///
/// # Errors
/// See `ask`.
pub fn ask_bytes(address: SocketAddr, command: &[u8], limit: Duration) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, limit)?;
    stream.set_read_timeout(Some(limit))?;
    stream.set_nodelay(true)?;
    stream.write_all(command)?;

    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    String::from_utf8(answer).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Returns the value that `mntr` reports under `name`.
///
/// # Panics
/// If the server does not answer, or reports no such integer.
pub fn metric(address: SocketAddr, name: &str) -> i64 {
    let report = ask(address, "mntr").expect("the server answers mntr");
    value_of(&report, name)
}

/// Returns the value of `name` in a response to `mntr`.
///
/// # Panics
/// If it has no such integer.
pub fn value_of(report: &str, name: &str) -> i64 {
    let value = report
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix('\t')?.parse().ok());
    value.unwrap_or_else(|| panic!("no integer {name} in:\n{report}"))
}

//! Four-letter words: what a server says of itself to anybody, without a session.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::connect_string::Address;
use crate::secure::Stream;

/// How long a server may take for anything.
const LIMIT: Duration = Duration::from_secs(5);
/// Longest answer that is taken, bytes: a server with a hundred thousand connections says less of them.
const ANSWER_LEN_MAX: u64 = 64 << 20;

/// What a server says to a word; `None` when it may not say it (`4lw.commands.whitelist`).
///
/// # Errors
/// When it is not there.
pub fn word(server: &Address, word: &str) -> io::Result<Option<String>> {
    let mut stream = Stream::open(connect(server)?, &server.host)?;
    stream.write_all(word.as_bytes())?;
    let mut answer = Vec::new();
    stream.take(ANSWER_LEN_MAX).read_to_end(&mut answer)?;
    let answer = String::from_utf8_lossy(&answer).into_owned();
    Ok(Some(answer).filter(|answer| !answer.contains("is not executed because it is not in the whitelist")))
}

fn connect(server: &Address) -> io::Result<TcpStream> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in (&*server.host, server.port).to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, LIMIT) {
            Ok(stream) => {
                stream.set_read_timeout(Some(LIMIT))?;
                stream.set_write_timeout(Some(LIMIT))?;
                return Ok(stream);
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

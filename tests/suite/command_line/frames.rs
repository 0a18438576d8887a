//! Reads and changes the frames of the client protocol, for the tests' relays between a client and a server.

use std::io::{self, Read as _};
use std::net::{Shutdown, TcpStream};
use std::ops::Range;
use std::thread;

/// The position of the opcode in a request, after the xid.
const OPCODE: Range<usize> = 4..8;
/// An opcode that no server implements.
const UNKNOWN_OPCODE: i32 = 999;

/// Reads one frame, and returns it without its length prefix.
pub(crate) fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut len = [0; 4];
    stream.read_exact(&mut len)?;
    let mut message = vec![0; u32::from_be_bytes(len) as usize];
    stream.read_exact(&mut message)?;
    Ok(message)
}

/// Returns the opcode of a request. For a handshake, which has none, the result has no meaning.
pub(crate) fn opcode_of(request: &[u8]) -> i32 {
    i32::from_be_bytes(request[OPCODE].try_into().expect("the range has four bytes"))
}

/// Replaces the opcode of a request, so that the server responds like one that lacks the operation.
pub(crate) fn make_opcode_unknown(request: &mut [u8]) {
    request[OPCODE].copy_from_slice(&UNKNOWN_OPCODE.to_be_bytes());
}

/// Starts a thread that copies `from` to `to` until either fails or ends, and then shuts `to` down.
pub(crate) fn spawn_copy(mut from: TcpStream, mut to: TcpStream) {
    thread::spawn(move || {
        // Either peer may close its connection at any time, so errors are expected.
        let _ = io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
}

//! Starts the client's threads.

use std::{io, thread};

/// Runs `work` on a detached thread. The error names the operation and the next step, which the operating system's
/// message does not.
pub(crate) fn start(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let Err(cause) = thread::Builder::new().name(name.to_owned()).spawn(work) else {
        return Ok(());
    };
    let text = format!("cannot start a thread: {cause}; check the limit on processes, and the seccomp profile");
    Err(io::Error::new(cause.kind(), text))
}

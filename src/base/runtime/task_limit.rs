//! Explains why the operating system refused to start a thread or a process.
//!
//! Its own messages, such as "Resource temporarily unavailable", name neither the operation nor the limit.

use std::any::Any;
use std::io;

use rustix::io::Errno;

const LIMIT_ADVICE: &str = "check the limit on processes (--pids-limit, TasksMax or ulimit -u)";
const SECCOMP_ADVICE: &str = "check that the seccomp profile allows clone, and that clone3 works or fails with ENOSYS";

/// How the panics begin with which the standard library and tokio report a refused thread. In both, the first number
/// that follows is the error code.
const PANIC_PREFIXES: [&str; 2] = ["failed to spawn thread", "OS can't spawn worker thread"];

/// Adds the operation and the next step to the error of starting a thread.
pub fn explain_thread(cause: io::Error) -> io::Error {
    let advice = match Errno::from_io_error(&cause) {
        Some(Errno::PERM | Errno::NOSYS) => SECCOMP_ADVICE,
        _ => LIMIT_ADVICE,
    };
    io::Error::new(cause.kind(), format!("cannot start a thread: {cause}; {advice}"))
}

/// Adds the next step to an error that may be from starting a process or a thread, if its cause is a limit.
pub fn explain_limit(cause: io::Error) -> io::Error {
    match Errno::from_io_error(&cause) {
        Some(Errno::AGAIN) => io::Error::new(cause.kind(), format!("{cause}; {LIMIT_ADVICE}")),
        _ => cause,
    }
}

/// Returns the explained error, if `payload` is from a panic about a refused thread. glommio and tokio have no other
/// way to report one.
pub fn explain_panic(payload: &(dyn Any + Send)) -> Option<io::Error> {
    let message = payload.downcast_ref::<String>()?;
    let details = PANIC_PREFIXES.iter().find_map(|prefix| message.strip_prefix(prefix))?;
    let mut numbers = details.split(|character: char| !character.is_ascii_digit());
    let code = numbers.find_map(|number| number.parse().ok())?;
    Some(explain_thread(io::Error::from_raw_os_error(code)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_panics_are_not_taken_for_a_refused_thread() {
        let message = "index out of bounds: the len is 11".to_owned();
        assert!(explain_panic(&message).is_none());
        assert!(explain_panic(&11).is_none());
    }
}

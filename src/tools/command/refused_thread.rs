//! Turns a panic about a thread that the operating system refused into an ordinary failure. It is a fault of the host,
//! but `thread::spawn`, glommio and tokio report it like a bug.

use std::panic::{self, AssertUnwindSafe};
use std::process::ExitCode;

use output::{errln, logging};
use runtime::task_limit::explain_panic;

use super::exit::Exit;

/// Runs `command`. A panic about a refused thread is printed as an error, on any thread. If it ends `command`, the exit
/// code is 1. Other panics are unaffected.
pub(super) fn report_as_error(command: impl FnOnce() -> ExitCode) -> ExitCode {
    let report_bug = panic::take_hook();
    panic::set_hook(Box::new(move |panic| match explain_panic(panic.payload()) {
        Some(error) => {
            errln!("error: {error}");
            // A panic on an executor's thread exits the process at once.
            logging::flush();
        }
        None => report_bug(panic),
    }));

    match panic::catch_unwind(AssertUnwindSafe(command)) {
        Ok(exit) => exit,
        Err(payload) if explain_panic(&*payload).is_some() => Exit::Unexpected.into(),
        Err(payload) => panic::resume_unwind(payload),
    }
}

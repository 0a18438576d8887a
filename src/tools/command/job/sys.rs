//! Process setup that the standard library offers only through unsafe calls.
#![expect(unsafe_code, reason = "code between fork and exec, and an inherited descriptor")]

use std::os::fd::{FromRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::{fs, io};

use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};

/// Makes the kernel kill the command when the thread that started it exits. The kernel clears this setting if the
/// command changes its user.
pub(crate) fn kill_on_parent_exit(command: &mut Command) {
    let parent = getpid();
    let arrange = move || -> io::Result<()> {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // No signal is sent if the parent has exited already.
        if getppid().is_none_or(|current| current == parent) {
            Ok(())
        } else {
            Err(Errno::SRCH.into())
        }
    };

    // SAFETY:
    // - between fork and exec only async-signal-safe code is allowed: these are system calls, and an error is a number;
    // - only a number is captured.
    unsafe { command.pre_exec(arrange) };
}

/// Lets this command, and no other, inherit `descriptor` under its current number.
pub(crate) fn pass_descriptor(command: &mut Command, descriptor: OwnedFd) {
    let arrange = move || fcntl_setfd(&descriptor, FdFlags::empty()).map_err(io::Error::from);
    // SAFETY:
    // - between fork and exec only async-signal-safe code is allowed: this is one system call, and an error is a
    //   number;
    // - the closure owns the descriptor, so it is still open.
    unsafe { command.pre_exec(arrange) };
}

/// Takes a descriptor from [`pass_descriptor`], and hides it from child processes. Call it once, before opening
/// anything.
pub(crate) fn take_descriptor(number: RawFd) -> io::Result<OwnedFd> {
    // The descriptors 0 to 2 are the standard streams.
    if number <= 2 {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    fs::read_link(format!("/proc/self/fd/{number}"))?;
    // SAFETY:
    // - the descriptor is open, because /proc lists it;
    // - nothing else owns it: it is not a standard stream, and the process has not opened anything yet.
    let descriptor = unsafe { OwnedFd::from_raw_fd(number) };
    fcntl_setfd(&descriptor, FdFlags::CLOEXEC)?;
    Ok(descriptor)
}

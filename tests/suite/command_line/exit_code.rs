//! The exit codes of the binary. They are repeated here, so that a test notices when the product changes one.

/// The command could not do its work.
pub(crate) const FAILURE: i32 = 1;
/// The command line or the configuration is invalid.
pub(crate) const USAGE: i32 = 2;
/// The data directory cannot be used.
pub(crate) const DATA_DIRECTORY: i32 = 3;
/// A timeout has expired, as with timeout(1).
pub(crate) const TIMED_OUT: i32 = 124;
/// A recipe that runs a job has failed itself, or has lost what it held.
pub(crate) const RECIPE_FAILED: i32 = 125;
/// There is no such program, or no such `cli` command.
pub(crate) const NOT_FOUND: i32 = 127;

/// A process that a signal has ended is reported with this number plus the signal's, as in a shell.
pub(crate) const SIGNAL_BASE: i32 = 128;
/// The command was interrupted, as by SIGINT.
pub(crate) const INTERRUPTED: i32 = SIGNAL_BASE + 2;
/// The job was ended by SIGKILL.
pub(crate) const KILLED: i32 = SIGNAL_BASE + 9;
/// The command or its job was ended by SIGTERM.
pub(crate) const TERMINATED: i32 = SIGNAL_BASE + 15;

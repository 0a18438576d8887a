//! The command line: `cli`, `dev` and `bench`, and the options, messages and exit codes that all commands share.
//!
//! A command that serves another subject, such as `backup` or `lock`, is tested with that subject.

mod cli;
mod cli_transfer;
pub mod commands;
mod dev;
mod load;
mod load_access;
mod load_report;
mod refusals;
mod shared_options;
pub mod suggested_commands;
mod user_files;
mod wrong_port;

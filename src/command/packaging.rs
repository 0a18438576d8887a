//! The subcommands that generate shell completions, man pages and service files.

pub mod completions;
mod manual;
pub mod package_files;

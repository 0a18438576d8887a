//! The subcommands that generate shell completions, man pages and service files.

pub(crate) mod completions;
mod manual;
pub(crate) mod package_files;

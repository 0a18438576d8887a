//! The subcommands that back up, recover and migrate a server's data.
//!
//! All but `backup` and `verify` work on the directories of a stopped server, which `offline` prepares.

pub(crate) mod backup;
pub(crate) mod detach;
pub(crate) mod export;
pub(crate) mod import;
mod offline;
pub(crate) mod recover;
pub(crate) mod repair;
pub(crate) mod restore;
pub(crate) mod verify;

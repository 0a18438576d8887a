//! The subcommands that back up, recover and migrate a server's data.
//!
//! All but `backup` and `verify` work on the directories of a stopped server, which `offline` prepares.

pub mod backup;
pub mod detach;
pub mod export;
pub mod import;
mod offline;
pub mod recover;
pub mod repair;
pub mod restore;
pub mod verify;

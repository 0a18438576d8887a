//! The subcommands that use znodes: `cli`, which starts the shell of the `cli` crate, and one for each recipe.
//!
//! `input` and `line_stream` read the items and values that the recipes send. `change` names what their `watch`
//! subcommands print, and `json` adds data to their JSON output.

pub mod barrier;
mod change;
pub mod cli;
pub mod config;
pub mod counter;
pub mod discover;
pub mod elect;
pub mod group;
pub mod input;
mod json;
mod line_stream;
pub mod lock;
pub mod queue;
pub mod semaphore;
pub mod topic;

//! The subcommands that use znodes: `cli`, which starts the crate `shell`, and one for each recipe.
//!
//! `input` and `line_stream` read the items and values that the recipes send. `change` names what their `watch`
//! subcommands print, and `json` adds data to their JSON output.

pub(crate) mod barrier;
mod change;
pub(crate) mod cli;
pub(crate) mod config;
pub(crate) mod counter;
pub(crate) mod discover;
pub(crate) mod elect;
pub(crate) mod group;
pub(crate) mod input;
mod json;
mod line_stream;
pub(crate) mod lock;
pub(crate) mod queue;
pub(crate) mod semaphore;
pub(crate) mod topic;

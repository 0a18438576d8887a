//! Runs some seeds of every protocol and profile, and checks that injected bugs are found. Use `sim` to run more.

#![allow(clippy::print_stdout, reason = "not part of the product")]

mod ensembles;
mod keeper;
mod proxies;
mod recipes;
mod regressions;
mod replay;

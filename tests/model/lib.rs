//! Small models of the protocol, whose states are searched exhaustively. README.md describes them.
//!
//! The package contains only tests.
#![cfg(test)]

mod commits;
mod follower;
mod members;
mod search;
mod sessions;

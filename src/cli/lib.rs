//! The commands of `ringkeeper cli`: those of ZooKeeper's zkCli, plus commands for whole subtrees and for monitoring.
//!
//! `shell` reads lines, `words` splits them, `options` parses the arguments, and `commands` dispatches them. Commands
//! share the state in `session`, format their output with `show`, report errors with `failure`, and traverse subtrees
//! with `walk`. `reading` reads their files.
//!
//! zkCli's commands are in `nodes`, `access`, `quota`, `watches` and `ensemble`. The additional ones are in `listing`,
//! `copying`, `moving`, `deleting`, `transfer`, `difference` and `top`. These use `records` to carry znodes between
//! trees, `copier` to write them (with `sequence` and `staged_acl`), and `overlap` to detect that a source and a target
//! are the same znodes.
//!
//! `top` and `close_session` reach every member through `member_survey`, which sends the requests in `control`.

mod access;
mod aliases;
mod close_session;
pub mod command;
pub mod commands;
mod control;
mod copier;
mod copying;
mod deleting;
mod difference;
mod ensemble;
pub mod failure;
mod listing;
mod member_list;
mod member_survey;
mod moving;
mod nodes;
pub mod options;
mod overlap;
mod quota;
mod reading;
pub mod records;
mod sequence;
pub mod session;
pub mod shell;
pub mod show;
mod staged_acl;
pub mod top;
mod transfer;
pub mod walk;
mod watches;
pub mod words;

//! The shell of `ringkeeper cli` and its operations: those of ZooKeeper's zkCli, plus some for whole subtrees and for
//! monitoring. The subcommands of the binary are in the crate `command`.
//!
//! `interpreter` reads lines, `words` splits them, `options` parses the arguments, and `operations` runs them. Operations
//! share the state in `session`, format their output with `show` and `table`, report errors with `failure`, and
//! show their `progress`. `reading` reads their files, and `parents` creates the missing parents of their targets.
//!
//! `cp`, `mv`, `export` and `import` use `records` to carry znodes between trees, `copier` to write them (with
//! `sequence` and `staged_acl`), and `overlap` to detect that a source and a target are the same znodes.
//!
//! `top` and `close-session` reach every member through `member_survey`, which sends the requests in `control`.
//! Their replies include the `totals` from which `top` computes its figures.

pub mod control;
mod copier;
mod failure;
pub mod interpreter;
pub mod member_list;
pub mod member_survey;
pub mod operations;
mod options;
mod overlap;
mod parents;
mod progress;
mod reading;
pub mod records;
mod sequence;
pub mod session;
pub mod show;
mod staged_acl;
pub mod table;
pub mod totals;
mod words;

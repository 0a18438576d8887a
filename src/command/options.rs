//! The options that several subcommands share.
//!
//! A subcommand that opens a session has the options in `client`, or those in `recipe` if it creates znodes. One that
//! uses admin ports selects its servers with `targets`, and one that reads a configuration accepts `defines`.

mod acl_check;
pub mod client;
pub mod credentials;
pub mod defines;
pub mod migrate;
pub mod recipe;
pub mod targets;
pub mod tls;
pub mod tls_scope;

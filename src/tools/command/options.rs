//! The options that several subcommands share.
//!
//! A subcommand that opens a session has the options in `client`, or those in `recipe` if it creates znodes. One that
//! uses admin ports selects its servers with `targets`, and one that reads a configuration accepts `defines`.

mod acl_check;
pub(crate) mod client;
pub(crate) mod credentials;
pub(crate) mod defines;
pub(crate) mod files;
pub(crate) mod migrate;
pub(crate) mod recipe;
pub(crate) mod targets;
pub(crate) mod tls;
pub(crate) mod tls_scope;

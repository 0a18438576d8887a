//! A server's data directories. The `storage` crate has the file formats, and this one knows what the files mean.
//!
//! [`recovery`] builds a tree from them at startup. The server's log role then writes through [`server_log`] and
//! [`member_store`]. The commands in [`offline`] work on the data of a stopped server.

pub mod host;
pub mod member_list;
pub mod member_store;
pub mod offline;
pub mod recovery;
pub mod server_log;
pub mod snapshot;

//! The shell: the one place where time, disk, sockets and the pure crates meet. A folder for each role; a write walks down this
//! list and back.
//!
//! ```text
//! serve         client sockets, frames, order per connection, reads, watches, replies; operators' words
//! replica       the order of writes, sessions, snapshots, housekeeping; what makes it a member of an ensemble
//! log           append, sync, segments ahead of use; epochs, cuts, reading back; recovery
//! link          sockets to other members
//!
//! start         a plan -> executors -> a quiet disk        executor     one executor's life
//! wiring        who is connected to whom                   mailbox      the two ends of a way between roles
//! messages      what roles say to each other               turn         whatever happens, the messages are emptied
//! codec         wire and disk bytes <-> our types          shared       what all executors see
//! http          operators' ports, on an ordinary thread    desk         where such a thread asks a role
//! copies        what it asks for to copy the server's data          reload       settings that change meanwhile
//! supervisor    who is told that the start is done           certificates stores that change, and what they say
//! revocations   certificates that were taken back
//! ```

pub mod admin;
pub mod backup_source;
pub mod error;
pub mod executor;
pub mod link;
pub mod log;
pub mod mailbox;
pub mod metrics;
pub mod process;
pub mod replica;
pub mod security;
pub mod serve;
pub mod start;
pub mod task;

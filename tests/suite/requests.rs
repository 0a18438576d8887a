//! How a server answers its clients: the protocol, the comparison with ZooKeeper, and the limits that hold under load.

mod blocked_senders;
mod budget;
mod data_limit;
mod defects;
mod differential;
mod keeper_extensions;
pub(crate) mod layouts;
mod old_trees;
mod overload;
mod protocol;
mod reaping;
mod soak;
mod socket_memory;

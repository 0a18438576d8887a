//! Real clients against our servers: ZooKeeper's own, Curator, kazoo, ClickHouse, and Ringkeeper's Rust library.

mod c_client;
mod clickhouse;
mod curator;
mod ensemble_clients;
mod kazoo;
pub(crate) mod kept_clients;
mod library;
pub(crate) mod zkcli;

//! The experiments. Each is a function that starts its own servers. All but `pace` take a `Trial`.

pub mod busy;
pub mod clickhouse;
pub mod counts;
pub mod etcd;
pub mod failover;
pub mod growth;
pub mod idle;
pub mod latency;
pub mod layouts;
pub mod million;
pub mod pace;
pub mod proxy;
pub mod recipes;
pub mod rejoin;
pub mod saturate;
pub mod scrub;
pub mod soak;
pub mod stall;
pub mod tls;

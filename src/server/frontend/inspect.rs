//! Collects what operators can see of a frontend: statistics, the busiest clients, slow requests and znodes.

pub(crate) mod activity;
pub mod browse;
pub(crate) mod slow;
pub mod status_query;

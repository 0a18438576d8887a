//! Protects the server from overload: backpressure, the memory budget of connections, and optional throttles.

pub mod backpressure;
pub mod budget;
pub mod throttle;

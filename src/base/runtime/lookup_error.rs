//! The error that both the system's resolver and a simulated one return.

/// Why a lookup has failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LookupError {
    /// The resolver has reported that the name does not exist.
    #[error("no such host name: {0}")]
    NoSuchHost(String),
    /// The resolver has not answered.
    #[error("cannot resolve the host name: {0}")]
    Unavailable(String),
}

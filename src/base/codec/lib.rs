//! Conversion between ZooKeeper's binary formats and our types.
//!
//! Client requests are decoded, and the parts of replies that hold tree types are encoded. Transactions, snapshots and
//! packets between members are converted in both directions.
//!
//! Invariant: the input comes from clients, logs or other servers, so invalid bytes give a `DecodeError` and never a
//! panic. Encoding cannot fail.

pub mod election;
pub mod java_dir;
pub mod java_file;
pub mod members;
pub(crate) mod progress;
pub mod quorum;
pub mod reply;
pub mod request;
pub mod snappy;
pub mod snapshot;
pub mod txn;

#[cfg(any(test, feature = "testdata"))]
pub mod testdata;

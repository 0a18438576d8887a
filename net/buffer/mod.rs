//! Buffers for received bytes that are not yet handled and for replies that are not yet sent.
//!
//! Invariant: an empty buffer holds no memory. Blocks belong to the executor's `Pool`, and a connection borrows one
//! only while it contains bytes.

mod blocks;
mod pool;
mod receive;
mod reply;
mod request_copier;

pub use blocks::Blocks;
pub use pool::{BLOCK_BYTES, Pool};
pub use receive::{Frame, ReceiveBuffer};
pub use reply::{ReplyBuffer, ReplyFrame, ReplyTooLarge, SHARED_MIN_BYTES};
pub use request_copier::RequestCopier;

//! What one slice of a long reply needs, and what it produces.

use metrics::namespaces::Namespaces;
use tree::code::Code;
use tree::scheme::Schemes;
use tree::tree::Tree;

use super::chunked_reply::ChunkedReply;
use super::shared_lists::SharedLists;

/// The units of work for one slice of a list or a multiRead.
pub(crate) const STEP_UNITS: u64 = 128;

/// The parts of a frontend that a long reply uses.
pub(crate) struct StepContext<'a> {
    pub tree: &'a mut Tree,
    pub schemes: &'a Schemes,
    pub lists: &'a mut SharedLists,
    pub traffic: &'a mut Namespaces,
    /// Whether the budget has room for a large reply.
    pub has_room: bool,
    /// The memory that the reply should not exceed, if it can choose.
    pub preferred_bytes: usize,
    /// The length beyond which a list of children fails, because it must be in memory as a whole.
    pub list_max_bytes: usize,
}

/// The result of one slice.
pub(crate) enum Step {
    /// Nothing can be sent yet.
    Pending,
    /// The whole record, which follows the reply's header.
    Record(ChunkedReply),
    /// The next bytes of a streamed frame.
    Part(ChunkedReply),
    /// The last bytes of a streamed frame, whose body has `len` bytes.
    LastPart { part: ChunkedReply, len: usize },
}

/// Why a long reply fails. Nothing of it has been sent.
pub(crate) enum StepError {
    /// The request fails with this code.
    Refused(Code),
    /// The reply exceeds a frame, or a list in it exceeds the memory of all connections.
    TooLong,
}

impl From<Code> for StepError {
    fn from(code: Code) -> StepError {
        StepError::Refused(code)
    }
}

//! Sends a list of children without holding it in memory, for when the connections' memory is short.
//!
//! A frame starts with its length, so a first pass only measures the names. A second one *streams* them, as fast as the
//! client reads.
//!
//! Invariant: both passes list the same state of the tree, although possibly in a different order.

use proto::jute::Record as _;
use proto::keeper::ListFilter;
use proto::record::ReplyHeader;
use tree::stat::Stat;
use tree::tree::Tree;

use super::ReadPoint;
use super::chunked_reply::{ChunkedReply, Sink as _};
use super::listing::PendingListing;
use super::names::Names;
use super::step::{Step, StepContext, StepError};

/// The memory of the tree's record of the visited children, roughly.
const VISITED_BYTES: usize = 16 * 1024;

/// An unfiltered list that is being measured or streamed.
pub(super) struct ListStream {
    xid: i32,
    count: usize,
    pass: Pass,
    /// The listing of the second pass. It begins with the first, so that it need not skip the children that are created
    /// meanwhile.
    streaming: PendingListing,
    /// The encoded length of the names that have been measured, and of those that have been sent.
    measured_bytes: usize,
    sent_bytes: usize,
    /// The fields that follow the names.
    tail: ChunkedReply,
}

/// The pass that is in progress.
enum Pass {
    /// The first pass adds up the lengths of the names in its own listing.
    Measuring(Box<PendingListing>),
    /// The second pass writes the names.
    Streaming,
}

/// The names that one step of a pass has found.
struct NameSlice {
    names: Names,
    /// Whether the pass is complete.
    is_last: bool,
}

impl ListStream {
    /// Begins the list of a node that has `stat` at `point`.
    pub(crate) fn new(
        tree: &mut Tree,
        path: &str,
        stat: &Stat,
        point: &ReadPoint,
        xid: i32,
        tail: ChunkedReply,
    ) -> Self {
        let mut begin_pass = || PendingListing::new(tree, path, stat, ListFilter::All, point.clone());
        ListStream {
            xid,
            count: stat.num_children as usize,
            pass: Pass::Measuring(Box::new(begin_pass())),
            streaming: begin_pass(),
            measured_bytes: 0,
            sent_bytes: 0,
            tail,
        }
    }

    /// Returns the memory in use, roughly.
    pub(crate) fn held_bytes(&self) -> usize {
        VISITED_BYTES + self.streaming.skipped_bytes()
    }

    /// Returns whether the slices produce output.
    pub(crate) fn is_streaming(&self) -> bool {
        matches!(self.pass, Pass::Streaming)
    }

    /// Measures or writes one slice. Only the first pass can fail.
    pub(crate) fn step(&mut self, point: &ReadPoint, context: &mut StepContext<'_>) -> Result<Step, StepError> {
        match &mut self.pass {
            Pass::Measuring(listing) => {
                let slice = NameSlice::take(listing, context)?;
                self.measure(&slice, point, context)
            }
            Pass::Streaming => {
                let slice = NameSlice::take(&mut self.streaming, context)?;
                Ok(self.stream(slice))
            }
        }
    }

    /// Ends the passes that are incomplete.
    pub(crate) fn cancel(&self, tree: &mut Tree) {
        if let Pass::Measuring(listing) = &self.pass {
            listing.cancel(tree);
        }
        self.streaming.cancel(tree);
    }

    /// Counts a slice of the first pass. After the last one, returns the start of the frame.
    fn measure(
        &mut self,
        slice: &NameSlice,
        point: &ReadPoint,
        context: &mut StepContext<'_>,
    ) -> Result<Step, StepError> {
        self.measured_bytes += slice.names.encoded_bytes();
        if self.measured_bytes > context.list_max_bytes || self.frame_len() > i32::MAX as usize {
            return Err(StepError::TooLong);
        }
        if !slice.is_last {
            return Ok(Step::Pending);
        }
        Ok(Step::Part(self.begin_streaming(point, context)))
    }

    /// Returns a slice of the second pass as a part of the frame. The last part ends with the tail.
    fn stream(&mut self, slice: NameSlice) -> Step {
        self.sent_bytes += slice.names.encoded_bytes();
        let mut part = ChunkedReply::default();
        slice.names.put_without_count(&mut part);
        if !slice.is_last {
            return Step::Part(part);
        }

        assert_eq!(self.sent_bytes, self.measured_bytes, "both passes have the same length");
        let len = self.frame_len();
        part.append(std::mem::take(&mut self.tail));
        Step::LastPart { part, len }
    }

    fn frame_len(&self) -> usize {
        ReplyHeader::LEN_MIN + size_of::<i32>() + self.measured_bytes + self.tail.len_bytes()
    }

    /// Ends the first pass, and returns the frame up to its first name.
    fn begin_streaming(&mut self, point: &ReadPoint, context: &mut StepContext<'_>) -> ChunkedReply {
        self.pass = Pass::Streaming;
        let names_len = self.measured_bytes - self.count * size_of::<i32>();
        context.traffic.read(self.streaming.path(), names_len);

        let header = ReplyHeader {
            xid: self.xid,
            zxid: point.zxid,
            err: 0,
        };
        let mut start = ChunkedReply::default();
        start.writer().count(Some(self.frame_len()));
        header.encode(&mut start.writer());
        start.writer().count(Some(self.count));
        start
    }
}

impl NameSlice {
    /// Advances `listing` by one slice, and takes the names that it has found.
    fn take(listing: &mut PendingListing, context: &mut StepContext<'_>) -> Result<NameSlice, StepError> {
        let last_names = listing.step(context.tree, context.schemes)?;
        let is_last = last_names.is_some();
        let names = last_names.unwrap_or_else(|| listing.take_names());
        Ok(NameSlice { names, is_last })
    }
}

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
use super::step::{Step, StepContext, StepError};

/// The memory of the tree's record of the visited children, roughly.
const VISITED_BYTES: usize = 16 * 1024;

/// An unfiltered list that is being measured or streamed.
pub(super) struct ListStream {
    xid: i32,
    count: usize,
    /// The first pass, until it is complete.
    measuring: Option<PendingListing>,
    /// The second pass. It begins with the first, so that it need not skip the children that are created meanwhile.
    streaming: PendingListing,
    /// The encoded length of the names that have been measured, and of those that have been sent.
    measured_bytes: usize,
    sent_bytes: usize,
    /// The fields that follow the names.
    tail: ChunkedReply,
}

impl ListStream {
    /// Begins the list of a node that has `stat` at `point`.
    pub fn new(tree: &mut Tree, path: &str, stat: &Stat, point: &ReadPoint, xid: i32, tail: ChunkedReply) -> Self {
        let mut begin_pass = || PendingListing::new(tree, path, stat, ListFilter::All, point.clone());
        ListStream {
            xid,
            count: stat.num_children as usize,
            measuring: Some(begin_pass()),
            streaming: begin_pass(),
            measured_bytes: 0,
            sent_bytes: 0,
            tail,
        }
    }

    /// Returns the memory in use, roughly.
    pub fn held_bytes(&self) -> usize {
        VISITED_BYTES + self.streaming.skipped_bytes()
    }

    /// Returns whether the slices produce output.
    pub fn is_streaming(&self) -> bool {
        self.measuring.is_none()
    }

    /// Measures or writes one slice. Only the first pass can fail.
    pub fn step(&mut self, point: &ReadPoint, context: &mut StepContext<'_>) -> Result<Step, StepError> {
        let listing = self.measuring.as_mut().unwrap_or(&mut self.streaming);
        let last_names = listing.step(context.tree, context.schemes)?;
        let is_last = last_names.is_some();
        let names = last_names.unwrap_or_else(|| listing.take_names());

        if !self.is_streaming() {
            self.measured_bytes += names.encoded_bytes();
            if self.measured_bytes > context.list_max_bytes || self.frame_len() > i32::MAX as usize {
                return Err(StepError::TooLong);
            }
            if !is_last {
                return Ok(Step::Pending);
            }
            return Ok(Step::Part(self.begin_streaming(point, context)));
        }

        self.sent_bytes += names.encoded_bytes();
        let mut part = ChunkedReply::default();
        names.put_without_count(&mut part);
        if !is_last {
            return Ok(Step::Part(part));
        }
        assert_eq!(self.sent_bytes, self.measured_bytes, "both passes have the same length");
        let len = self.frame_len();
        part.append(std::mem::take(&mut self.tail));
        Ok(Step::LastPart { part, len })
    }

    /// Ends the passes that are incomplete.
    pub fn cancel(&self, tree: &mut Tree) {
        if let Some(listing) = &self.measuring {
            listing.cancel(tree);
        }
        self.streaming.cancel(tree);
    }

    fn frame_len(&self) -> usize {
        ReplyHeader::LEN_MIN + size_of::<i32>() + self.measured_bytes + self.tail.len_bytes()
    }

    /// Ends the first pass, and returns the frame up to its first name.
    fn begin_streaming(&mut self, point: &ReadPoint, context: &mut StepContext<'_>) -> ChunkedReply {
        self.measuring = None;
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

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

/// The memory of a stream, roughly. Most of it is the tree's record of the visited children.
pub(super) const HELD_BYTES: usize = 16 * 1024;

/// An unfiltered list that is being measured or streamed.
pub(super) struct ListStream {
    xid: i32,
    stat: Stat,
    listing: PendingListing,
    /// The encoded length of the names that the first pass has found.
    names_bytes: usize,
    /// The fields that follow the names.
    tail: ChunkedReply,
    /// The length of the frame's body, once the second pass has begun.
    len: Option<usize>,
    /// The encoded length of the names that the second pass has yet to send.
    unsent_bytes: usize,
}

impl ListStream {
    /// Begins the list of a node that has `stat` at `point`.
    pub fn new(tree: &mut Tree, path: &str, stat: Stat, point: &ReadPoint, xid: i32, tail: ChunkedReply) -> ListStream {
        ListStream {
            xid,
            stat,
            listing: PendingListing::new(tree, path, &stat, ListFilter::All, point.clone()),
            names_bytes: 0,
            tail,
            len: None,
            unsent_bytes: 0,
        }
    }

    /// Returns whether the slices produce output.
    pub fn is_streaming(&self) -> bool {
        self.len.is_some()
    }

    /// Measures or writes one slice. Only the first pass can fail.
    pub fn step(&mut self, point: &ReadPoint, context: &mut StepContext<'_>) -> Result<Step, StepError> {
        let last_names = self.listing.step(context.tree, context.schemes)?;
        let is_last = last_names.is_some();
        let names = last_names.unwrap_or_else(|| self.listing.take_names());

        let Some(len) = self.len else {
            self.names_bytes += names.encoded_bytes();
            if self.names_bytes > context.list_max_bytes.min(i32::MAX as usize / 2) {
                return Err(StepError::TooLong);
            }
            if !is_last {
                return Ok(Step::Pending);
            }
            return Ok(Step::Part(self.begin_streaming(point, context)));
        };

        self.unsent_bytes -= names.encoded_bytes();
        let mut part = ChunkedReply::default();
        names.put_without_count(&mut part);
        if !is_last {
            return Ok(Step::Part(part));
        }
        assert_eq!(self.unsent_bytes, 0, "both passes have the same length");
        part.append(std::mem::take(&mut self.tail));
        Ok(Step::LastPart { part, len })
    }

    /// Ends the listing in progress.
    pub fn cancel(&self, tree: &mut Tree) {
        self.listing.cancel(tree);
    }

    /// Begins the second pass, and returns the frame up to its first name.
    fn begin_streaming(&mut self, point: &ReadPoint, context: &mut StepContext<'_>) -> ChunkedReply {
        let path = self.listing.path();
        let count = self.stat.num_children as usize;
        context.traffic.read(path, self.names_bytes - count * size_of::<i32>());
        self.listing = PendingListing::new(context.tree, path, &self.stat, ListFilter::All, point.clone());
        self.unsent_bytes = self.names_bytes;

        let len = ReplyHeader::LEN_MIN + size_of::<i32>() + self.names_bytes + self.tail.len_bytes();
        self.len = Some(len);
        let header = ReplyHeader {
            xid: self.xid,
            zxid: point.zxid,
            err: 0,
        };
        let mut start = ChunkedReply::default();
        start.writer().count(Some(len));
        header.encode(&mut start.writer());
        start.writer().count(Some(count));
        start
    }
}

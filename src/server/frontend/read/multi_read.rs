//! multiRead: many reads in one request. Most fit in one slice and are answered immediately. A longer one stays at the
//! head of its pipeline, and advances one slice at a time.
//!
//! ClickHouse reads any amount of data with one request. If its reply is too long to buffer, the first pass only
//! measures it, because a frame starts with its length. A second pass then *streams* it, as fast as the client reads.
//!
//! Invariant: all slices of both passes read the same state of the tree.

use std::{iter, mem};

use bytes::Bytes;
use config::MultiReadLimits;
use metrics::namespaces::Namespaces;
use net::buffer::ReplyFrame;
use proto::jute::{Reader, Record as _};
use proto::keeper::{Extensions, ReadKind, ReadOp};
use proto::record::{ReplyHeader, encode_multi_end};
use runtime::work::{self, slice_len};
use tree::acl::perms;
use tree::code::Code;
use tree::node_ref::NodeRef;
use tree::read_view::ReadView;
use tree::scheme::Schemes;
use tree::tree::Tree;

use super::chunked_reply::{ChunkedReply, Sink};
use super::listing::{self, PendingListing};
use super::{ReadPoint, TreeView, Unanswered, put_data, put_names};

/// The maximum length of a reply that is built in memory. A longer reply is rejected unless it can be streamed. Without
/// this limit, a request of 1 MiB could make the server use gigabytes.
const BUFFERED_MAX_BYTES: usize = 64 << 20;
/// A reply that can be streamed is buffered only up to this many full slices.
const BUFFERED_SLICES_MAX: usize = 64;
/// The longest frame that the protocol can express.
const FRAME_LEN_MAX: usize = i32::MAX as usize;
/// The maximum number of slices in the first pass. The limits on length do not bound them, because a filtered list can
/// take any number of slices without adding to the reply.
const SLICES_MAX: usize = 1 << 18;

/// Maximum reads and reply bytes per slice: about 100 us of work.
const SLICE_READS: usize = 256;
const SLICE_BYTES: usize = 256 * 1024;

/// The most reads whose paths are compared in one slice, to find their common prefix.
const SLICE_PATHS: usize = 4096;
/// The number of reads that are one unit of work.
const READS_PER_UNIT: u64 = 4;

/// The error code in the header of a successful read.
const OK: i32 = 0;

/// The assumed size of a child's name in a reply, in bytes.
const NAME_BYTES: usize = 32;

/// Estimates whether the reply to the multiRead in `body` needs more than one slice.
pub(super) fn is_long(tree: &Tree, body: &[u8]) -> bool {
    let mut reader = Reader::new(body);
    let mut reply_bytes = 0;
    for _ in 0..slice_len(SLICE_READS) {
        let Ok(Some(op)) = ReadOp::next(&mut reader, Extensions::Reads) else {
            return false;
        };
        let node = tree.get(&op.path);
        if reply_bytes >= SLICE_BYTES || listing::is_long(node, op.kind) {
            break;
        }
        if let Some(node) = node {
            reply_bytes += estimated_len(node, op.kind);
        }
    }
    true
}

/// Estimates the length of the data or the names that a read of `node` returns.
fn estimated_len(node: NodeRef<'_>, kind: ReadKind) -> usize {
    match kind {
        ReadKind::Stat => 0,
        ReadKind::Data => node.data().map_or(0, |data| data.as_slice().len()),
        ReadKind::Children | ReadKind::ChildrenAndStat(_) => node.child_count() * NAME_BYTES,
    }
}

/// Decodes the next read of a request, or `None` at its end marker.
fn next_read<'a>(reader: &mut Reader<'a>, extensions: Extensions) -> Result<Option<ReadOp<'a>>, Code> {
    ReadOp::next(reader, extensions).map_err(|_| Code::MarshallingError)
}

/// Counts a read that returns `len` bytes of data or names against what is `left` of the limits.
fn count_read(left: &mut MultiReadLimits, len: usize) -> Result<(), Code> {
    subtract_from_limit(&mut left.reads, 1, "multiRead.maxOps")?;
    subtract_from_limit(&mut left.bytes, len as u64, "multiRead.maxResponseBytes")
}

/// Subtracts `used` from what is `left` of the limit `setting`, if that is set. Fails if too little is left.
fn subtract_from_limit(left: &mut Option<u64>, used: u64, setting: &str) -> Result<(), Code> {
    let Some(left) = left else { return Ok(()) };
    if used > *left {
        tracing::warn!(
            "rejecting a multiRead that exceeds {setting}; raise or remove that setting, or read less at once"
        );
        return Err(Code::BadArguments);
    }
    *left -= used;
    Ok(())
}

impl TreeView<'_> {
    /// Writes the results of all reads in `body`, if they fit in one slice.
    pub(super) fn answer_short(
        &self,
        body: &[u8],
        extensions: Extensions,
        mut limits_left: MultiReadLimits,
        out: &mut ReplyFrame<'_>,
        traffic: &mut Namespaces,
    ) -> Result<(), Unanswered> {
        let mut reader = Reader::new(body);
        for count in 0..slice_len(SLICE_READS) {
            let Some(op) = next_read(&mut reader, extensions)? else {
                encode_multi_end(&mut out.writer());
                work::charge(count as u64 / READS_PER_UNIT);
                return Ok(());
            };
            if out.body_len() >= SLICE_BYTES {
                return Err(Unanswered::ManyReads(count));
            }
            let Some(len) = self.answer(ReadView::CURRENT, &op, out, Some(traffic)) else {
                return Err(Unanswered::ManyReads(count));
            };
            count_read(&mut limits_left, len)?;
        }
        Err(Unanswered::ManyReads(slice_len(SLICE_READS)))
    }

    /// Writes the result of one read, and records it in `traffic`. Returns the length of its data or names, or `None`
    /// if it needs a [`PendingListing`] instead.
    fn answer(
        &self,
        view: ReadView,
        op: &ReadOp<'_>,
        out: &mut impl Sink,
        traffic: Option<&mut Namespaces>,
    ) -> Option<usize> {
        let Some(node) = self.tree.get_in(view, &op.path) else {
            op.encode_header(Code::NoNode.to_i32(), &mut out.writer());
            return Some(0);
        };
        if !self.schemes.allow(node.acl, perms::READ, self.identities) {
            op.encode_header(Code::NoAuth.to_i32(), &mut out.writer());
            return Some(0);
        }

        let len = match op.kind {
            ReadKind::Stat => {
                op.encode_header(OK, &mut out.writer());
                0
            }
            ReadKind::Data => {
                op.encode_header(OK, &mut out.writer());
                put_data(node.data, out)
            }
            ReadKind::Children | ReadKind::ChildrenAndStat(_) => {
                // Only the current children of a node can be listed at once.
                let parent = node.unchanged?;
                if listing::is_long(Some(parent), op.kind) {
                    return None;
                }
                op.encode_header(OK, &mut out.writer());
                put_names(parent.children(), out)
            }
        };
        if op.kind != ReadKind::Children {
            codec::reply::encode_stat(&node.stat, &mut out.writer());
        }
        if let Some(traffic) = traffic {
            traffic.read(&op.path, len);
        }
        Some(len)
    }
}

/// A multiRead in progress.
#[derive(Debug)]
pub struct PendingMultiRead {
    pub(super) point: ReadPoint,
    /// The current read, if it is a list that takes slices.
    pub(super) listing: Option<PendingListing>,
    body: Bytes,
    extensions: Extensions,
    /// The remainder of the configured `multiRead.*` limits after the reads so far. The second pass has no limits,
    /// because the first pass has already checked them.
    limits_left: MultiReadLimits,
    /// The number of bytes of `body` that this pass has answered.
    answered_bytes: usize,
    /// The number of upcoming reads that the metrics already include, because an earlier attempt has answered them.
    recorded_reads: usize,
    /// The number of slices so far.
    slices: usize,
    /// The search for the common prefix of the request's paths, or `None` once the search is complete. From then on,
    /// the tree saves only the changed nodes with that prefix for this reply's read view.
    prefix_search: Option<PrefixSearch>,
    /// Whether the reply has failed because of its length.
    pub(super) is_too_long: bool,
    pass: Pass,
    /// The results that have been neither sent nor discarded.
    results: ChunkedReply,
}

/// The common prefix of the paths in the first `compared_bytes` of a request.
#[derive(Debug, Default)]
struct PrefixSearch {
    prefix: Option<Vec<u8>>,
    compared_bytes: usize,
}

/// The current pass over the reads, which determines what happens to their results. `len` is the length of the frame's
/// body, which is still growing while it is measured, and `written` is how much of it has been streamed.
#[derive(Clone, Copy, Debug)]
enum Pass {
    /// The results are kept. `stream_xid` is the xid for the reply's header in case the reply has to be streamed, or
    /// `None` if streaming is not allowed.
    Buffering { stream_xid: Option<i32> },
    /// The results are discarded after their length is added to `len`.
    Measuring { xid: i32, len: usize },
    /// The results are sent after each slice.
    Streaming { len: usize, written: usize },
}

impl PendingMultiRead {
    /// Begins a reply. It may be streamed only if `stream_xid` has the request's xid. The metrics already include the
    /// first `recorded_reads` reads.
    pub(crate) fn new(
        body: &[u8],
        extensions: Extensions,
        limits: MultiReadLimits,
        point: ReadPoint,
        recorded_reads: usize,
        stream_xid: Option<i32>,
    ) -> PendingMultiRead {
        PendingMultiRead {
            point,
            listing: None,
            body: Bytes::copy_from_slice(body),
            extensions,
            limits_left: limits,
            answered_bytes: 0,
            recorded_reads,
            slices: 0,
            prefix_search: Some(PrefixSearch::default()),
            is_too_long: false,
            pass: Pass::Buffering { stream_xid },
            results: ChunkedReply::default(),
        }
    }

    /// Returns the memory used so far, in bytes.
    pub fn held_bytes(&self) -> usize {
        self.body.len() + self.results.held_bytes() + self.listing.as_ref().map_or(0, PendingListing::held_bytes)
    }

    /// Returns whether all results so far are kept, so that the reply can be sent as a whole.
    pub(crate) fn is_buffered(&self) -> bool {
        matches!(self.pass, Pass::Buffering { .. })
    }

    /// Returns the length of the reply, once it is being streamed.
    pub(crate) fn streamed_len(&self) -> Option<usize> {
        if let Pass::Streaming { len, .. } = self.pass {
            Some(len)
        } else {
            None
        }
    }

    /// Compares the next paths. After the last one, tells the tree which nodes this reply needs.
    pub(crate) fn narrow_view(&mut self, tree: &mut Tree) {
        let Some(mut search) = self.prefix_search.take() else {
            return;
        };
        let mut reader = Reader::new(&self.body[search.compared_bytes..]);
        for _ in 0..slice_len(SLICE_PATHS) {
            // A malformed read ends the reply too.
            let Ok(Some(op)) = ReadOp::next(&mut reader, self.extensions) else {
                tree.narrow_view(self.point.view, &search.prefix.unwrap_or_default());
                return;
            };
            let path = op.path.as_bytes();
            let prefix = search.prefix.get_or_insert_with(|| path.into());
            let common_len = iter::zip(path, &*prefix)
                .take_while(|(left, right)| left == right)
                .count();
            prefix.truncate(common_len);
        }
        search.compared_bytes = self.body.len() - reader.rest().len();
        self.prefix_search = Some(search);
    }

    /// Writes one slice. Returns false when the reply is complete, and an error if it is too long or the request is
    /// malformed.
    pub(crate) fn step(
        &mut self,
        tree: &mut Tree,
        schemes: &Schemes,
        buffered_max: usize,
        traffic: &mut Namespaces,
    ) -> Result<bool, Code> {
        self.narrow_view(tree);
        let buffered_bytes = self.results.len_bytes();
        let has_more = self.read_slice(tree, schemes, traffic)?;
        self.slices += 1;

        let stream_above_bytes = buffered_max.min(BUFFERED_SLICES_MAX * slice_len(SLICE_BYTES));
        let fail_above_bytes = buffered_max.min(BUFFERED_MAX_BYTES);
        match self.pass {
            Pass::Streaming { len, ref mut written } => {
                *written += self.results.len_bytes();
                assert_eq!(*written == len, !has_more, "both passes have the same length");
                Ok(has_more)
            }
            _ if self.slices > SLICES_MAX => Err(self.fail_too_long()),
            Pass::Measuring { xid, len } => self.measure(xid, len, has_more),
            Pass::Buffering { stream_xid: Some(xid) } if buffered_bytes > stream_above_bytes => {
                self.measure(xid, ReplyHeader::LEN_MIN, has_more)
            }
            Pass::Buffering { .. } if buffered_bytes > fail_above_bytes => Err(self.fail_too_long()),
            Pass::Buffering { .. } => Ok(has_more),
        }
    }

    /// Takes the bytes that must be sent before the next step, if the reply is being streamed.
    pub(crate) fn take_streamed(&mut self) -> Option<ChunkedReply> {
        match self.pass {
            Pass::Streaming { .. } => Some(mem::take(&mut self.results)),
            Pass::Buffering { .. } | Pass::Measuring { .. } => None,
        }
    }

    /// Appends the results of a buffered reply to `frame`.
    pub(crate) fn append_to(self, frame: &mut ReplyFrame<'_>) {
        self.results.append_to(frame);
    }

    /// Marks the reply as too long, and returns the error code with which it fails.
    fn fail_too_long(&mut self) -> Code {
        self.is_too_long = true;
        Code::MarshallingError
    }

    /// Adds the length of the buffered results to `len`, and discards the results. After the last result, begins the
    /// second pass. On success it always returns true, because either this pass or the second has more slices.
    fn measure(&mut self, xid: i32, len: usize, has_more: bool) -> Result<bool, Code> {
        let len = len + self.results.len_bytes();
        self.results = ChunkedReply::default();
        if len > FRAME_LEN_MAX {
            return Err(self.fail_too_long());
        }
        if has_more {
            self.pass = Pass::Measuring { xid, len };
        } else {
            self.begin_streaming(xid, len);
        }
        Ok(true)
    }

    /// Writes the start of a frame of `len` bytes, and returns to the first read.
    fn begin_streaming(&mut self, xid: i32, len: usize) {
        let header = ReplyHeader {
            xid,
            zxid: self.point.zxid,
            err: 0,
        };
        self.results.writer().count(Some(len));
        header.encode(&mut self.results.writer());
        self.pass = Pass::Streaming {
            len,
            written: ReplyHeader::LEN_MIN,
        };
        self.answered_bytes = 0;
        // The first pass has recorded every read, and has checked the limits.
        self.recorded_reads = usize::MAX;
        self.limits_left = MultiReadLimits::default();
    }

    /// Adds the results of one slice of reads. Returns whether more slices follow.
    fn read_slice(&mut self, tree: &mut Tree, schemes: &Schemes, traffic: &mut Namespaces) -> Result<bool, Code> {
        let body = self.body.clone();
        let slice_end_bytes = self.results.len_bytes() + SLICE_BYTES;
        let mut reader = Reader::new(&body[self.answered_bytes..]);
        for _ in 0..slice_len(SLICE_READS) {
            let Some(op) = next_read(&mut reader, self.extensions)? else {
                encode_multi_end(&mut self.results.writer());
                return Ok(false);
            };
            if self.results.len_bytes() >= slice_end_bytes {
                break;
            }

            let unrecorded_traffic = if self.recorded_reads == 0 {
                Some(&mut *traffic)
            } else {
                None
            };
            let is_answered = self.read(&op, tree, schemes, unrecorded_traffic)?;
            if !is_answered {
                break;
            }
            self.answered_bytes = body.len() - reader.rest().len();
            self.recorded_reads = self.recorded_reads.saturating_sub(1);
        }
        self.results.end_slice();
        Ok(true)
    }

    /// Adds the result of one read. Returns false if it is a list that needs another slice.
    fn read(
        &mut self,
        op: &ReadOp<'_>,
        tree: &mut Tree,
        schemes: &Schemes,
        traffic: Option<&mut Namespaces>,
    ) -> Result<bool, Code> {
        if let Some(listing) = self.listing.take() {
            return self.continue_listing(listing, op, tree, schemes, traffic);
        }

        let view = TreeView {
            tree,
            schemes,
            identities: &self.point.identities,
        };
        let Some(len) = view.answer(self.point.view, op, &mut self.results, traffic) else {
            self.listing = Some(PendingListing::new(tree, &op.path, op.kind, self.point.clone()));
            return Ok(false);
        };
        count_read(&mut self.limits_left, len)?;
        Ok(true)
    }

    /// Advances the list of the read `op` by one slice. Returns whether its result or its error has been added.
    fn continue_listing(
        &mut self,
        mut listing: PendingListing,
        op: &ReadOp<'_>,
        tree: &mut Tree,
        schemes: &Schemes,
        traffic: Option<&mut Namespaces>,
    ) -> Result<bool, Code> {
        match listing.step(tree, schemes) {
            Ok(has_more) if has_more => {
                self.listing = Some(listing);
                return Ok(false);
            }
            Ok(_) => {
                count_read(&mut self.limits_left, listing.names_len())?;
                op.encode_header(OK, &mut self.results.writer());
                self.results.append(listing.finish(traffic));
            }
            Err(code) => {
                op.encode_header(code.to_i32(), &mut self.results.writer());
                listing.cancel(tree);
                count_read(&mut self.limits_left, 0)?;
            }
        }
        Ok(true)
    }
}

//! multiRead: many reads in one request. Most fit in one slice and are answered immediately. A longer one advances one
//! slice at a time.
//!
//! A reply may have any length. Its results are buffered for as long as there is memory. The rest is only measured,
//! because a frame starts with its length. A second pass over that rest then *streams* it, as fast as the client reads.
//!
//! Invariant: all slices of both passes read the same state of the tree.

use std::mem;

use bytes::Bytes;
use config::MultiReadLimits;
use metrics::namespaces::Namespaces;
use net::buffer::ReplyFrame;
use proto::jute::{Reader, Record as _};
use proto::keeper::{Extensions, ReadKind, ReadOp};
use proto::record::{ReplyHeader, encode_multi_end};
use runtime::work::{self, slice_len};
use tree::code::Code;
use tree::read_view::{ReadView, Scope};
use tree::stat::Stat;
use tree::tree::Tree;

use super::chunked_reply::{ChunkedReply, Sink};
use super::listing::{self, PendingListing};
use super::step::{STEP_UNITS, Step, StepContext, StepError};
use super::{ReadPoint, TreeView, Unanswered, put_data, put_names, size};

/// A reply is buffered only up to this many full slices.
const BUFFERED_SLICES_MAX: usize = 64;
/// The longest frame that the protocol can express.
const FRAME_LEN_MAX: usize = i32::MAX as usize;
/// The maximum number of slices in the first pass. The limits on length do not bound them, because a filtered list can
/// take any number of slices without adding to the reply.
const SLICES_MAX: usize = 1 << 18;

/// Maximum reads and reply bytes per slice: about 100 us of work.
const SLICE_READS: usize = 256;
const SLICE_BYTES: usize = 256 * 1024;

/// The length of a read without its path.
const READ_MIN_BYTES: usize = 14;
/// The number of reads that are one unit of work.
const READS_PER_UNIT: u64 = 4;

/// The error code in the header of a successful read.
const OK: i32 = 0;

/// Returns what the reads of a request need in their view. A malformed read ends the reply, and so this list.
pub(super) fn scopes_of(tree: &Tree, body: &[u8], extensions: Extensions) -> Vec<Scope> {
    let mut reader = Reader::new(body);
    let mut scopes = Vec::new();
    while let Ok(Some(op)) = ReadOp::next(&mut reader, extensions) {
        tree.add_read_scopes(&op.path, &mut scopes);
        if let Some(filter) = op.kind.filter() {
            scopes.push(listing::scope_of(&op.path, filter));
        }
    }
    scopes
}

/// Decodes the next read of a request, or `None` at its end marker.
fn next_read<'a>(reader: &mut Reader<'a>, extensions: Extensions) -> Result<Option<ReadOp<'a>>, Code> {
    ReadOp::next(reader, extensions).map_err(|_| Code::MarshallingError)
}

/// Returns whether a request has more reads than one slice. Counting them is cheaper than answering a slice twice.
fn has_many_reads(body: &[u8], extensions: Extensions) -> bool {
    let count = slice_len(SLICE_READS);
    let mut reader = Reader::new(body);
    body.len() > count * READ_MIN_BYTES
        && (0..count).all(|_| matches!(ReadOp::next(&mut reader, extensions), Ok(Some(_))))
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
        if has_many_reads(body, extensions) {
            return Err(Unanswered::Long(0));
        }
        let mut reader = Reader::new(body);
        for count in 0..slice_len(SLICE_READS) {
            let Some(op) = next_read(&mut reader, extensions)? else {
                encode_multi_end(&mut out.writer());
                work::charge(count as u64 / READS_PER_UNIT);
                return Ok(());
            };
            if out.body_len() >= SLICE_BYTES {
                return Err(Unanswered::Long(count));
            }
            let Some(len) = self.answer(ReadView::CURRENT, &op, out, Some(traffic)) else {
                return Err(Unanswered::Long(count));
            };
            count_read(&mut limits_left, len)?;
        }
        Err(Unanswered::Long(slice_len(SLICE_READS)))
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
        let target_acl = self.tree.quota_target_acl(view, &op.path);
        if !self.schemes.allow_read(node.acl, target_acl, self.identities) {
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
                if listing::is_long(parent, op.kind) {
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
pub(crate) struct PendingMultiRead {
    xid: i32,
    /// The current read, if it is a list that takes slices.
    listing: Option<Box<PendingListing>>,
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
    pass: Pass,
    /// The results that have been neither sent nor discarded.
    results: ChunkedReply,
}

/// The current pass over the reads, which determines what happens to their results. `len` is the length of the frame's
/// body, which is still growing while it is measured.
#[derive(Debug)]
enum Pass {
    /// The results are kept.
    Buffering,
    /// The results are discarded after their length is added to `len`. `buffered` has those for the first
    /// `buffered_request_bytes` of the request.
    Measuring {
        len: usize,
        buffered: ChunkedReply,
        buffered_request_bytes: usize,
    },
    /// The results are sent after each slice. `written` is how much of the body has been.
    Streaming { len: usize, written: usize },
}

impl PendingMultiRead {
    /// Begins a reply. The metrics already include the first `recorded_reads` reads.
    pub(super) fn new(
        xid: i32,
        body: &[u8],
        extensions: Extensions,
        limits: MultiReadLimits,
        recorded_reads: usize,
    ) -> PendingMultiRead {
        PendingMultiRead {
            xid,
            listing: None,
            body: Bytes::copy_from_slice(body),
            extensions,
            limits_left: limits,
            answered_bytes: 0,
            recorded_reads,
            slices: 0,
            pass: Pass::Buffering,
            results: ChunkedReply::default(),
        }
    }

    /// Returns the memory used so far, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        let listing_bytes = self.listing.as_deref().map_or(0, PendingListing::held_bytes);
        let buffered_bytes = match &self.pass {
            Pass::Measuring { buffered, .. } => buffered.held_bytes(),
            Pass::Buffering | Pass::Streaming { .. } => 0,
        };
        size_of::<Self>() + self.body.len() + self.results.held_bytes() + listing_bytes + buffered_bytes
    }

    /// Returns the path whose children are being listed.
    pub(super) fn listed_path(&self) -> Option<&str> {
        self.listing.as_deref().map(PendingListing::path)
    }

    /// Returns whether the next slice must wait for memory, if the reply may use `allowed_bytes` without waiting. Once
    /// it has begun, it can measure its results instead of keeping them.
    pub(super) fn needs_room(&self, view: TreeView<'_>, allowed_bytes: usize) -> bool {
        if self.slices == 0 {
            return size::multi_read_len(view, &self.body, allowed_bytes) > allowed_bytes;
        }
        let is_long_list = |listing: &PendingListing| listing.held_bytes() > allowed_bytes;
        self.is_streaming() || self.listing.as_deref().is_some_and(is_long_list)
    }

    /// Writes one slice. Only the first pass can fail.
    pub(super) fn step(&mut self, point: &ReadPoint, context: &mut StepContext<'_>) -> Result<Step, StepError> {
        work::charge(STEP_UNITS);
        self.limit_buffer(context.preferred_bytes);
        let has_more = self.read_slice(point, context)?;
        self.slices += 1;

        match &mut self.pass {
            Pass::Streaming { len, written } => {
                let part = mem::take(&mut self.results);
                *written += part.len_bytes();
                assert_eq!(written == len, !has_more, "both passes have the same length");
                if has_more {
                    return Ok(Step::Part(part));
                }
                Ok(Step::LastPart { part, len: *len })
            }
            _ if self.slices > SLICES_MAX => Err(StepError::TooLong),
            Pass::Buffering if has_more => Ok(Step::Pending),
            Pass::Buffering => Ok(Step::Record(mem::take(&mut self.results))),
            Pass::Measuring {
                len,
                buffered,
                buffered_request_bytes,
            } => {
                *len += mem::take(&mut self.results).len_bytes();
                if *len > FRAME_LEN_MAX {
                    return Err(StepError::TooLong);
                }
                if has_more {
                    return Ok(Step::Pending);
                }
                self.answered_bytes = *buffered_request_bytes;
                let len = *len;
                let buffered = mem::take(buffered);
                Ok(Step::Part(self.begin_streaming(len, buffered, point.zxid)))
            }
        }
    }

    /// Ends the listing in progress, if there is one.
    pub(super) fn cancel(&self, tree: &mut Tree) {
        if let Some(listing) = &self.listing {
            listing.cancel(tree);
        }
    }

    fn is_streaming(&self) -> bool {
        matches!(self.pass, Pass::Streaming { .. })
    }

    /// Begins to measure if the buffered results exceed `preferred_bytes`. A list in progress is completed first.
    fn limit_buffer(&mut self, preferred_bytes: usize) {
        let buffered_max = preferred_bytes.min(BUFFERED_SLICES_MAX * slice_len(SLICE_BYTES));
        let is_between_reads = matches!(self.pass, Pass::Buffering) && self.listing.is_none();
        if is_between_reads && self.results.len_bytes() > buffered_max {
            self.pass = Pass::Measuring {
                len: ReplyHeader::LEN_MIN + self.results.len_bytes(),
                buffered: mem::take(&mut self.results),
                buffered_request_bytes: self.answered_bytes,
            };
        }
    }

    /// Begins the second pass, and returns the start of a frame of `len` bytes.
    fn begin_streaming(&mut self, len: usize, buffered: ChunkedReply, zxid: i64) -> ChunkedReply {
        let written = ReplyHeader::LEN_MIN + buffered.len_bytes();
        self.pass = Pass::Streaming { len, written };
        // The first pass has recorded every read, and has checked the limits.
        self.recorded_reads = usize::MAX;
        self.limits_left = MultiReadLimits::default();

        let xid = self.xid;
        let mut start = ChunkedReply::default();
        start.writer().count(Some(len));
        ReplyHeader { xid, zxid, err: OK }.encode(&mut start.writer());
        start.append(buffered);
        start
    }

    /// Adds the results of one slice of reads. Returns whether more slices follow.
    fn read_slice(&mut self, point: &ReadPoint, context: &mut StepContext<'_>) -> Result<bool, StepError> {
        let body = self.body.clone();
        let mut slice_end_bytes = self.results.len_bytes() + SLICE_BYTES;
        let mut reader = Reader::new(&body[self.answered_bytes..]);
        for _ in 0..slice_len(SLICE_READS) {
            let Some(op) = next_read(&mut reader, self.extensions)? else {
                encode_multi_end(&mut self.results.writer());
                return Ok(false);
            };
            if self.results.len_bytes() >= slice_end_bytes {
                break;
            }

            let ends_listing = self.listing.is_some();
            let Some(len) = self.read(&op, point, context)? else {
                break;
            };
            count_read(&mut self.limits_left, len)?;
            self.answered_bytes = body.len() - reader.rest().len();
            self.recorded_reads = self.recorded_reads.saturating_sub(1);
            if ends_listing {
                self.limit_buffer(context.preferred_bytes);
                slice_end_bytes = slice_end_bytes.min(self.results.len_bytes() + SLICE_BYTES);
            }
        }
        self.results.end_slice();
        Ok(true)
    }

    /// Adds the result of one read, and returns the length of its data or names. Returns `None` for a list that needs
    /// another slice.
    fn read(
        &mut self,
        op: &ReadOp<'_>,
        point: &ReadPoint,
        context: &mut StepContext<'_>,
    ) -> Result<Option<usize>, StepError> {
        if self.listing.is_some() {
            return self.continue_listing(op, point, context);
        }

        let view = TreeView {
            tree: context.tree,
            schemes: context.schemes,
            identities: &point.identities,
        };
        let traffic = (self.recorded_reads == 0).then_some(&mut *context.traffic);
        let len = view.answer(point.view, op, &mut self.results, traffic);
        if len.is_none() {
            let stat = stat_of(op, point, context.tree);
            let filter = op.kind.filter().expect("it is a list");
            let listing = PendingListing::new(context.tree, &op.path, &stat, filter, point.clone());
            self.listing = Some(Box::new(listing));
        }
        Ok(len)
    }

    /// Like [`read`](PendingMultiRead::read), for a list that has begun.
    fn continue_listing(
        &mut self,
        op: &ReadOp<'_>,
        point: &ReadPoint,
        context: &mut StepContext<'_>,
    ) -> Result<Option<usize>, StepError> {
        let may_fail = !self.is_streaming();
        let listing = self.listing.as_mut().expect("the caller has checked that");
        let len = match listing.step(context.tree, context.schemes) {
            Ok(None) if may_fail && listing.held_bytes() > context.list_max_bytes => return Err(StepError::TooLong),
            Ok(None) => return Ok(None),
            Ok(Some(names)) => {
                op.encode_header(OK, &mut self.results.writer());
                let len = names.put(&mut self.results);
                if op.kind != ReadKind::Children {
                    codec::reply::encode_stat(&stat_of(op, point, context.tree), &mut self.results.writer());
                }
                if self.recorded_reads == 0 {
                    context.traffic.read(&op.path, len);
                }
                len
            }
            Err(code) => {
                op.encode_header(code.to_i32(), &mut self.results.writer());
                listing.cancel(context.tree);
                0
            }
        };
        self.listing = None;
        Ok(Some(len))
    }
}

/// Returns the stat of a node whose children are listed.
fn stat_of(op: &ReadOp<'_>, point: &ReadPoint, tree: &Tree) -> Stat {
    tree.get_in(point.view, &op.path).expect("the view has this node").stat
}

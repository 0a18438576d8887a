//! Records each reply in the metrics and in its connection's statistics.

use ids::Millis;
use metrics::{Counter, Latency, Metrics, Summary};
use proto::opcode::OpCode;
use status::roles::Mode;
use status::top::RequestSampler;

use super::Responder;
use crate::frontend::connection::op_letters;
use crate::frontend::inspect::slow::SlowLog;
use crate::frontend::pipeline::RequestContext;
use crate::frontend::sizes::SizeWarnings;

/// What a frontend records about replies besides its metrics.
#[derive(Default)]
pub struct ReplyStats {
    /// Reads answered in this turn.
    reads: u64,
    /// While received bytes are handled: the number of reads among them that are answered at once. They are timed together.
    pub immediate_reads: Option<u64>,
    /// Samples requests to find the busiest clients and paths.
    pub sampler: RequestSampler,
    pub slow: SlowLog,
    pub sizes: SizeWarnings,
    /// The operation and the time of the last reply, for the thread dump.
    pub last: Option<(Option<OpCode>, Millis)>,
}

impl ReplyStats {
    pub fn end_turn(&mut self, mode: Mode, metrics: &mut Metrics) {
        let reads @ 1.. = std::mem::take(&mut self.reads) else {
            return;
        };
        metrics.record(Summary::ReadsIssued, reads);
        // ZooKeeper counts reads in these write-path queues too, on servers that have them.
        if matches!(mode, Mode::Standalone | Mode::Leader) {
            metrics.count(Counter::PrepQueued, reads);
            metrics.count(Counter::SyncQueued, reads);
        }
    }
}

impl Responder<'_> {
    /// Called when a reply of `len` bytes is in the outbox.
    pub(super) fn on_replied(&mut self, request: RequestContext, zxid: i64, len: usize) {
        self.output.on_reply(self.conn.id);
        let took = self.now.instant.saturating_duration_since(request.received);
        self.metrics.packets_sent += 1;
        self.metrics.answered(took, 1);
        self.metrics.responded(u32::try_from(len).unwrap_or(u32::MAX));
        self.stats.sampler.answered(len);
        let is_write = request.op.is_some_and(OpCode::is_write);
        match &mut self.stats.immediate_reads {
            // `now` is the time at which this read arrived, so its latency is known only later.
            Some(reads) if !is_write && took.is_zero() => *reads += 1,
            _ => self
                .metrics
                .time(if is_write { Latency::Update } else { Latency::Read }, took),
        }
        self.stats.reads += u64::from(!is_write);
        // A reply is stale if its session could have expired since the request arrived.
        let is_stale =
            self.context.settings.config.local.request_throttle.stale_latency_check && took > self.conn.timeout();
        if is_stale && request.op != Some(OpCode::CloseSession) {
            self.metrics.count(Counter::StaleReplies, 1);
        }
        self.stats.last = Some((request.op, self.now.monotonic));
        let stats = &mut self.conn.stats;
        stats.sent += 1;
        stats.last_op = op_letters(request.op);
        stats.last_zxid = zxid;
        stats.last_response = self.now.monotonic;
        stats.last_latency_ms = took.as_millis() as u64;
        stats.latency.add(stats.last_latency_ms, 1);
        if request.xid >= 0 {
            stats.last_cxid = Some(request.xid);
        }
    }
}

//! The proxy's metrics, in Prometheus's text format. Each thread reports its own numbers, and they are added up here.

use std::collections::BTreeMap;

use output::prometheus;

use crate::core::{CloseReason, MemberReport, MoveCause, Stats, Status};

/// Why the proxy refuses or drops a client on its own account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    Connections,
    AddressConnections,
    Tls,
    Timeout,
    RequestLength,
    ReplyLength,
    SlowReader,
    Memory,
}

impl Rejection {
    /// Every rejection, with its label and its explanation for the log.
    pub const ALL: [(Rejection, &str, &str); 8] = [
        (
            Rejection::Connections,
            "max_connections",
            "--max-connections or the open-file limit is reached",
        ),
        (
            Rejection::AddressConnections,
            "max_connections_per_address",
            "--max-connections-per-address is reached",
        ),
        (Rejection::Tls, "tls", "the TLS handshake failed"),
        (Rejection::Timeout, "handshake_timeout", "it sent no handshake in time"),
        (
            Rejection::RequestLength,
            "request_length",
            "its handshake is invalid, or a request exceeds --max-request-bytes",
        ),
        (
            Rejection::ReplyLength,
            "reply_length",
            "a reply exceeds --max-reply-bytes",
        ),
        (
            Rejection::SlowReader,
            "slow_reader",
            "it has read nothing for --send-timeout-ms",
        ),
        (
            Rejection::Memory,
            "memory",
            "it holds the most memory, and --max-buffer-bytes is reached",
        ),
    ];
}

/// The counters that a thread keeps outside of the core.
#[derive(Clone, Default)]
pub struct Counters {
    pub accepted: u64,
    pub four_letter_commands: u64,
    /// Indexed by [`Rejection`].
    pub rejections: [u64; Rejection::ALL.len()],
}

/// The state of one thread.
pub struct Report {
    pub is_ready: bool,
    pub counters: Counters,
    pub stats: Stats,
    pub members: Vec<MemberReport>,
    pub buffer_bytes: usize,
    pub buffer_bytes_max: usize,
}

/// The numbers that belong to no thread.
pub struct Totals {
    pub connections_by_thread: Vec<usize>,
    pub connections_max: usize,
    pub reloads: u64,
    pub failed_reloads: u64,
}

/// A member's states with their labels, from the worst to the best.
const STATUSES: [(Status, &str); 4] = [
    (Status::Refusing, "refusing"),
    (Status::Silent, "silent"),
    (Status::Unknown, "unknown"),
    (Status::InStep, "in_step"),
];

/// Formats all metrics.
pub fn text(threads: &[Report], totals: &Totals) -> String {
    let sum = |value: &dyn Fn(&Report) -> u64| threads.iter().map(value).sum::<u64>();
    let mut out = Text::default();
    let by_thread = totals.connections_by_thread.iter().enumerate();
    let connections = by_thread.map(|(thread, count)| (label("thread", &thread.to_string()), *count as u64));
    out.family("connections", "Open client connections", connections);
    out.single(
        "max_connections",
        "The limit of client connections",
        totals.connections_max as u64,
    );
    out.single(
        "buffer_bytes",
        "Memory in large client buffers",
        sum(&|it| it.buffer_bytes as u64),
    );
    out.single(
        "max_buffer_bytes",
        "The limit of memory in client buffers",
        sum(&|it| it.buffer_bytes_max as u64),
    );
    out.single(
        "connections_total",
        "Accepted client connections",
        sum(&|it| it.counters.accepted),
    );
    out.single(
        "requests_total",
        "Frames received from clients",
        sum(&|it| it.stats.requests),
    );
    out.single(
        "four_letter_commands_total",
        "Relayed four-letter commands",
        sum(&|it| it.counters.four_letter_commands),
    );
    let rejections = Rejection::ALL.map(|(reason, name, _)| {
        (
            label("reason", name),
            sum(&|it| it.counters.rejections[reason as usize]),
        )
    });
    out.family("rejections_total", "Clients that were refused or dropped", rejections);
    let closes = CloseReason::ALL.map(|reason| {
        (
            label("reason", reason.name()),
            sum(&|it| it.stats.closes.get(&reason).copied().unwrap_or(0)),
        )
    });
    out.family(
        "closes_total",
        "Connections that were closed because their session could not continue",
        closes,
    );
    let moves = MoveCause::ALL.map(|cause| {
        (
            label("cause", cause.name()),
            sum(&|it| it.stats.moves.get(&cause).copied().unwrap_or(0)),
        )
    });
    out.family("moves_total", "Sessions that moved to another member", moves);
    out.single(
        "recovered_writes_total",
        "Writes applied before a move and answered after it",
        sum(&|it| it.stats.recovered_writes),
    );
    out.single(
        "resent_requests_total",
        "Requests sent again after a move",
        sum(&|it| it.stats.resent_requests),
    );
    out.single(
        "replayed_events_total",
        "Watch events delivered after a move",
        sum(&|it| it.stats.replayed_events),
    );
    let reloads = [("ok", totals.reloads), ("failed", totals.failed_reloads)];
    out.family(
        "reloads_total",
        "Reloads of the configuration",
        reloads.map(|(result, count)| (label("result", result), count)),
    );
    members(threads, &mut out);
    out.0
}

/// Formats each member's sessions, and the worst status that any thread sees.
fn members(threads: &[Report], out: &mut Text) {
    let mut members: BTreeMap<&str, Vec<&MemberReport>> = BTreeMap::new();
    for member in threads.iter().flat_map(|thread| &thread.members) {
        members.entry(&member.name).or_default().push(member);
    }
    let sessions = members
        .iter()
        .map(|(name, views)| (label("member", name), views.iter().map(|it| it.sessions as u64).sum()));
    out.family("member_sessions", "Sessions on the member", sessions);
    let statuses = members.iter().flat_map(|(name, views)| {
        let worst = STATUSES
            .into_iter()
            .find(|(status, _)| views.iter().any(|view| view.status == *status));
        STATUSES.map(|status| {
            (
                prometheus::labels(&[("member", *name), ("status", status.1)], ""),
                u64::from(worst == Some(status)),
            )
        })
    });
    out.family(
        "member_status",
        "1 for the result of the member's health checks",
        statuses,
    );
}

#[derive(Default)]
struct Text(String);

impl Text {
    fn single(&mut self, name: &str, help: &str, value: u64) {
        self.family(name, help, [(String::new(), value)]);
    }

    fn family(&mut self, name: &str, help: &str, samples: impl IntoIterator<Item = (String, u64)>) {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        prometheus::write(
            &mut self.0,
            &format!("ringkeeper_proxy_{name}"),
            help,
            kind,
            samples.into_iter(),
        );
    }
}

fn label(name: &str, value: &str) -> String {
    prometheus::labels(&[(name, value)], "")
}

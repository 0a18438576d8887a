//! The proxy's metrics, in Prometheus's text format. Each thread reports its own numbers, and they are added up here.

use std::collections::BTreeMap;

use metrics::prometheus;

use crate::core::{CloseReason, MemberReport, MoveCause, Stats, Status};

/// Why the proxy refuses or drops a client on its own account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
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
    /// Every rejection.
    pub(crate) const ALL: [Rejection; 8] = [
        Rejection::Connections,
        Rejection::AddressConnections,
        Rejection::Tls,
        Rejection::Timeout,
        Rejection::RequestLength,
        Rejection::ReplyLength,
        Rejection::SlowReader,
        Rejection::Memory,
    ];

    /// Returns the name for metric labels.
    fn name(self) -> &'static str {
        match self {
            Rejection::Connections => "max_connections",
            Rejection::AddressConnections => "max_connections_per_address",
            Rejection::Tls => "tls",
            Rejection::Timeout => "handshake_timeout",
            Rejection::RequestLength => "request_length",
            Rejection::ReplyLength => "reply_length",
            Rejection::SlowReader => "slow_reader",
            Rejection::Memory => "memory",
        }
    }

    /// Returns the explanation for the log.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Rejection::Connections => "--max-connections or the open-file limit is reached",
            Rejection::AddressConnections => "--max-connections-per-address is reached",
            Rejection::Tls => "the TLS handshake failed",
            Rejection::Timeout => "it sent no handshake in time",
            Rejection::RequestLength => "its handshake is invalid, or a request exceeds --max-request-bytes",
            Rejection::ReplyLength => "a reply exceeds --max-reply-bytes",
            Rejection::SlowReader => "it has read nothing for --send-timeout-ms",
            Rejection::Memory => "it holds the most memory, and --max-buffer-bytes is reached",
        }
    }
}

/// The counters that a thread keeps outside of the core.
#[derive(Clone, Default)]
pub(crate) struct Counters {
    pub accepted: u64,
    pub four_letter_commands: u64,
    /// Indexed by [`Rejection`].
    pub rejections: [u64; Rejection::ALL.len()],
}

/// The state of one thread.
pub(crate) struct Report {
    pub is_ready: bool,
    pub counters: Counters,
    pub stats: Stats,
    pub members: Vec<MemberReport>,
    pub buffer_bytes: usize,
    pub buffer_bytes_max: usize,
}

/// The numbers that belong to no thread.
pub(crate) struct Totals {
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
pub(crate) fn text(threads: &[Report], totals: &Totals) -> String {
    let mut out = Text::default();
    write_usage(threads, totals, &mut out);
    write_clients(threads, &mut out);
    write_moves(threads, &mut out);
    let reloads = [
        (label("result", "ok"), totals.reloads),
        (label("result", "failed"), totals.failed_reloads),
    ];
    out.family("reloads_total", "Reloads of the configuration", reloads);
    write_members(threads, &mut out);
    out.page
}

/// Adds up one value of all threads.
fn sum(threads: &[Report], value: impl Fn(&Report) -> u64) -> u64 {
    threads.iter().map(value).sum()
}

/// Formats the connections and the memory in use, and their limits.
fn write_usage(threads: &[Report], totals: &Totals, out: &mut Text) {
    let by_thread = totals.connections_by_thread.iter().enumerate();
    let connections = by_thread.map(|(thread, count)| (label("thread", &thread.to_string()), *count as u64));
    out.family("connections", "Open client connections", connections);
    let limit = totals.connections_max as u64;
    out.single("max_connections", "The limit of client connections", limit);

    let bytes = sum(threads, |thread| thread.buffer_bytes as u64);
    out.single("buffer_bytes", "Memory in large client buffers", bytes);
    let limit = sum(threads, |thread| thread.buffer_bytes_max as u64);
    out.single("max_buffer_bytes", "The limit of memory in client buffers", limit);
}

/// Formats what clients have sent, and why the proxy has ended their connections.
fn write_clients(threads: &[Report], out: &mut Text) {
    let accepted = sum(threads, |thread| thread.counters.accepted);
    out.single("connections_total", "Accepted client connections", accepted);
    let requests = sum(threads, |thread| thread.stats.requests);
    out.single("requests_total", "Frames received from clients", requests);
    let commands = sum(threads, |thread| thread.counters.four_letter_commands);
    out.single("four_letter_commands_total", "Relayed four-letter commands", commands);

    let rejections = Rejection::ALL.map(|reason| {
        let count = sum(threads, |thread| thread.counters.rejections[reason as usize]);
        (label("reason", reason.name()), count)
    });
    out.family("rejections_total", "Clients that were refused or dropped", rejections);

    let closes = CloseReason::ALL.map(|reason| {
        let count = sum(threads, |thread| thread.stats.closes.get(&reason).copied().unwrap_or(0));
        (label("reason", reason.name()), count)
    });
    out.family(
        "closes_total",
        "Connections that were closed because their session could not continue",
        closes,
    );
}

/// Formats the moves, and what they have recovered.
fn write_moves(threads: &[Report], out: &mut Text) {
    let moves = MoveCause::ALL.map(|cause| {
        let count = sum(threads, |thread| thread.stats.moves.get(&cause).copied().unwrap_or(0));
        (label("cause", cause.name()), count)
    });
    out.family("moves_total", "Sessions that moved to another member", moves);

    let recovered = sum(threads, |thread| thread.stats.recovered_writes);
    out.single(
        "recovered_writes_total",
        "Writes applied before a move and answered after it",
        recovered,
    );
    let resent = sum(threads, |thread| thread.stats.resent_requests);
    out.single("resent_requests_total", "Requests sent again after a move", resent);
    let replayed = sum(threads, |thread| thread.stats.replayed_events);
    out.single("replayed_events_total", "Watch events delivered after a move", replayed);
}

/// Formats each member's sessions, and the worst status that any thread sees.
fn write_members(threads: &[Report], out: &mut Text) {
    let mut members: BTreeMap<&str, Vec<&MemberReport>> = BTreeMap::new();
    for member in threads.iter().flat_map(|thread| &thread.members) {
        members.entry(&member.name).or_default().push(member);
    }

    let mut sessions = Vec::new();
    let mut statuses = Vec::new();
    for (name, views) in members {
        let session_count = views.iter().map(|view| view.sessions as u64).sum();
        sessions.push((label("member", name), session_count));

        let is_seen = |status: &Status| views.iter().any(|view| view.status == *status);
        let worst = STATUSES.into_iter().map(|(status, _)| status).find(is_seen);
        for (status, status_name) in STATUSES {
            let labels = prometheus::labels(&[("member", name), ("status", status_name)], "");
            statuses.push((labels, u64::from(worst == Some(status))));
        }
    }

    out.family("member_sessions", "Sessions on the member", sessions);
    out.family(
        "member_status",
        "1 for the result of the member's health checks",
        statuses,
    );
}

/// A page of metrics, whose names get the proxy's prefix.
#[derive(Default)]
struct Text {
    page: String,
}

impl Text {
    fn single(&mut self, name: &str, help: &str, value: u64) {
        self.family(name, help, [(String::new(), value)]);
    }

    fn family(&mut self, name: &str, help: &str, samples: impl IntoIterator<Item = (String, u64)>) {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let name = format!("ringkeeper_proxy_{name}");
        prometheus::write(&mut self.page, &name, help, kind, samples.into_iter());
    }
}

fn label(name: &str, value: &str) -> String {
    prometheus::labels(&[(name, value)], "")
}

//! Four-letter commands. Those that need only this frontend's state are answered immediately; the others need a status
//! query of all frontends.

pub(crate) mod conf;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::mem;

use client::roster;
use ids::{Millis, SessionId};
use metrics::families::line;
use metrics::{Counter, decimal_text};
use net::buffer::ReceiveBuffer;
use output::dates::java_date;
use output::logging;
use proto::VERSION_TEXT;
use runtime::clock::Now;
use status::command::FourLetterCommand;
use status::host::{self, environment};
use status::mntr;
use status::report::{self, Bucket, ConnStatus, GlobalSessions, ServerSummary, Sessions};
use status::roles::{Expiries, FrontendStatus, Mode, by_path, watch_totals};
use status::status_report::StatusReport;
use tree::acl::AclList;
use tree::tree::{CONFIG, Tree};
use tree::watch::WatchTotals;

use super::ReaderAction;
use super::context::Context;
use super::digests::Digests;
use super::inspect::status_query::{Requester, StatusQueries, StatusQuery};
use super::responder::Responder;

/// ZooKeeper's default trace mask.
pub const TRACE_MASK_DEFAULT: i64 = 306;

/// The output of a member without a leader for commands that need one.
const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// Length of a command. A mask follows `stmk`.
const COMMAND_LEN: usize = 4;

/// Handles the command with which a connection starts.
pub(super) fn run(
    client: &mut Responder<'_>,
    command: FourLetterCommand,
    inbox: &mut ReceiveBuffer,
    queries: &mut StatusQueries,
    digests: &Digests,
) -> ReaderAction {
    let reporter = Reporter::new(client.context, digests);
    let mask = inbox.bytes()[COMMAND_LEN..].first_chunk().copied().map(i64::from_be_bytes);
    let refusal = command.refusal(&client.context.settings.whitelist);
    if command == FourLetterCommand::Stmk && mask.is_none() && refusal.is_none() {
        return ReaderAction::Receive;
    }
    let member_list = inbox.bytes().starts_with(roster::COMMAND.as_bytes()).then(|| reporter.member_list()).flatten();
    inbox.skip(inbox.bytes().len());
    client.metrics.packets_received += 1;
    client.metrics.count(Counter::BytesReceived, COMMAND_LEN as u64);
    client.conn.stats.received += 1;
    let Some(text) = refusal.or(member_list).or_else(|| reporter.local_command_output(command, mask)) else {
        client.conn.stop_reading();
        queries.begin(Requester::Client(client.conn.id), command, client.context, client.now);
        return ReaderAction::Wait;
    };
    client.reply_with_text(&text);
    ReaderAction::Finish
}

/// Formats the output of commands.
pub(super) struct Reporter<'a> {
    context: &'a Context,
    digests: &'a Digests,
}

impl<'a> Reporter<'a> {
    pub fn new(context: &'a Context, digests: &'a Digests) -> Reporter<'a> {
        Reporter { context, digests }
    }

    /// Returns the output of a command that needs only this frontend's state, or `None` for other commands.
    fn local_command_output(&self, command: FourLetterCommand, mask: Option<i64>) -> Option<String> {
        Some(match command {
            _ if self.context.mode == Mode::Idle && command.needs_a_leader() => NOT_SERVING.to_owned(),
            FourLetterCommand::Ruok => "imok".to_owned(),
            FourLetterCommand::Conf => self.conf(),
            FourLetterCommand::Envi => envi(),
            FourLetterCommand::Dirs => {
                let (data, log) = self.directory_sizes();
                format!("datadir_size: {data}\nlogdir_size: {log}\n")
            }
            FourLetterCommand::Isro if !self.context.serves_clients() || self.context.shared.shedding.is_draining() => {
                "null".to_owned()
            }
            FourLetterCommand::Isro if self.context.mode == Mode::ReadOnly => "ro".to_owned(),
            FourLetterCommand::Isro => "rw".to_owned(),
            FourLetterCommand::Gtmk => self.context.shared.trace_mask().to_string(),
            FourLetterCommand::Stmk => {
                let mask = mask.unwrap_or(self.context.shared.trace_mask());
                self.context.shared.set_trace_mask(mask);
                mask.to_string()
            }
            FourLetterCommand::Hash => self.hash(),
            FourLetterCommand::TelnetClose => String::new(),
            _ => return None,
        })
    }

    /// Returns the output of a command from its completed status query.
    pub(super) fn status_query_output(&self, query: &StatusQuery, now: Now) -> String {
        match query.command {
            // The leader was lost meanwhile.
            command if self.context.mode == Mode::Idle && command.needs_a_leader() => NOT_SERVING.to_owned(),
            FourLetterCommand::Srvr => report::srvr(&self.summary(query)) + self.draining_line(),
            FourLetterCommand::Stat => report::stat(&self.summary(query), &connections(query)) + self.draining_line(),
            FourLetterCommand::Cons => report::cons(&connections(query)),
            FourLetterCommand::Crst => "Connection stats reset.\n".to_owned(),
            FourLetterCommand::Srst => "Server stats reset.\n".to_owned(),
            FourLetterCommand::Mntr => self.mntr(query, now),
            FourLetterCommand::Dump => self.dump(query, now),
            FourLetterCommand::Wchs => wchs(query),
            FourLetterCommand::Wchc => wchc(query),
            FourLetterCommand::Wchp => wchp(query),
            command => unreachable!("{command:?} needs no status query"),
        }
    }

    /// Returns the line with which `srvr` and `stat` end during a drain. ZooKeeper has no such line.
    fn draining_line(&self) -> &'static str {
        if self.context.shared.shedding.is_draining() { "Refusing clients: draining\n" } else { "" }
    }

    fn summary(&self, query: &StatusQuery) -> ServerSummary {
        let tree = self.context.tree.borrow();
        ServerSummary {
            latency: query.metrics.requests,
            received: query.metrics.packets_received,
            sent: query.metrics.packets_sent,
            connections: sum(query, |frontend| frontend.connections),
            outstanding: sum(query, |frontend| frontend.in_process),
            zxid: tree.last_zxid(),
            mode: self.context.mode.name(),
            is_read_only: self.context.mode == Mode::ReadOnly,
            node_count: tree.node_count() as u64 + 1,
            proposals: (self.context.mode == Mode::Leader).then_some(query.metrics.proposals),
        }
    }

    fn dump(&self, query: &StatusQuery, now: Now) -> String {
        let wall_at = |due: Millis| java_date(now.wall.to_i64() + due.to_i64() - now.monotonic.to_i64());
        let to_buckets = |expiries: &Expiries| -> Vec<Bucket> {
            let ids = |ids: &[SessionId]| ids.iter().map(|id| format!("0x{:x}", id.to_i64())).collect();
            expiries.iter().map(|(due, sessions)| Bucket { due: wall_at(*due), lines: ids(sessions) }).collect()
        };
        let tree = self.context.tree.borrow();
        let sessions = Sessions {
            local: query.replica.local_expiries.as_ref().map(to_buckets),
            global: match &query.replica.expiries {
                Some(expiries) => GlobalSessions::Tracked(to_buckets(expiries)),
                None => GlobalSessions::Known(tree.sessions().collect()),
            },
        };
        let ephemerals = ephemerals(&tree);
        let mut by_due: BTreeMap<i64, Vec<String>> = BTreeMap::new();
        let idle_ms = i64::from(self.context.settings.config.local.sessionless_timeout_ms);
        for (peer, session, timeout_ms) in query.frontends.iter().flat_map(|frontend| &frontend.timeouts) {
            let due = now.monotonic.to_i64() + i64::from(*timeout_ms).max(idle_ms);
            let line = format!("ip: {} sessionId: 0x{:x}", report::java_socket(*peer), session.to_i64());
            by_due.entry((due / idle_ms + 1) * idle_ms).or_default().push(line);
        }
        let connections: Vec<Bucket> =
            by_due.into_iter().map(|(due, lines)| Bucket { due: wall_at(Millis::new(due)), lines }).collect();
        report::dump(sessions, &ephemerals, &connections)
    }

    fn hash(&self) -> String {
        let mut out = String::new();
        for (zxid, digest) in self.digests.recent() {
            let _ = writeln!(out, "{:x}: {}", zxid.to_wire(), *digest as i64);
        }
        out
    }

    fn mntr(&self, query: &StatusQuery, now: Now) -> String {
        let gauges = self.gauges(query, now);
        mntr::text(&gauges, &query.metrics, self.context.settings.config.local.operators.metrics.is_some())
    }

    /// Builds the status report, including the details that the query's command needs.
    pub(super) fn report(&self, query: &mut StatusQuery, now: Now) -> StatusReport {
        let tree = self.context.tree.borrow();
        let membership = tree.get(CONFIG).and_then(|node| node.data().map(|data| data.as_slice().to_vec()));
        let is_about = |command| query.command == command;
        StatusReport {
            mode: self.context.mode,
            summary: self.summary(query),
            uptime_ms: now.monotonic.to_i64() - self.context.mode_since.to_i64(),
            sessions: tree.sessions().len(),
            data_bytes: tree.approximate_data_size(),
            membership: membership.unwrap_or_default(),
            root_acl: tree.get(tree::path::ROOT).map_or_else(AclList::open, |root| root.acl().clone()),
            gauges: if is_about(FourLetterCommand::Mntr) { self.gauges(query, now) } else { String::new() },
            ephemerals: if is_about(FourLetterCommand::Dump) { ephemerals(&tree) } else { Vec::new() },
            digests: if is_about(FourLetterCommand::Hash) {
                self.digests.recent().iter().copied().collect()
            } else {
                Vec::new()
            },
            metrics: mem::take(&mut query.metrics),
            frontends: mem::take(&mut query.frontends),
            replica: mem::take(&mut query.replica),
        }
    }

    /// Returns the gauge lines of `mntr`.
    fn gauges(&self, query: &StatusQuery, now: Now) -> String {
        let mut out = String::new();
        line(&mut out, "", "version", VERSION_TEXT);
        let tree = self.context.tree.borrow();
        let (metrics, replica) = (&query.metrics, &query.replica);
        mntr::states(&mut out, self.context.mode, replica.ensemble.as_ref());
        let (requests, responses) = (&metrics.requests, metrics.responses);
        let [plain_from_here, plain_from_afar] = self.context.shared.plain_connections();
        let gauges: [(&str, i64); 32] = [
            ("min_latency", requests.min_ms as i64),
            ("max_latency", requests.max_ms as i64),
            ("packets_received", metrics.packets_received as i64),
            ("packets_sent", metrics.packets_sent as i64),
            ("num_alive_connections", sum(query, |frontend| frontend.connections) as i64),
            ("outstanding_requests", sum(query, |frontend| frontend.in_process) as i64),
            ("uptime", now.monotonic.to_i64() - self.context.mode_since.to_i64()),
            ("znode_count", tree.node_count() as i64 + 1),
            ("watch_count", sum(query, |frontend| frontend.watch_count) as i64),
            ("ephemerals_count", tree.ephemeral_count() as i64),
            ("approximate_data_size", tree.approximate_data_size() as i64),
            ("global_sessions", tree.sessions().len() as i64),
            ("local_sessions", replica.local_sessions as i64),
            ("open_file_descriptor_count", host::open_descriptors()),
            ("max_file_descriptor_count", host::descriptors_max()),
            ("last_client_response_size", responses.last),
            ("max_client_response_size", responses.max),
            ("min_client_response_size", responses.min),
            ("auth_failed_count", self.context.shared.failed_auths() as i64),
            ("non_mtls_remote_conn_count", plain_from_afar as i64),
            ("non_mtls_local_conn_count", plain_from_here as i64),
            ("outstanding_tls_handshake", self.context.shared.handshakes() as i64),
            ("log_has_room", i64::from(replica.has_room)),
            ("outstanding_txns", replica.outstanding as i64),
            ("connection_memory_bytes", sum(query, |frontend| frontend.held_bytes) as i64),
            ("connection_memory_limit_bytes", self.context.settings.connection_memory_bytes as i64),
            ("result_buffer_bytes", sum(query, |frontend| frontend.result_bytes) as i64),
            ("connections_not_read", sum(query, |frontend| frontend.not_read) as i64),
            ("draining", i64::from(self.context.shared.shedding.is_draining())),
            ("self_heal_waiting", i64::from(self.context.shared.is_damaged())),
            ("longest_turn_ms", metrics.longest_turn_ms() as i64),
            ("log_messages_dropped", logging::dropped() as i64),
        ];
        line(&mut out, "", "avg_latency", requests.average_text());
        for (name, value) in gauges {
            line(&mut out, "", name, value);
        }
        let drop_probability = query.frontends.iter().map(|frontend| frontend.drop_probability).fold(0.0, f64::max);
        line(&mut out, "", "connection_drop_probability", decimal_text(drop_probability));
        if let Some(ensemble) = &replica.ensemble {
            mntr::ensemble(&mut out, ensemble, metrics.proposals);
        }
        self.context.shared.scrubbing.write_gauges(&mut out);
        mntr::certificates(&mut out);
        mntr::quotas(&mut out, &tree);
        out
    }
}

fn sum(query: &StatusQuery, of: impl Fn(&FrontendStatus) -> usize) -> usize {
    query.frontends.iter().map(of).sum()
}

fn connections(query: &StatusQuery) -> Vec<ConnStatus> {
    query.frontends.iter().flat_map(|frontend| frontend.conns.iter().cloned()).collect()
}

fn ephemerals(tree: &Tree) -> Vec<(SessionId, Vec<String>)> {
    tree.ephemeral_owners().map(|(session, paths)| (session, paths.collect())).collect()
}

fn wchs(query: &StatusQuery) -> String {
    let WatchTotals { connections, paths, watches } = watch_totals(&query.frontends);
    format!("{connections} connections watching {paths} paths\nTotal watches:{watches}\n")
}

fn wchc(query: &StatusQuery) -> String {
    let mut out = String::new();
    for (session, paths) in query.frontends.iter().flat_map(|frontend| &frontend.by_session) {
        let _ = writeln!(out, "0x{:x}", session.to_i64());
        for path in paths {
            let _ = writeln!(out, "\t{path}");
        }
    }
    out.push('\n');
    out
}

fn wchp(query: &StatusQuery) -> String {
    let mut out = String::new();
    for (path, sessions) in by_path(&query.frontends) {
        let _ = writeln!(out, "{path}");
        for session in sessions {
            let _ = writeln!(out, "\t0x{:x}", session.to_i64());
        }
    }
    out.push('\n');
    out
}

fn envi() -> String {
    let lines: String = environment().iter().map(|(key, value)| format!("{key}={value}\n")).collect();
    format!("Environment:\n{lines}")
}

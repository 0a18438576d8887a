//! Four-letter commands. Those that need only this frontend's state are answered immediately; the others need a status
//! query of all frontends.

pub(crate) mod conf;

use std::fmt::Write as _;
use std::mem;

use client::roster;
use metrics::families::line;
use metrics::{Counter, decimal_text};
use net::buffer::ReceiveBuffer;
use output::logging;
use proto::VERSION_TEXT;
use runtime::clock::Now;
use status::command::FourLetterCommand;
use status::host::{self, environment};
use status::mntr;
use status::refusal::WriteRefusal;
use status::report::ServerSummary;
use status::roles::{FrontendStatus, Mode};
use status::status_report::StatusReport;
use status::text::{INCOMPLETE, NOT_SERVING, TextOptions};
use tree::acl::AclList;
use tree::tree::CONFIG;

use super::ReaderAction;
use super::context::Context;
use super::digests::Digests;
use super::inspect::status_query::{Requester, StatusQueries, StatusQuery};
use super::responder::Responder;
use super::session_limit;

/// ZooKeeper's default trace mask.
pub const TRACE_MASK_DEFAULT: i64 = 306;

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
    let mask = inbox.bytes()[COMMAND_LEN..]
        .first_chunk()
        .copied()
        .map(i64::from_be_bytes);
    let refusal = command.refusal(&client.context.settings.whitelist);
    if command == FourLetterCommand::Stmk && mask.is_none() && refusal.is_none() {
        return ReaderAction::Receive;
    }
    let member_list = inbox
        .bytes()
        .starts_with(roster::COMMAND.as_bytes())
        .then(|| reporter.member_list())
        .flatten();
    let identity = admin::identity::respond(inbox.bytes(), &client.context.settings.config, &client.context.shared);
    inbox.skip(inbox.bytes().len());
    client.metrics.packets_received += 1;
    client.metrics.count(Counter::BytesReceived, COMMAND_LEN as u64);
    client.conn.stats.received += 1;
    let text = refusal
        .or(member_list)
        .or(identity)
        .or_else(|| reporter.local_command_output(command, mask));
    if text.is_none()
        && queries
            .submit(Requester::Client(client.conn.id), command, client.context, client.now)
            .is_ok()
    {
        client.conn.stop_reading();
        return ReaderAction::Wait;
    }
    client.reply_with_text(text.unwrap_or_else(|| INCOMPLETE.to_owned()));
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
            // A full disk can be the reason why a member has left its ensemble.
            FourLetterCommand::Srvr if self.context.mode == Mode::Idle => {
                let shared = &self.context.shared;
                let obstacle = shared
                    .disk_space
                    .obstacle()
                    .filter(|_| shared.log_room() == process::shared::LogRoom::Out);
                NOT_SERVING.to_owned() + &obstacle.map(status::text::refusal_line).unwrap_or_default()
            }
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

    pub(super) fn text_options(&self, now: Now) -> TextOptions {
        let local = &self.context.settings.config.local;
        TextOptions {
            now,
            is_draining: self.context.shared.shedding.is_draining(),
            has_prometheus: local.operators.metrics.is_some(),
            sessionless_timeout_ms: i64::from(local.sessionless_timeout_ms),
        }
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

    fn hash(&self) -> String {
        let mut out = String::new();
        for (zxid, digest) in self.digests.recent() {
            let _ = writeln!(out, "{:x}: {}", zxid.to_wire(), *digest as i64);
        }
        out
    }

    /// Builds the status report, without the parts that grow with the data.
    pub(super) fn report(&self, query: &mut StatusQuery, now: Now) -> StatusReport {
        let tree = self.context.tree.borrow();
        let membership = tree
            .get(CONFIG)
            .and_then(|node| node.data().map(|data| data.as_slice().to_vec()));
        let is_about = |command| query.command == command;
        StatusReport {
            is_complete: query.missing == 0,
            mode: self.context.mode,
            write_refusal: self.write_refusal(query, now),
            summary: self.summary(query),
            uptime_ms: now.monotonic.to_i64() - self.context.mode_since.to_i64(),
            sessions: tree.sessions().len(),
            data_bytes: tree.approximate_data_size(),
            membership: membership.unwrap_or_default(),
            root_acl: tree
                .get(tree::path::ROOT)
                .map_or_else(AclList::open, |root| root.acl().clone()),
            gauges: if is_about(FourLetterCommand::Mntr) || is_about(FourLetterCommand::Page) {
                self.gauges(query, now)
            } else {
                String::new()
            },
            ephemerals: Vec::new(),
            known_sessions: Vec::new(),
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

    /// Returns why this server refuses writes, if it does. Of several causes, it returns the one that refuses the most.
    fn write_refusal(&self, query: &StatusQuery, now: Now) -> Option<WriteRefusal> {
        let Context { mode, shared, tree, .. } = self.context;
        // The figures of a part that is missing would read as a full disk.
        if !query.replica.has_room && query.missing == 0 {
            return Some(shared.disk_space.obstacle().unwrap_or(WriteRefusal::DiskFull));
        }
        if matches!(mode, Mode::Idle | Mode::ReadOnly) {
            return Some(WriteRefusal::NoLeader);
        }
        let orders_writes = matches!(mode, Mode::Leader | Mode::Standalone);
        let of_data = shared.data_limit.refusal(&tree.borrow(), orders_writes, now.monotonic);
        of_data.or_else(|| session_limit::is_reached(self.context).then_some(WriteRefusal::SessionLimit))
    }

    /// Returns the gauge lines of `mntr`, except for the open descriptors and the quotas.
    fn gauges(&self, query: &StatusQuery, now: Now) -> String {
        let mut out = String::new();
        line(&mut out, "", "version", VERSION_TEXT);
        let tree = self.context.tree.borrow();
        let metrics = &query.metrics;
        let replica = &query.replica;
        mntr::states(&mut out, self.context.mode, replica.ensemble.as_ref());
        let requests = &metrics.requests;
        let responses = metrics.responses;
        let [plain_from_here, plain_from_afar] = self.context.shared.plain_connections();
        let limits = self.context.shared.client_limits.get();
        let configured_bytes = self.context.settings.connection_memory_bytes as u64;
        // No limit is reported as 0.
        let shown = |limit: Option<u64>| limit.and_then(|limit| i64::try_from(limit).ok()).unwrap_or(0);
        let gauges: [(&str, i64); 37] = [
            ("min_latency", requests.min_ms as i64),
            ("max_latency", requests.max_ms as i64),
            ("packets_received", metrics.packets_received as i64),
            ("packets_sent", metrics.packets_sent as i64),
            (
                "num_alive_connections",
                sum(query, |frontend| frontend.connections) as i64,
            ),
            (
                "outstanding_requests",
                sum(query, |frontend| frontend.in_process) as i64,
            ),
            ("uptime", now.monotonic.to_i64() - self.context.mode_since.to_i64()),
            ("znode_count", tree.node_count() as i64 + 1),
            ("watch_count", sum(query, |frontend| frontend.watch_count) as i64),
            ("ephemerals_count", tree.ephemeral_count() as i64),
            ("approximate_data_size", tree.approximate_data_size() as i64),
            ("data_memory_bytes", tree.memory_bytes() as i64),
            ("data_memory_limit_bytes", self.context.shared.data_limit.bytes() as i64),
            ("watch_memory_bytes", sum(query, |frontend| frontend.watch_bytes) as i64),
            (
                "watch_memory_limit_bytes",
                shown(limits.map(|limits| limits.watches.bytes(tree.memory_bytes()))),
            ),
            ("session_limit", shown(limits.map(|limits| limits.sessions))),
            ("global_sessions", tree.sessions().len() as i64),
            ("local_sessions", replica.local_sessions as i64),
            ("max_file_descriptor_count", host::descriptors_max()),
            ("last_client_response_size", responses.last),
            ("max_client_response_size", responses.max),
            ("min_client_response_size", responses.min),
            ("auth_failed_count", self.context.shared.failed_auths() as i64),
            ("non_mtls_remote_conn_count", plain_from_afar as i64),
            ("non_mtls_local_conn_count", plain_from_here as i64),
            ("outstanding_tls_handshake", self.context.shared.handshakes() as i64),
            ("log_has_room", i64::from(replica.has_room)),
            (
                "writes_refused",
                self.write_refusal(query, now).map_or(0, |refusal| refusal as i64),
            ),
            ("outstanding_txns", replica.outstanding as i64),
            (
                "connection_memory_bytes",
                sum(query, |frontend| frontend.held_bytes) as i64,
            ),
            (
                "connection_memory_limit_bytes",
                limits.map_or(configured_bytes, |it| it.connection_bytes) as i64,
            ),
            (
                "result_buffer_bytes",
                sum(query, |frontend| frontend.result_bytes) as i64,
            ),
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
        let drop_probability = query
            .frontends
            .iter()
            .map(|frontend| frontend.drop_probability)
            .fold(0.0, f64::max);
        line(
            &mut out,
            "",
            "connection_drop_probability",
            decimal_text(drop_probability),
        );
        if let Some(ensemble) = &replica.ensemble {
            mntr::ensemble(&mut out, ensemble, metrics.proposals);
        }
        self.context.shared.scrubbing.write_gauges(&mut out);
        mntr::certificates(&mut out);
        out
    }
}

fn sum(query: &StatusQuery, of: impl Fn(&FrontendStatus) -> usize) -> usize {
    query.frontends.iter().map(of).sum()
}

fn envi() -> String {
    let lines: String = environment()
        .iter()
        .map(|(key, value)| format!("{key}={value}\n"))
        .collect();
    format!("Environment:\n{lines}")
}

//! The response of each AdminServer command, with the same fields as in ZooKeeper 3.9.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, time};

use data_dir::recovery::data_paths::DataPaths;
use ids::{SessionId, Sid, Zxid};
use metrics::{RequestLatency, Sizes, families};
use proto::VERSION_TEXT;
use serde_json::{Map, Value, json};
use status::host::{directory_bytes, environment as host_environment};
use status::mntr;
use status::report::{ConnSessionStatus, ConnStatus, ServerSummary};
use status::roles::{LearnerStatus, MemberState, Mode, watch_totals};
use status::status_report::StatusReport;
use zab::config::{EnsembleConfig, MemberAddress, MemberSpec};

use crate::AdminState;
use crate::query::parameter;

/// The version of ZooKeeper's digest calculation.
const DIGEST_VERSION: i32 = 2;

/// The fields of a response, or why there are none.
pub(super) type Fields = Result<Value, CommandError>;

/// Why a command failed. The texts are ZooKeeper's.
#[derive(Debug, thiserror::Error)]
pub(super) enum CommandError {
    #[error("This ZooKeeper instance is not currently serving requests")]
    NotServing,
    #[error("server is not initialized")]
    NoEnsemble,
    #[error("setTraceMask requires long traceMask argument")]
    MissingTraceMask,
    #[error("setTraceMask requires long traceMask argument, got {0}")]
    InvalidTraceMask(String),
}

/// Returns the main settings, as they were at startup.
pub(super) fn configuration(admin: &AdminState, _: &StatusReport) -> Fields {
    let local = &admin.config.local;
    let ensemble = &admin.config.ensemble;
    let dir = |dir: &PathBuf| dir.join("version-2").display().to_string();
    Ok(json!({
        "client_port": match crate::current_config(admin).local.client_port {
            0 => -1,
            port => i32::from(port),
        },
        "data_dir": dir(&local.data_dir),
        "data_log_dir": dir(&local.data_log_dir),
        "tick_time": ensemble.tick_time_ms,
        "max_client_cnxns": local.max_client_cnxns,
        "min_session_timeout": ensemble.session_timeout_min_ms,
        "max_session_timeout": ensemble.session_timeout_max_ms,
        "server_id": my_id(admin).map_or(0, Sid::to_u64),
        "client_port_listen_backlog": local.listen_backlog.map_or(-1, i64::from),
    }))
}

fn my_id(admin: &AdminState) -> Option<Sid> {
    admin.config.membership.as_ref().map(|membership| membership.my_id)
}

/// Lists the connections with the statistics of their sessions.
pub(super) fn connections(_: &AdminState, report: &StatusReport) -> Fields {
    Ok(by_port(report, full_connection))
}

/// Lists plaintext and TLS connections separately.
fn by_port(report: &StatusReport, describe: fn(&ConnStatus) -> Value) -> Value {
    let mut plain = Vec::new();
    let mut secure = Vec::new();
    for conn in report.frontends.iter().flat_map(|frontend| &frontend.conns) {
        let list = if conn.is_secure { &mut secure } else { &mut plain };
        list.push(describe(conn));
    }
    json!({ "connections": plain, "secure_connections": secure })
}

fn brief_connection(conn: &ConnStatus) -> Value {
    json!({
        "remote_socket_address": conn.peer.to_string(),
        "interest_ops": conn.interest_ops(),
        "outstanding_requests": conn.queued,
        "packets_received": conn.received,
        "packets_sent": conn.sent,
    })
}

fn full_connection(conn: &ConnStatus) -> Value {
    let mut fields = brief_connection(conn);
    if let Some(session) = &conn.session {
        add_fields(&mut fields, session_fields(session));
    }
    fields
}

fn session_fields(session: &ConnSessionStatus) -> Value {
    let latency = &session.latency;
    json!({
        "session_id": session.id.to_i64(),
        "last_operation": session.last_op,
        "established": session.established_ms,
        "session_timeout": session.timeout_ms,
        "last_cxid": session.last_cxid.unwrap_or(-1),
        "last_zxid": session.last_zxid,
        "last_zxid_str": session.last_zxid.to_string(),
        "last_response_time": session.last_response_ms,
        "last_latency": session.last_latency_ms,
        "min_latency": latency.min_ms,
        "avg_latency": latency.sum_ms.checked_div(latency.count).unwrap_or(0),
        "max_latency": latency.max_ms,
    })
}

/// Adds the fields of the object `more` to the object `fields`.
fn add_fields(fields: &mut Value, more: Value) {
    if let (Value::Object(fields), Value::Object(more)) = (fields, more) {
        fields.extend(more);
    }
}

/// Returns the sizes of the data directory and of the log directory, in bytes.
pub(super) fn dirs(admin: &AdminState, _: &StatusReport) -> Fields {
    let paths = DataPaths::new(&admin.config);
    Ok(json!({ "datadir_size": directory_bytes(&paths.base), "logdir_size": directory_bytes(&paths.log_base) }))
}

/// Lists the sessions by expiry time, and the ephemerals of each session.
pub(super) fn dump(_: &AdminState, report: &StatusReport) -> Fields {
    let mut expiries = Map::new();
    for (due, sessions) in report.replica.expiries.iter().flatten() {
        let ids: Vec<i64> = sessions.iter().map(|id| id.to_i64()).collect();
        expiries.insert(due.to_i64().to_string(), ids.into());
    }
    let ephemerals = paths_by_session(&report.ephemerals);
    Ok(json!({ "expiry_time_to_session_ids": expiries, "session_id_to_ephemeral_paths": ephemerals }))
}

fn paths_by_session<'r>(sessions: impl IntoIterator<Item = &'r (SessionId, Vec<String>)>) -> Value {
    let mut fields = Map::new();
    for (session, paths) in sessions {
        fields.insert(session.to_i64().to_string(), json!(paths));
    }
    Value::Object(fields)
}

/// Returns the entries of `envi`.
pub(super) fn environment(_: &AdminState, _: &str) -> Fields {
    Ok(host_environment().into_iter().collect())
}

/// Returns the JVM system properties that describe the host.
pub(super) fn system_properties(_: &AdminState, _: &str) -> Fields {
    let mut entries = host_environment();
    entries.retain(|(name, _)| {
        let describes_system = name.starts_with("os.") && !name.starts_with("os.memory");
        describes_system || name.starts_with("user.")
    });
    Ok(entries.into_iter().collect())
}

/// Returns ZooKeeper's trace mask, which has no effect here.
pub(super) fn trace_mask(admin: &AdminState, _: &str) -> Fields {
    Ok(json!({ "tracemask": admin.shared.trace_mask() }))
}

/// Sets the trace mask to the parameter `traceMask`, and returns it.
pub(super) fn set_trace_mask(admin: &AdminState, query: &str) -> Fields {
    let Some(text) = parameter(query, "traceMask") else {
        return Err(CommandError::MissingTraceMask);
    };
    let Ok(mask) = text.parse() else {
        return Err(CommandError::InvalidTraceMask(text.into_owned()));
    };
    admin.shared.set_trace_mask(mask);
    trace_mask(admin, query)
}

/// Lists the recorded digests of the tree, oldest first.
pub(super) fn hash(_: &AdminState, report: &StatusReport) -> Fields {
    let digests: Vec<Value> = report.digests.iter().map(digest_json).collect();
    Ok(json!({ "digests": digests }))
}

fn digest_json((zxid, digest): &(Zxid, u64)) -> Value {
    json!({
        "zxid": zxid.to_wire(),
        "zxid_str": zxid.to_wire().to_string(),
        "digest": digest.cast_signed(),
        "digest_version": DIGEST_VERSION,
    })
}

/// Returns the text of a standalone server's configuration file, or null on a member.
pub(super) fn initial_configuration(admin: &AdminState, _: &StatusReport) -> Fields {
    let is_standalone = admin.config.membership.is_none();
    let file = if is_standalone { admin.file.as_ref() } else { None };
    Ok(json!({ "initial_configuration": file }))
}

/// Returns whether the server serves only read-only clients.
pub(super) fn is_read_only(_: &AdminState, report: &StatusReport) -> Fields {
    Ok(json!({ "read_only": report.mode == Mode::ReadOnly }))
}

/// Returns the zxid of the newest snapshot, and when it was written, in seconds since 1970.
pub(super) fn last_snapshot(admin: &AdminState, _: &StatusReport) -> Fields {
    let Some((zxid, path)) = newest_snapshot(&DataPaths::new(&admin.config).base) else {
        return Ok(json!({ "zxid": "ffffffffffffffff", "timestamp": -1 }));
    };
    // The server keeps the modification time recent, and a copied file has a later creation time.
    let written = fs::metadata(path)
        .ok()
        .and_then(|file| [file.created(), file.modified()].into_iter().flatten().min())
        .unwrap_or(time::UNIX_EPOCH);
    let seconds = written.duration_since(time::UNIX_EPOCH).unwrap_or_default().as_secs();
    Ok(json!({ "zxid": format!("{zxid:x}"), "timestamp": seconds }))
}

/// Searches all subdirectories of `base`. One holds the snapshots; the others hold logs or are about to be deleted.
fn newest_snapshot(base: &Path) -> Option<(u64, PathBuf)> {
    let mut snapshots = Vec::new();
    for directory in readable_entries(base) {
        for file in readable_entries(&directory.path()) {
            if let Some(zxid) = file.file_name().to_str().and_then(storage::snapshot::seq_of) {
                snapshots.push((zxid, file.path()));
            }
        }
    }
    snapshots.into_iter().max()
}

fn readable_entries(directory: &Path) -> Vec<fs::DirEntry> {
    match fs::read_dir(directory) {
        Ok(entries) => entries.flatten().collect(),
        Err(_) => Vec::new(),
    }
}

/// Returns the member list that is stored in the tree.
fn members(report: &StatusReport) -> BTreeMap<Sid, MemberSpec> {
    let text = String::from_utf8_lossy(&report.membership);
    EnsembleConfig::parse(&text)
        .map(|config| config.members().clone())
        .unwrap_or_default()
}

/// Returns the leader's id and host. Fails on a standalone server.
pub(super) fn leader(_: &AdminState, report: &StatusReport) -> Fields {
    let ensemble = report.replica.ensemble.as_ref().ok_or(CommandError::NoEnsemble)?;
    let members = members(report);
    let spec = ensemble.leader.and_then(|leader| members.get(&leader));
    let address = spec.and_then(|spec| spec.addresses.first());
    Ok(json!({
        "is_leader": report.mode == Mode::Leader,
        "leader_id": ensemble.leader.map_or(-1, |leader| leader.to_u64().cast_signed()),
        "leader_ip": address.map_or("", |address| &address.host),
    }))
}

/// Returns the values of `mntr`, as JSON numbers where possible.
pub(super) fn monitor(admin: &AdminState, report: &StatusReport) -> Fields {
    let has_prometheus = admin.config.local.admin.metrics.is_some();
    let text = mntr::text(&report.gauges_with_quotas(), &report.metrics, has_prometheus);

    let mut fields = Map::new();
    for (name, value) in text.lines().filter_map(families::parse_line) {
        let value = match serde_json::from_str(value) {
            Ok(number) => Value::Number(number),
            Err(_) => value.into(),
        };
        fields.insert(name.to_owned(), value);
    }
    Ok(Value::Object(fields))
}

/// Lists the observers that are connected to this leader.
pub(super) fn observers(_: &AdminState, report: &StatusReport) -> Fields {
    let all = report.replica.ensemble.iter().flat_map(|ensemble| &ensemble.members);
    let observers: Vec<&LearnerStatus> = all
        .filter(|member| member.is_observer && member.state != MemberState::Down)
        .collect();
    let to_json = |member: &&LearnerStatus| {
        let zxid = member.last.to_wire();
        json!({ "sid": member.sid.to_u64(), "last_zxid": zxid, "last_zxid_str": zxid.to_string() })
    };
    Ok(json!({
        "synced_observers": observers.iter().filter(|member| member.is_serving).count(),
        "observers": observers.iter().map(to_json).collect::<Vec<_>>(),
    }))
}

fn buffer_sizes_json(sizes: Sizes) -> Value {
    json!({ "last_buffer_size": sizes.last, "min_buffer_size": sizes.min, "max_buffer_size": sizes.max })
}

/// Returns the values of `srvr`, with the sizes of the directories and the counts of plaintext connections.
pub(super) fn server_stats(admin: &AdminState, report: &StatusReport) -> Fields {
    let ServerSummary {
        latency,
        received,
        sent,
        connections,
        outstanding,
        zxid,
        mode,
        is_read_only,
        node_count,
        proposals,
    } = &report.summary;
    let paths = DataPaths::new(&admin.config);
    let plain = admin.shared.counters.plain_connections();

    let mut fields = json!({
        "version": VERSION_TEXT,
        "read_only": is_read_only,
        "server_stats": {
            "packets_sent": sent,
            "packets_received": received,
            "fsync_threshold_exceed_count": 0,
            "client_response_stats": buffer_sizes_json(report.metrics.responses),
            "data_dir_size": directory_bytes(&paths.base),
            "log_dir_size": directory_bytes(&paths.log_base),
            "provider_null": false,
            "last_processed_zxid": zxid.to_wire(),
            "last_processed_zxid_str": zxid.to_wire().to_string(),
            "server_state": mode,
            "outstanding_requests": outstanding,
            "avg_latency": average(latency),
            "max_latency": latency.max_ms,
            "min_latency": latency.min_ms,
            "num_alive_client_connections": connections,
            "uptime": report.uptime_ms,
            "auth_failed_count": admin.shared.counters.failed_auths(),
            "non_mtlsremote_conn_count": plain.remote,
            "non_mtlslocal_conn_count": plain.local,
        },
        "client_response": buffer_sizes_json(report.metrics.responses),
        "node_count": node_count,
    });
    if let Some(proposals) = proposals {
        add_fields(&mut fields, json!({ "proposal_stats": buffer_sizes_json(*proposals) }));
    }
    Ok(fields)
}

fn average(latency: &RequestLatency) -> f64 {
    latency.average_text().parse().unwrap_or_default()
}

/// Returns [`server_stats`] and a brief list of the connections.
pub(super) fn stats(admin: &AdminState, report: &StatusReport) -> Fields {
    let mut fields = server_stats(admin, report)?;
    add_fields(&mut fields, by_port(report, brief_connection));
    Ok(fields)
}

/// Lists the voting members with their addresses.
pub(super) fn voting_view(_: &AdminState, report: &StatusReport) -> Fields {
    let mut voters = Map::new();
    for (sid, member) in members(report) {
        if member.is_observer {
            continue;
        }
        let fields = json!({
            "server_addresses": host_ports(&member, |address| address.quorum_port),
            "election_addresses": host_ports(&member, |address| address.election_port),
            "client_address": client_host_port(&member),
            "learner_type": "PARTICIPANT",
        });
        voters.insert(sid.to_u64().to_string(), fields);
    }
    Ok(json!({ "current_config": voters }))
}

/// Formats each address of a member as `host:port`.
fn host_ports(member: &MemberSpec, port: fn(&MemberAddress) -> u16) -> Vec<String> {
    let format = |address: &MemberAddress| format!("{}:{}", address.host, port(address));
    member.addresses.iter().map(format).collect()
}

/// Formats a member's client address, which is empty if the member list has none.
fn client_host_port(member: &MemberSpec) -> String {
    match &member.client {
        Some((host, port)) => format!("{host}:{port}"),
        None => String::new(),
    }
}

/// Returns the totals of the data watches.
pub(super) fn watch_summary(_: &AdminState, report: &StatusReport) -> Fields {
    let totals = watch_totals(&report.frontends);
    Ok(json!({ "num_connections": totals.connections, "num_paths": totals.paths, "num_total_watches": totals.watches }))
}

/// Lists the watched paths of each session.
pub(super) fn watches(_: &AdminState, report: &StatusReport) -> Fields {
    let sessions = report.frontends.iter().flat_map(|frontend| &frontend.by_session);
    Ok(json!({ "session_id_to_watched_paths": paths_by_session(sessions) }))
}

/// Lists the watching sessions of each path.
pub(super) fn watches_by_path(_: &AdminState, report: &StatusReport) -> Fields {
    let mut all: BTreeMap<&str, Vec<i64>> = BTreeMap::new();
    for (path, sessions) in report.frontends.iter().flat_map(|frontend| &frontend.by_path) {
        all.entry(path)
            .or_default()
            .extend(sessions.iter().map(|session| session.to_i64()));
    }
    Ok(json!({ "path_to_session_ids": all }))
}

/// Formats the addresses as Java serializes `MultipleAddresses`. Reachability is not checked.
fn addresses(member: &MemberSpec, port: fn(&MemberAddress) -> u16) -> Value {
    let all = host_ports(member, port);
    let first = all.first();
    let ports = member.addresses.iter().map(port);
    json!({
        "empty": false,
        "all_addresses": all,
        "all_reachable_addresses": all,
        "all_reachable_addresses_or_all": all,
        "all_host_strings": member.addresses.iter().map(|address| &*address.host).collect::<Vec<_>>(),
        "all_ports": ports.clone().collect::<Vec<_>>(),
        "wildcard_addresses": ports.map(|port| format!("0.0.0.0:{port}")).collect::<Vec<_>>(),
        "one": first,
        "reachable_address": first,
        "reachable_or_one": first,
    })
}

/// Returns this member's addresses, its last zxid, and its phase of the protocol.
pub(super) fn zab_state(admin: &AdminState, report: &StatusReport) -> Fields {
    let Some(own_id) = my_id(admin) else {
        return Ok(json!({ "voting": false, "zabstate": "" }));
    };
    let members = members(report);
    let spec = members.get(&own_id);
    let last = report.summary.zxid;
    Ok(json!({
        "myid": own_id.to_u64(),
        "is_leader": report.mode == Mode::Leader,
        "quorum_address": spec.map(|spec| addresses(spec, |address| address.quorum_port)),
        "election_address": spec.map(|spec| addresses(spec, |address| address.election_port)),
        "client_address": spec.map(client_host_port).unwrap_or_default(),
        "voting": spec.is_some_and(|spec| !spec.is_observer),
        "last_zxid": last.to_string(),
        "zab_epoch": last.epoch().to_u32(),
        "zab_counter": last.to_u64() as u32,
        "zabstate": if report.mode == Mode::Idle { "election" } else { "broadcast" },
    }))
}

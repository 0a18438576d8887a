//! The response of each AdminServer command, with the same fields as in ZooKeeper 3.9.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{fs, time};

use data_dir::recovery::data_paths::DataPaths;
use ids::{SessionId, Sid, Zxid};
use metrics::{RequestLatency, Sizes};
use proto::VERSION_TEXT;
use serde_json::{Map, Value, json};
use status::host::{directory_bytes, environment as host_environment};
use status::mntr;
use status::report::{ConnStatus, ServerSummary};
use status::roles::{LearnerStatus, MemberState, Mode, watch_totals};
use status::status_report::StatusReport;
use zab::config::{EnsembleConfig, MemberAddress, MemberSpec};

use crate::AdminState;

const DIGEST_VERSION: i32 = 2;

/// The fields of a response, or an error message.
pub(super) type Fields = Result<Value, String>;

pub(super) fn configuration(admin: &AdminState, _: &StatusReport) -> Fields {
    let local = &admin.config.local;
    let ensemble = &admin.config.ensemble;
    let dir = |dir: &PathBuf| dir.join("version-2").display().to_string();
    Ok(json!({
        "client_port": match local.client_port {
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

pub(super) fn connections(_: &AdminState, report: &StatusReport) -> Fields {
    Ok(by_port(report, true))
}

/// Lists plaintext and TLS connections separately.
fn by_port(report: &StatusReport, is_full: bool) -> Value {
    let (secure, plain): (Vec<&ConnStatus>, Vec<_>) = all_connections(report).partition(|conn| conn.is_secure);
    let list =
        |conns: Vec<&ConnStatus>| -> Vec<Value> { conns.into_iter().map(|conn| connection(conn, is_full)).collect() };
    json!({ "connections": list(plain), "secure_connections": list(secure) })
}

fn all_connections(report: &StatusReport) -> impl Iterator<Item = &ConnStatus> {
    report.frontends.iter().flat_map(|frontend| &frontend.conns)
}

fn connection(conn: &ConnStatus, is_full: bool) -> Value {
    let mut fields = json!({
        "remote_socket_address": conn.peer.to_string(),
        "interest_ops": u8::from(conn.reading) | u8::from(conn.writing) << 2,
        "outstanding_requests": conn.queued,
        "packets_received": conn.received,
        "packets_sent": conn.sent,
    });
    if let Some(session) = conn.session.as_ref().filter(|_| is_full) {
        let latency = &session.latency;
        let more = json!({
            "session_id": session.id.to_i64(),
            "last_operation": session.last_op,
            "established": session.established_ms,
            "session_timeout": session.timeout_ms,
            "last_cxid": session.last_cxid.unwrap_or(-1),
            "last_zxid": session.last_zxid,
            "last_response_time": session.last_response_ms,
            "last_latency": session.last_latency_ms,
            "min_latency": latency.min_ms,
            "avg_latency": latency.sum_ms.checked_div(latency.count).unwrap_or(0),
            "max_latency": latency.max_ms,
        });
        join(&mut fields, more);
    }
    fields
}

fn join(fields: &mut Value, more: Value) {
    if let (Value::Object(fields), Value::Object(more)) = (fields, more) {
        fields.extend(more);
    }
}

fn sizes(admin: &AdminState) -> (u64, u64) {
    let paths = DataPaths::new(&admin.config);
    (directory_bytes(&paths.base), directory_bytes(&paths.log_base))
}

pub(super) fn dirs(admin: &AdminState, _: &StatusReport) -> Fields {
    let (data, log) = sizes(admin);
    Ok(json!({ "datadir_size": data, "logdir_size": log }))
}

pub(super) fn dump(_: &AdminState, report: &StatusReport) -> Fields {
    let by_time = |(due, sessions): &(ids::Millis, Vec<SessionId>)| {
        let ids: Vec<i64> = sessions.iter().map(|id| id.to_i64()).collect();
        (due.to_i64().to_string(), ids.into())
    };
    let expiries: Map<String, Value> = report.replica.expiries.iter().flatten().map(by_time).collect();
    let ephemerals: Map<String, Value> = report
        .ephemerals
        .iter()
        .map(|(session, paths)| (session.to_i64().to_string(), json!(paths)))
        .collect();
    Ok(json!({ "expiry_time_to_session_ids": expiries, "session_id_to_ephemeral_paths": ephemerals }))
}

pub(super) fn environment(_: &AdminState, _: &str) -> Fields {
    Ok(host_environment().into_iter().collect())
}

/// Returns the JVM system properties that describe the host.
pub(super) fn system_properties(_: &AdminState, _: &str) -> Fields {
    let is_one = |name: &str| name.starts_with("os.") && !name.starts_with("os.memory") || name.starts_with("user.");
    let all = host_environment().into_iter().filter(|(name, _)| is_one(name));
    Ok(all.collect())
}

pub(super) fn trace_mask(admin: &AdminState, _: &str) -> Fields {
    Ok(json!({ "tracemask": admin.shared.trace_mask() }))
}

pub(super) fn set_trace_mask(admin: &AdminState, query: &str) -> Fields {
    const WANTED: &str = "setTraceMask requires long traceMask argument";
    let found = query.split('&').find_map(|pair| pair.strip_prefix("traceMask="));
    let found = found.ok_or_else(|| WANTED.to_owned())?;
    let mask = found.parse().map_err(|_| format!("{WANTED}, got {found}"))?;
    admin.shared.set_trace_mask(mask);
    trace_mask(admin, query)
}

pub(super) fn hash(_: &AdminState, report: &StatusReport) -> Fields {
    let digest = |(zxid, digest): &(Zxid, u64)| json!({ "zxid": zxid.to_wire(), "digest": digest.cast_signed(), "digest_version": DIGEST_VERSION });
    Ok(json!({ "digests": report.digests.iter().map(digest).collect::<Vec<_>>() }))
}

pub(super) fn initial_configuration(admin: &AdminState, _: &StatusReport) -> Fields {
    Ok(json!({ "initial_configuration": admin.file.as_ref().filter(|_| my_id(admin).is_none()) }))
}

pub(super) fn is_read_only(_: &AdminState, report: &StatusReport) -> Fields {
    Ok(json!({ "read_only": report.mode == Mode::ReadOnly }))
}

pub(super) fn last_snapshot(admin: &AdminState, _: &StatusReport) -> Fields {
    // Search all subdirectories. One holds the snapshots; the others hold logs or are about to be deleted.
    let dirs = fs::read_dir(DataPaths::new(&admin.config).base)
        .into_iter()
        .flatten()
        .flatten();
    let files = dirs.flat_map(|dir| fs::read_dir(dir.path()).into_iter().flatten().flatten());
    let found = files.filter_map(|file| Some((storage::snapshot::seq_of(file.file_name().to_str()?)?, file.path())));
    let Some((zxid, path)) = found.max() else {
        return Ok(json!({ "zxid": "ffffffffffffffff", "timestamp": -1 }));
    };
    let written = fs::metadata(path)
        .and_then(|file| file.modified())
        .unwrap_or(time::UNIX_EPOCH);
    let seconds = written.duration_since(time::UNIX_EPOCH).unwrap_or_default().as_secs();
    Ok(json!({ "zxid": format!("{zxid:x}"), "timestamp": seconds }))
}

fn members(report: &StatusReport) -> BTreeMap<Sid, MemberSpec> {
    let text = String::from_utf8_lossy(&report.membership);
    EnsembleConfig::parse(&text)
        .map(|config| config.members().clone())
        .unwrap_or_default()
}

pub(super) fn leader(_: &AdminState, report: &StatusReport) -> Fields {
    let ensemble = report.replica.ensemble.as_ref().ok_or("server is not initialized")?;
    let members = members(report);
    let host = ensemble
        .leader
        .and_then(|leader| Some(members.get(&leader)?.addresses.first()?.host.to_string()));
    Ok(json!({
        "is_leader": report.mode == Mode::Leader,
        "leader_id": ensemble.leader.map_or(-1, |leader| leader.to_u64().cast_signed()),
        "leader_ip": host.unwrap_or_default(),
    }))
}

pub(super) fn monitor(admin: &AdminState, report: &StatusReport) -> Fields {
    let text = mntr::text(
        &report.gauges,
        &report.metrics,
        admin.config.local.operators.metrics.is_some(),
    );
    let pairs = text
        .lines()
        .filter_map(|line| line.strip_prefix("zk_")?.split_once('\t'));
    let value =
        |text: &str| serde_json::from_str::<serde_json::Number>(text).map_or_else(|_| text.into(), Value::Number);
    Ok(pairs.map(|(name, text)| (name.to_owned(), value(text))).collect())
}

pub(super) fn observers(_: &AdminState, report: &StatusReport) -> Fields {
    let all = report.replica.ensemble.iter().flat_map(|ensemble| &ensemble.members);
    let observers: Vec<&LearnerStatus> = all
        .filter(|member| member.is_observer && member.state != MemberState::Down)
        .collect();
    let one = |member: &&LearnerStatus| json!({ "sid": member.sid.to_u64(), "last_zxid": member.last.to_wire() });
    Ok(json!({
        "synced_observers": observers.iter().filter(|member| member.is_serving).count(),
        "observers": observers.iter().map(one).collect::<Vec<_>>(),
    }))
}

fn buffers(sizes: Sizes) -> Value {
    json!({ "last_buffer_size": sizes.last, "min_buffer_size": sizes.min, "max_buffer_size": sizes.max })
}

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
    let (data, log) = sizes(admin);
    let [plain_from_here, plain_from_afar] = admin.shared.plain_connections();
    let mut fields = json!({
        "version": VERSION_TEXT,
        "read_only": is_read_only,
        "server_stats": {
            "packets_sent": sent,
            "packets_received": received,
            "fsync_threshold_exceed_count": 0,
            "client_response_stats": buffers(report.metrics.responses),
            "data_dir_size": data,
            "log_dir_size": log,
            "provider_null": false,
            "last_processed_zxid": zxid.to_wire(),
            "server_state": mode,
            "outstanding_requests": outstanding,
            "avg_latency": average(latency),
            "max_latency": latency.max_ms,
            "min_latency": latency.min_ms,
            "num_alive_client_connections": connections,
            "uptime": report.uptime_ms,
            "auth_failed_count": admin.shared.failed_auths(),
            "non_mtlsremote_conn_count": plain_from_afar,
            "non_mtlslocal_conn_count": plain_from_here,
        },
        "client_response": buffers(report.metrics.responses),
        "node_count": node_count,
    });
    if let Some(proposals) = proposals {
        join(&mut fields, json!({ "proposal_stats": buffers(*proposals) }));
    }
    Ok(fields)
}

fn average(latency: &RequestLatency) -> f64 {
    latency.average_text().parse().unwrap_or_default()
}

pub(super) fn stats(admin: &AdminState, report: &StatusReport) -> Fields {
    let mut fields = server_stats(admin, report)?;
    join(&mut fields, by_port(report, false));
    Ok(fields)
}

pub(super) fn voting_view(_: &AdminState, report: &StatusReport) -> Fields {
    let address = |host: &str, port: u16| format!("{host}:{port}");
    let one = |(sid, member): (Sid, MemberSpec)| {
        let all = |port: fn(&MemberAddress) -> u16| -> Vec<String> {
            member
                .addresses
                .iter()
                .map(|each| address(&each.host, port(each)))
                .collect()
        };
        let fields = json!({
            "server_addresses": all(|each| each.quorum_port),
            "election_addresses": all(|each| each.election_port),
            "client_address": member.client.as_ref().map_or(String::new(), |(host, port)| address(host, *port)),
            "learner_type": if member.is_observer { "OBSERVER" } else { "PARTICIPANT" },
        });
        (sid.to_u64().to_string(), fields)
    };
    let voters = members(report).into_iter().filter(|(_, member)| !member.is_observer);
    Ok(json!({ "current_config": voters.map(one).collect::<Map<_, _>>() }))
}

pub(super) fn watch_summary(_: &AdminState, report: &StatusReport) -> Fields {
    let totals = watch_totals(&report.frontends);
    Ok(json!({ "num_connections": totals.connections, "num_paths": totals.paths, "num_total_watches": totals.watches }))
}

pub(super) fn watches(_: &AdminState, report: &StatusReport) -> Fields {
    let all = report.frontends.iter().flat_map(|frontend| &frontend.by_session);
    let all: Map<String, Value> = all
        .map(|(session, paths)| (session.to_i64().to_string(), json!(paths)))
        .collect();
    Ok(json!({ "session_id_to_watched_paths": all }))
}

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
    let all: Vec<String> = member
        .addresses
        .iter()
        .map(|each| format!("{}:{}", each.host, port(each)))
        .collect();
    let one = all.first();
    let ports = member.addresses.iter().map(port);
    json!({
        "empty": false,
        "all_addresses": all,
        "all_reachable_addresses": all,
        "all_reachable_addresses_or_all": all,
        "all_host_strings": member.addresses.iter().map(|each| &*each.host).collect::<Vec<_>>(),
        "all_ports": ports.clone().collect::<Vec<_>>(),
        "wildcard_addresses": ports.map(|port| format!("0.0.0.0:{port}")).collect::<Vec<_>>(),
        "one": one,
        "reachable_address": one,
        "reachable_or_one": one,
    })
}

pub(super) fn zab_state(admin: &AdminState, report: &StatusReport) -> Fields {
    let Some(me) = my_id(admin) else {
        return Ok(json!({ "voting": false, "zabstate": "" }));
    };
    let members = members(report);
    let spec = members.get(&me);
    let last = report.summary.zxid;
    Ok(json!({
        "myid": me.to_u64(),
        "is_leader": report.mode == Mode::Leader,
        "quorum_address": spec.map(|spec| addresses(spec, |each| each.quorum_port)),
        "election_address": spec.map(|spec| addresses(spec, |each| each.election_port)),
        "client_address": spec.and_then(|spec| spec.client.as_ref()).map_or(String::new(), |(host, port)| format!("{host}:{port}")),
        "voting": spec.is_some_and(|spec| !spec.is_observer),
        "last_zxid": last.to_string(),
        "zab_epoch": last.epoch().to_u32(),
        "zab_counter": last.to_u64() as u32,
        "zabstate": if report.mode == Mode::Idle { "election" } else { "broadcast" },
    }))
}

//! Builds a [`Config`] from the merged settings. This applies the checks that involve several keys, and the defaults
//! that depend on other settings.
//!
//! The checks run in the same order as in ZooKeeper's QuorumPeerConfig, but all problems are reported instead of only
//! the first.

use std::mem;
use std::path::{Path, PathBuf};
use std::time::Duration;

use proto::keeper::Extensions;

use crate::limits::{
    ConnectionThrottle, Containers, LargeRequests, LimitSettings, MultiReadLimits, RequestThrottle, Whitelist,
};
use crate::settings::Settings;
use crate::storage::{LogOverlap, LogStrategy, Purge, Retention, Scrub, Storage};
use crate::{Audit, Config, EnsembleSettings, LocalSettings, Membership, members};

mod admin;
mod auth;
mod client_port;
mod member_login;
mod membership;
mod memory;
mod metrics_port;
mod proxy_protocol;
mod sasl;
mod secure_port;
mod segment;
mod tls;

pub use client_port::listen_addresses;

/// The data directory of a server that has no zoo.cfg.
const DATA_DIR_DEFAULT: &str = "ringkeeper-data";
/// The `tickTime` without a zoo.cfg, as in ZooKeeper's sample file. The default with a zoo.cfg is in the key table.
const TICK_TIME_WITHOUT_FILE_MS: u32 = 2000;
/// The defaults of `minSessionTimeout` and `maxSessionTimeout`, as in ZooKeeper.
const SESSION_TIMEOUT_MIN_TICKS: u32 = 2;
const SESSION_TIMEOUT_MAX_TICKS: u32 = 20;

/// The four-letter commands of ZooKeeper 3.9, used to detect misspellings in the whitelist.
const COMMANDS: [&str; 19] = [
    "ruok", "srvr", "stat", "mntr", "conf", "cons", "crst", "srst", "dump", "envi", "wchs", "wchc", "wchp", "dirs",
    "isro", "gtmk", "stmk", "hash", "*",
];

/// Builds the configuration. Errors are added to `settings.problems`, and the result is valid only if there are none.
/// If `my_id_text` is given, it is used instead of the contents of the `myid` file.
pub(super) fn build(settings: &mut Settings, file: Option<&Path>, my_id_text: Option<&str>) -> Config {
    check_sasl_between_servers(settings);
    let logins = sasl::read(settings);
    let (members, groups) = members::read(settings);
    let (data_dir, data_log_dir) = directories(settings, file);

    let my_id = membership::read_my_id(settings, &data_dir, my_id_text);
    let own_line = membership::own_line(&members, &my_id);
    if let Some(line) = own_line {
        secure_port::apply_listed(settings, line);
        settings.resolve_from("peerType", line.peer_type(), line.origin.clone());
    }
    let tls = tls::clients(settings);
    let (client_addresses, client_port) = client_port::build(settings, file, own_line);

    let ensemble = ensemble(settings, file);
    let tick_time_ms = ensemble.tick_time_ms;
    let membership = membership::build(settings, &members, groups, &my_id, tick_time_ms, logins.as_ref());
    report_member_problems(settings, membership.as_ref());

    let may_get_secure_port = tls.is_none() && membership.is_some() && ensemble.reconfig_enabled;
    let local = LocalSettings {
        file: file.map(absolute),
        data_dir,
        data_log_dir,
        client_port,
        client_addresses,
        listen_backlog: settings.int_over_zero("clientPortListenBacklog"),
        max_client_cnxns: settings.u32("maxClientCnxns"),
        max_cnxns: settings.u32("maxCnxns"),
        client_tcp_keep_alive: settings.bool("clientTcpKeepAlive"),
        sessionless_timeout_ms: settings.u32("nio.sessionlessCnxnTimeout"),
        global_outstanding_limit: settings.u32("globalOutstandingLimit"),
        slow_request_ms: settings.u32("ringkeeper.slowRequestMs"),
        rebalance_rate: settings.u32("ringkeeper.rebalanceRate"),
        leader_priority: settings.int("ringkeeper.leaderPriority"),
        audit: audit(settings),
        connection_memory_mib: memory::connection_memory_mib(settings),
        is_connection_memory_auto: memory::is_connection_memory_auto(settings),
        limits: limits(settings),
        result_buffer_mib: settings.u32("ringkeeper.resultBufferMb"),
        request_throttle: request_throttle(settings),
        large_requests: large_requests(settings),
        multi_read: multi_read(settings),
        connection_throttle: connection_throttle(settings),
        whitelist: whitelist(settings),
        keeper_extensions: keeper_extensions(settings),
        read_only_mode: settings.bool("readonlymode.enabled"),
        admin: admin::build(settings),
        tls,
        unused_tls: may_get_secure_port.then(|| tls::unused_for_clients(settings)).flatten(),
        proxy_protocol: proxy_protocol::build(settings, client_port),
        auth: auth::build(settings, logins.as_ref()),
        storage: storage(settings),
        layout: layout(settings),
        serving_cores: settings.int_if_set("ringkeeper.servingCores"),
        spin_us: settings.int_if_set("ringkeeper.spin"),
        driver: tuning::Driver::from_name(&settings.text("ringkeeper.runtime")),
    };

    Config {
        ensemble,
        membership,
        local,
    }
}

/// Reports the invalid settings that only members read: as problems in an ensemble, and otherwise as warnings.
fn report_member_problems(settings: &mut Settings, membership: Option<&Membership>) {
    let diagnostics = mem::take(&mut settings.member_problems);
    if membership.is_some() {
        settings.problems.extend(diagnostics);
    } else {
        settings.warnings.extend(diagnostics);
    }
}

fn layout(settings: &Settings) -> tuning::Layout {
    let text = settings.text("ringkeeper.layout");
    text.parse().expect("checked as a layout when it was merged")
}

fn audit(settings: &Settings) -> Option<Audit> {
    if !settings.bool("audit.enable") {
        return None;
    }
    let file = settings.text_if_set("ringkeeper.audit.file");
    Some(Audit {
        file: file.map(|file| absolute(Path::new(&*file))),
        is_json: &*settings.text("ringkeeper.audit.format") == "json",
        lists_digests: settings.bool("ringkeeper.audit.digestUsers"),
    })
}

fn ensemble(settings: &mut Settings, file: Option<&Path>) -> EnsembleSettings {
    let tick_time_ms = match file {
        None if !settings.is_set("tickTime") => TICK_TIME_WITHOUT_FILE_MS,
        _ => settings.u32("tickTime"),
    };
    // -1 selects the default.
    let or_ticks = |ms: i64, ticks: u32| u32::try_from(ms).unwrap_or(ticks * tick_time_ms);
    let session_timeout_min_ms = or_ticks(settings.int("minSessionTimeout"), SESSION_TIMEOUT_MIN_TICKS);
    let session_timeout_max_ms = or_ticks(settings.int("maxSessionTimeout"), SESSION_TIMEOUT_MAX_TICKS);

    if session_timeout_min_ms > session_timeout_max_ms {
        let text =
            format!("found {session_timeout_min_ms}; allowed: at most maxSessionTimeout, {session_timeout_max_ms}");
        settings.problem("minSessionTimeout", text);
    }
    if session_timeout_max_ms == 0 {
        settings.problem(
            "maxSessionTimeout",
            "found 0; allowed: at least 1, because clients treat a timeout of 0 as an expired session",
        );
    }

    settings.resolve("tickTime", tick_time_ms);
    settings.resolve("minSessionTimeout", session_timeout_min_ms);
    settings.resolve("maxSessionTimeout", session_timeout_max_ms);

    EnsembleSettings {
        tick_time_ms,
        session_timeout_min_ms,
        session_timeout_max_ms,
        jute_max_buffer_bytes: settings.u32("jute.maxbuffer"),
        extended_types: settings.bool("extendedTypesEnabled"),
        emulate_353_ttl: settings.bool("emulate353TTLNodes"),
        enforce_quota: settings.bool("enforceQuota"),
        digest_enabled: settings.bool("digest.enabled"),
        close_session_txn: settings.bool("closeSessionTxn.enabled"),
        skip_acl: &*settings.text("skipACL") == "yes",
        reconfig_enabled: settings.bool("reconfigEnabled"),
        containers: Containers {
            check_interval_ms: settings.u32("znode.container.checkIntervalMs"),
            max_per_minute: settings.u32("znode.container.maxPerMinute"),
            never_used_interval_ms: settings.int_over_zero("znode.container.maxNeverUsedIntervalMs"),
        },
    }
}

/// Checks that the `quorum.auth.*` switches are consistent. `learnerRequireSasl`, with which this member authenticates
/// itself, needs `enableSasl`. `serverRequireSasl`, with which it requires authentication from other members, needs
/// both of those.
fn check_sasl_between_servers(settings: &mut Settings) {
    let is_enabled = settings.bool("quorum.auth.enableSasl");
    let learner_requires = settings.bool("quorum.auth.learnerRequireSasl");
    let server_requires = settings.bool("quorum.auth.serverRequireSasl");
    if server_requires && !(is_enabled && learner_requires) {
        let text = "needs quorum.auth.enableSasl=true and quorum.auth.learnerRequireSasl=true";
        settings.problem("quorum.auth.serverRequireSasl", text);
    } else if learner_requires && !is_enabled {
        settings.problem("quorum.auth.learnerRequireSasl", "needs quorum.auth.enableSasl=true");
    }
}

/// Returns the absolute paths of dataDir and dataLogDir.
fn directories(settings: &mut Settings, file: Option<&Path>) -> (PathBuf, PathBuf) {
    if let Some(file) = file
        && !settings.is_set("dataDir")
    {
        let text = format!(
            "is not set in {}; allowed: a directory, as in dataDir=/data",
            file.display()
        );
        settings.missing("dataDir", text);
    }

    let data_dir = settings
        .text_if_set("dataDir")
        .unwrap_or_else(|| DATA_DIR_DEFAULT.into());
    let data_log_dir = settings.text_if_set("dataLogDir").unwrap_or_else(|| data_dir.clone());
    let data_dir = resolve_directory(settings, "dataDir", &data_dir);
    let data_log_dir = resolve_directory(settings, "dataLogDir", &data_log_dir);
    (data_dir, data_log_dir)
}

/// Returns the absolute form of the directory `path`, and warns if `key` is set to a relative one.
fn resolve_directory(settings: &mut Settings, key: &'static str, path: &str) -> PathBuf {
    let resolved = absolute(Path::new(path));
    if settings.is_set(key) && Path::new(path).is_relative() {
        let mut text = format!(
            "is relative to the server's working directory; it resolves to {}",
            resolved.display()
        );
        if has_drive(path) {
            text.push_str(" (Windows drive letters are not supported); allowed: a path like /data");
        }
        settings.warning(key, text);
    }

    // A dataLogDir that is not set has the value and the origin of dataDir.
    let given_by = if settings.is_set(key) { key } else { "dataDir" };
    settings.resolve_from(key, resolved.display(), settings.origin(given_by));
    resolved
}

/// Returns whether a path starts with a drive letter, such as `C:`.
fn has_drive(path: &str) -> bool {
    matches!(path.as_bytes(), [letter, b':', ..] if letter.is_ascii_alphabetic())
}

/// Makes a path absolute. If the process has no working directory, the path is returned unchanged, and opening it later
/// fails with an error that names it.
fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

fn limits(settings: &Settings) -> LimitSettings {
    let data_mib: Option<u64> = settings.int_if_set("ringkeeper.dataMemoryMb");
    LimitSettings {
        data_bytes: data_mib.map(|mib| mib << 20),
        watch_mib: settings.int_if_set("ringkeeper.watchMemoryMb"),
        sessions: settings.int_if_set("ringkeeper.maxSessions"),
        ephemerals: settings.int_if_set("ringkeeper.maxEphemeralsPerSession"),
    }
}

fn large_requests(settings: &Settings) -> LargeRequests {
    LargeRequests {
        threshold_bytes: settings.int_over_zero("largeRequestThreshold"),
        max_bytes: settings.u32("largeRequestMaxBytes"),
    }
}

fn multi_read(settings: &Settings) -> MultiReadLimits {
    MultiReadLimits {
        reads: settings.int_over_zero("multiRead.maxOps"),
        bytes: settings.int_over_zero("multiRead.maxResponseBytes"),
    }
}

fn request_throttle(settings: &Settings) -> RequestThrottle {
    RequestThrottle {
        max_requests: settings.int_over_zero("request_throttle_max_requests"),
        drop_stale: settings.bool("request_throttle_drop_stale"),
        stale_latency_check: settings.bool("request_stale_latency_check"),
        shutdown_timeout_ms: settings.u32("request_throttler.shutdownTimeout"),
        op_wait_time_ms: settings.int_over_zero("throttled_op_wait_time"),
    }
}

fn connection_throttle(settings: &Settings) -> ConnectionThrottle {
    ConnectionThrottle {
        tokens: settings.int_over_zero("connection_throttle_tokens"),
        fill_time_ms: settings.u32("connection_throttle_fill_time"),
        fill_count: settings.u32("connection_throttle_fill_count"),
        freeze_time_ms: settings.int_over_zero("connection_throttle_freeze_time"),
        drop_increase: settings.decimal("connection_throttle_drop_increase"),
        drop_decrease: settings.decimal("connection_throttle_drop_decrease"),
        decrease_ratio: settings.decimal("connection_throttle_decrease_ratio"),
        weight_enabled: settings.bool("connection_throttle_weight_enabled"),
        global_session_weight: settings.u32("connection_throttle_global_session_weight"),
        local_session_weight: settings.u32("connection_throttle_local_session_weight"),
        renew_session_weight: settings.u32("connection_throttle_renew_session_weight"),
    }
}

/// Splits a comma-separated list, trims the items and drops empty ones.
fn comma_list(text: &str) -> Vec<Box<str>> {
    text.split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .map(Into::into)
        .collect()
}

/// Returns the items of a comma-separated setting, or none if it is not set.
fn list_setting(settings: &Settings, key: &str) -> Vec<Box<str>> {
    comma_list(&settings.text_if_set(key).unwrap_or_default())
}

/// Returns the allowed four-letter commands, and warns of unknown ones.
fn whitelist(settings: &mut Settings) -> Whitelist {
    let mut commands = comma_list(&settings.text("4lw.commands.whitelist"));
    for command in &commands {
        if !COMMANDS.contains(&command.as_ref()) {
            let text = format!("contains {command:?}, which is not a four-letter command");
            settings.warning("4lw.commands.whitelist", text);
        }
    }

    if commands.iter().any(|command| &**command == "*") {
        return Whitelist::All;
    }
    if settings.bool("readonlymode.enabled") {
        commands.push("isro".into());
    }
    Whitelist::Only(commands)
}

fn keeper_extensions(settings: &Settings) -> Extensions {
    match &*settings.text("ringkeeper.keeperExtensions") {
        "off" => Extensions::Off,
        "reads" => Extensions::Reads,
        "all" => Extensions::All,
        other => unreachable!("{other} is not an allowed value of the key"),
    }
}

fn log_strategy(settings: &Settings) -> LogStrategy {
    match &*settings.text("ringkeeper.log.strategy") {
        "auto" => LogStrategy::Auto,
        "buffered" => LogStrategy::Buffered,
        "blocking" => LogStrategy::Blocking,
        "direct" => LogStrategy::Direct,
        "direct-dsync" => LogStrategy::DirectDsync,
        "mapped" => LogStrategy::Mapped,
        other => unreachable!("{other} is not an allowed value of the key"),
    }
}

fn log_overlap(settings: &Settings) -> LogOverlap {
    match &*settings.text("ringkeeper.log.overlap") {
        "auto" => LogOverlap::Auto,
        "on" => LogOverlap::On,
        "off" => LogOverlap::Off,
        other => unreachable!("{other} is not an allowed value of the key"),
    }
}

fn storage(settings: &mut Settings) -> Storage {
    Storage {
        snap_count: settings.u32("snapCount"),
        snap_size_limit_kib: settings.int_over_zero("snapSizeLimitInKb"),
        force_sync: force_sync(settings),
        sync_warning_ms: settings.u32("fsync.warningthresholdms"),
        create_directories: settings.bool("datadir.autocreate"),
        create_database: settings.bool("db.autocreate"),
        strategy: log_strategy(settings),
        overlap: log_overlap(settings),
        segment_size_kib: segment::size_kib(settings),
        backup_log_max_mib: settings.u32("ringkeeper.backup.retainLogMb"),
        scrub: Scrub {
            rate_kib_per_s: settings.u32("ringkeeper.scrub.rateKb"),
            pause_ms: settings.u32("ringkeeper.scrub.pauseMs"),
        },
        retention: Retention {
            snapshots: settings.u32("autopurge.snapRetainCount"),
            purge: purge(settings),
        },
    }
}

/// Returns whether writes wait for the disk, and warns if they do not.
fn force_sync(settings: &mut Settings) -> bool {
    let is_on = &*settings.text("forceSync") == "yes";
    if !is_on {
        settings.warning(
            "forceSync",
            "writes are acknowledged before they reach the disk, so a power cut can lose the newest ones; \
             remove this setting unless the data is disposable",
        );
    }
    is_on
}

/// Returns when old files are purged. ZooKeeper's users often switch that off because a job does it, so this warns.
fn purge(settings: &mut Settings) -> Purge {
    match settings.int_if_set::<i64>("autopurge.purgeInterval") {
        None => Purge::EverySnapshot,
        Some(0) => {
            settings.warning(
                "autopurge.purgeInterval",
                "purging is off, so the disk will fill up: zkCleanup.sh and PurgeTxnLog exit with 0, but remove none \
                 of Ringkeeper's files; remove this setting, and disable any such job",
            );
            Purge::Never
        }
        Some(ms) => Purge::Interval(Duration::from_millis(ms.unsigned_abs())),
    }
}

//! The settings that a frontend needs, derived from the configuration.

use std::path::{Path, PathBuf};

use config::{Audit, Auth, Config, Whitelist};
use ids::Millis;
use proto::keeper::Extensions;
use security::auth::schemes;
use tree::prep::PrepSettings;
use tree::scheme::Schemes;

/// [`FrontendSettings::log_behind_bytes`] is the size of a log segment divided by this. The log buffers at most half a
/// segment of unsynced data, so a frontend stops reading writes well before that buffer is full.
const LOG_BEHIND_SEGMENT_DIVISOR: usize = 8;

/// The settings and constants of a frontend.
pub(crate) struct FrontendSettings {
    /// The maximum length of a client's frame (`jute.maxbuffer`).
    pub frame_len_max_bytes: usize,
    /// The minimum session timeout. A client that requests a shorter timeout gets this one.
    pub session_timeout_min_ms: i32,
    /// The maximum session timeout. A client that requests a longer timeout gets this one.
    pub session_timeout_max_ms: i32,
    /// The length of a tick (`tickTime`). A session's expiry time is rounded up to a whole tick.
    pub tick_time_ms: i64,
    /// The limit on unanswered requests (`globalOutstandingLimit`), which is divided equally among the frontends. A
    /// frontend that has exceeded its share pauses the connections that already have an unanswered request.
    pub global_outstanding_limit: usize,
    /// The limit on the memory of a frontend's unanswered requests. Above it, the frontend reads no further write until
    /// some of those requests are answered, so that clients cannot queue writes faster than the log stores them.
    pub log_behind_bytes: usize,
    /// The memory limit for the connections of all frontends together (`ringkeeper.connectionMemoryMb`). This is the
    /// initial value: the frontend later follows the limit that `executor/limits.rs` publishes.
    pub connection_memory_bytes: usize,
    /// The memory in which each frontend keeps the results of recent transactions (`ringkeeper.resultBufferMb`). When a
    /// proxy moves a session here, the frontend replays the missed replies and notifications from them.
    pub result_buffer_bytes: usize,
    /// The latency from which a request is logged as slow (`ringkeeper.slowRequestMs`). 0 disables that log.
    pub slow_request_ms: u64,
    /// The audit log settings, or `None` if it is disabled.
    pub audit: Option<Audit>,
    /// The allowed four-letter commands.
    pub whitelist: Whitelist,
    /// The authentication settings.
    pub auth: Auth,
    /// The seed for hashing watched paths.
    pub hash_seed: u64,
    /// The ACL schemes.
    pub schemes: Schemes,
    /// The monotonic time at which the frontend started. `uptime` counts from here until the server's mode changes.
    pub started: Millis,
    /// A one-line description of which executor runs which roles, which the `conf` command prints.
    pub layout: String,
    /// The whole configuration, which `conf` prints, and from which a frontend reads the settings that are not copied
    /// into the fields above.
    pub config: Config,
    /// The snapshot directory.
    pub snapshot_dir: PathBuf,
    /// The log directory.
    pub log_dir: PathBuf,
}

impl FrontendSettings {
    /// Derives the settings from the configuration, the server's directories and its start time.
    pub(crate) fn new(
        config: Config,
        layout: String,
        snapshot_dir: &Path,
        log_dir: &Path,
        started: Millis,
    ) -> FrontendSettings {
        let ensemble = &config.ensemble;
        let local = &config.local;
        let timeout = |ms: u32| i32::try_from(ms).unwrap_or(i32::MAX);
        FrontendSettings {
            frame_len_max_bytes: ensemble.jute_max_buffer_bytes as usize,
            session_timeout_min_ms: timeout(ensemble.session_timeout_min_ms),
            session_timeout_max_ms: timeout(ensemble.session_timeout_max_ms),
            tick_time_ms: i64::from(ensemble.tick_time_ms),
            global_outstanding_limit: local.global_outstanding_limit as usize,
            log_behind_bytes: local.storage.segment_size_kib as usize * 1024 / LOG_BEHIND_SEGMENT_DIVISOR,
            connection_memory_bytes: (local.connection_memory_mib as usize) << 20,
            result_buffer_bytes: (local.result_buffer_mib as usize) << 20,
            slow_request_ms: local.slow_request_ms.into(),
            audit: local.audit.clone(),
            whitelist: local.whitelist.clone(),
            auth: local.auth.clone(),
            hash_seed: random::bits(),
            schemes: schemes(&config),
            started,
            layout: layout.replace('\n', "; "),
            snapshot_dir: snapshot_dir.to_owned(),
            log_dir: log_dir.to_owned(),
            config,
        }
    }

    /// Returns the settings for a reloaded configuration.
    #[must_use]
    pub(crate) fn reloaded(&self, config: Config) -> FrontendSettings {
        let new = FrontendSettings::new(
            config,
            self.layout.clone(),
            &self.snapshot_dir,
            &self.log_dir,
            self.started,
        );
        // Keep the seed, because existing watches are indexed with it.
        FrontendSettings {
            hash_seed: self.hash_seed,
            ..new
        }
    }

    /// Returns the settings for preparing transactions.
    pub(crate) fn prep(&self) -> PrepSettings {
        let ensemble = &self.config.ensemble;
        let membership = self.config.membership.as_ref();
        PrepSettings {
            schemes: self.schemes.clone(),
            enforce_quota: ensemble.enforce_quota,
            close_session_txn: ensemble.close_session_txn,
            reconfig_enabled: ensemble.reconfig_enabled,
            // An ensemble may include ZooKeeper 3.8.0 or 3.8.1, which cannot apply a create2 inside a multi.
            create2_in_multi_as_create: membership.is_some(),
            // These three values are placeholders, because they depend on the state of the running server.
            protects_java_members: false,
            data_limit_bytes: None,
            ephemerals_max: u64::MAX,
            request_len_max: self.frame_len_max_bytes,
            // A transaction must fit into a packet between members. The executor lowers this limit to the log's maximum
            // record length, which is known only once the log is open.
            txn_len_max: membership.map_or(usize::MAX, |members| members.packet_data_max_bytes),
        }
    }

    /// Returns `ringkeeper.keeperExtensions`.
    pub(crate) fn extensions(&self) -> Extensions {
        self.config.local.keeper_extensions
    }

    /// Returns whether a request of this length counts towards `largeRequestMaxBytes`.
    pub(crate) fn is_large(&self, len: usize) -> bool {
        let threshold = self.config.local.large_requests.threshold_bytes;
        threshold.is_some_and(|threshold| len > threshold as usize)
    }
}

//! The settings that a frontend needs, derived from the configuration.

use std::path::{Path, PathBuf};

use config::{AddedSettings, Audit, Auth, Config, Whitelist};
use ids::Millis;
use proto::keeper::Extensions;
use security::auth::schemes;
use tree::prep::PrepSettings;
use tree::scheme::Schemes;

/// Writes pause when this part of a log segment is on its way to the disk.
const LOG_BEHIND_SEGMENT_DIVISOR: usize = 8;

/// The settings and constants of a frontend.
pub struct FrontendSettings {
    /// Longest frame a client may send, bytes.
    pub frame_len_max_bytes: usize,
    /// The minimum session timeout, ms. Lower requests are raised to it.
    pub session_timeout_min_ms: i32,
    /// The maximum session timeout, ms. Higher requests are lowered to it.
    pub session_timeout_max_ms: i32,
    /// The granularity of session expiry, ms.
    pub tick_time_ms: i64,
    /// Above this many outstanding requests, connections that already have one outstanding are not read.
    pub global_outstanding_limit: usize,
    /// Writes pause when the requests on their way to the disk exceed this many bytes. The log accepts up to half a
    /// segment.
    pub log_behind_bytes: usize,
    /// The memory limit for all connections together.
    pub connection_memory_bytes: usize,
    /// The size of each frontend's ring of results.
    pub result_buffer_bytes: usize,
    /// Requests that take at least this long are logged, ms; 0 disables the log.
    pub slow_request_ms: u64,
    /// The audit log settings, or `None` if it is disabled.
    pub audit: Option<Audit>,
    /// The settings that `config` has no field for, as they were at the start.
    pub(crate) added: AddedSettings,
    /// The allowed four-letter commands.
    pub whitelist: Whitelist,
    /// The authentication settings.
    pub auth: Auth,
    /// The seed for hashing watched paths.
    pub hash_seed: u64,
    /// The ACL schemes.
    pub schemes: Schemes,
    /// Monotonic clock at the start, for `uptime`.
    pub started: Millis,
    /// Which executor holds which roles, for `conf`.
    pub layout: String,
    /// The whole configuration, for `conf` and for the settings that have no field here.
    pub config: Config,
    /// The snapshot directory.
    pub snapshot_dir: PathBuf,
    /// The log directory.
    pub log_dir: PathBuf,
}

impl FrontendSettings {
    /// Derives the settings from the configuration, the server's directories and its start time.
    pub fn new(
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
            added: AddedSettings::new(&[]),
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
    pub fn reloaded(&self, config: Config) -> FrontendSettings {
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
            added: self.added,
            ..new
        }
    }

    /// Returns the settings for preparing transactions.
    pub fn prep(&self) -> PrepSettings {
        let ensemble = &self.config.ensemble;
        let membership = self.config.membership.as_ref();
        PrepSettings {
            schemes: self.schemes.clone(),
            enforce_quota: ensemble.enforce_quota,
            close_session_txn: ensemble.close_session_txn,
            reconfig_enabled: ensemble.reconfig_enabled,
            // Members of an ensemble may be as old as 3.8.0.
            create2_in_multi_as_create: membership.is_some(),
            // Determined later, when it is needed.
            protects_java_members: false,
            data_limit_bytes: None,
            ephemerals_max: u64::MAX,
            request_len_max: self.frame_len_max_bytes,
            // The log has a limit too, which is known once it is open.
            txn_len_max: membership.map_or(usize::MAX, |members| members.packet_data_max_bytes),
        }
    }

    /// Returns `ringkeeper.keeperExtensions`.
    pub(crate) fn extensions(&self) -> Extensions {
        config::keeper_extensions(&self.added)
    }

    /// Returns whether a request of this length counts towards `largeRequestMaxBytes`.
    pub(crate) fn is_large(&self, len: usize) -> bool {
        let threshold = self.config.local.large_requests.threshold_bytes;
        threshold.is_some_and(|threshold| len > threshold as usize)
    }
}

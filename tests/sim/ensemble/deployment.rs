//! How the servers of a run are deployed: their `zoo.cfg`, their layout and their limits, as the seed chooses them.
//!
//! Timeouts are short and limits are small, so that a run of a few seconds has many terms, segments and snapshots.

use std::ops::RangeInclusive;
use std::path::Path;

use config::{Config, Define};
use data_dir::host::FixedLimits;
use data_dir::recovery::read_ahead::LoadThreads;
use server::replica::member::ROLL_OVER_AT;
use support::random::Random;
use tuning::{Plan, PlanOptions};
use zab::config::EnsembleConfig;
use zab::settings::ZabLimits;

use super::CLIENT_PORT;
use crate::check::rules::{ServiceSettings, Timing};
use crate::faults::ranges::RandomRanges;
use crate::model::acl::User;
use crate::model::limits::Limits;
use crate::model::request::Dialect;
use crate::network::NodeId;
use crate::schedule::MILLI;
use crate::stream::WINDOW;

/// The layout in which two connections to one server seldom have the same thread.
pub(super) const THREE_FRONTENDS: &str = "replica=0/link=1/log=2/serve=3-5";
/// The values of `ringkeeper.layout`. A large host has the second by default.
pub const LAYOUTS: [&str; 6] = [
    "single",
    "replica=0/link=1/log=2/serve=3",
    THREE_FRONTENDS,
    "replica+link+log=0/serve=1",
    "replica+serve=0/log=1/link=2",
    "replica+link+serve=0/log+serve=1",
];
/// The relative frequency of each of the [`LAYOUTS`].
const LAYOUT_WEIGHTS: [u32; 6] = [7, 3, 4, 1, 1, 2];

/// The settings that are the same in every run with random faults.
const SETTINGS: [&str; 13] = [
    "tickTime=200",
    "initLimit=10",
    "syncLimit=5",
    "maxClientCnxns=0",
    "cnxTimeout=500",
    "fastleader.minNotificationInterval=100",
    "fastleader.maxNotificationInterval=1000",
    "nio.sessionlessCnxnTimeout=1000",
    "ringkeeper.heartbeatMs=50",
    "ringkeeper.suspectAfterMs=300",
    "extendedTypesEnabled=true",
    "-Dznode.container.checkIntervalMs=300",
    "-Dznode.container.maxNeverUsedIntervalMs=200",
];

/// The size of a log segment.
const SEGMENT_KIB: RangeInclusive<u64> = 64..=256;
/// The values of [`FixedLimits::election_settle_ms`].
const ELECTION_SETTLE_MS: RangeInclusive<usize> = 50..=149;
/// The number of zxids in a term whose counter starts near its limit. With fewer, no round of a recipe would complete.
const ZXIDS_BEFORE_ROLL_OVER: RangeInclusive<usize> = 20..=319;
/// The percentage of runs in which a leader synchronizes only one learner at a time.
const SINGLE_SYNC_PERCENT: usize = 25;
/// The percentage of runs whose zxid counter starts near its limit.
const EARLY_ROLL_OVER_PERCENT: usize = 25;

/// The deployment of all servers of a run.
#[derive(Clone, Debug)]
pub struct Deployment {
    /// Whether the only server runs without a member list.
    pub is_standalone: bool,
    /// One of [`LAYOUTS`].
    pub layout: &'static str,
    /// The lines of `zoo.cfg`, and properties in the form `-Dkey=value`. A later line overrides an earlier one.
    pub settings: Vec<String>,
    /// The `ringkeeper.leaderPriority` of each server. Those without an entry have the default.
    pub priorities: Vec<u8>,
    /// The servers that have the ids of the first members, in that order.
    pub strangers: Vec<NodeId>,
    /// `jute.maxbuffer`.
    pub request_len_max: usize,
    /// The size of a log segment in KiB. It is below what `zoo.cfg` allows.
    pub segment_kib: u32,
    /// The data limit. It replaces `ringkeeper.dataMemoryMb=auto`, which depends on the real host. 0 means no limit.
    pub data_limit_bytes: u64,
    /// The size of each server's volume, if it is limited.
    pub volume_bytes: Option<u64>,
    /// The factor by which the servers' disks are slower than a local one.
    pub disk_slowness: u64,
    /// The limits that no setting changes.
    pub limits: FixedLimits,
    /// The size of a socket's send buffer. It is at least [`WINDOW`].
    pub send_buffer_len: usize,
}

/// What a server starts with once its configuration is loaded.
pub(super) struct LoadedServer {
    pub config: Config,
    pub plan: Plan,
}

impl Deployment {
    /// Draws a deployment.
    pub fn draw(random: &mut Random) -> Deployment {
        let segment_kib = random.doubling_in(SEGMENT_KIB) as u32;
        let settings = draw_settings(random);
        let limits = FixedLimits {
            // Keep little history in memory, so that large values evict the rest.
            history_bytes: segment_kib as usize * 1024 / 16,
            // Even short logs are read in several parts.
            log_part_bytes: segment_kib as usize * 1024 / 64,
            short_log_bytes: 4 << 20,
            election_settle_ms: random.number_in(ELECTION_SETTLE_MS) as i64,
            priority_wait_ms: ZabLimits::default().priority_wait_ms,
            result_buffer_bytes_max: 0,
            load_threads: LoadThreads::One,
            overlap_depth: None,
            // With the most halvings, a slice has only two units of work, or one child of a listing.
            slice_halvings: random.pick(&[0, 0, 5, 7, 9]),
        };

        let layout = LAYOUTS[random.weighted(&LAYOUT_WEIGHTS)];
        let send_buffer_len = WINDOW * random.pick(&[1, 4, 16]);
        Deployment {
            is_standalone: false,
            layout,
            settings,
            priorities: Vec::new(),
            strangers: Vec::new(),
            request_len_max: 12 << 10,
            segment_kib,
            data_limit_bytes: 0,
            volume_bytes: None,
            disk_slowness: 1,
            limits,
            send_buffer_len,
        }
    }

    /// Adds a line to `zoo.cfg`.
    pub fn set(&mut self, line: &str) {
        self.settings.push(line.to_owned());
    }

    /// Returns the settings that clients can observe.
    pub fn service(&self) -> ServiceSettings {
        let limits = Limits {
            enforces_quota: self.value("enforceQuota") == Some("true"),
            data_bytes: Some(self.data_limit_bytes).filter(|bytes| *bytes > 0),
            ephemerals: self.number("ringkeeper.maxEphemeralsPerSession"),
            multi_reads: self.number("multiRead.maxOps"),
            multi_read_bytes: self.number("multiRead.maxResponseBytes"),
        };

        ServiceSettings {
            limits,
            skips_acl: self.value("skipACL") == Some("yes"),
            has_local_sessions: self.value("localSessionsEnabled") == Some("true"),
            has_read_only_mode: self.value("readonlymode.enabled") == Some("true"),
            offered: if self.value("ringkeeper.keeperExtensions") == Some("all") {
                Dialect::All
            } else {
                Dialect::Reads
            },
            request_len_max: self.request_len_max,
            connections_per_client: self.number("maxClientCnxns"),
            sessions: self.number("ringkeeper.maxSessions"),
            connections: self.number("maxCnxns"),
            watch_bytes: self.number("ringkeeper.watchMemoryMb").map(|mib| (mib as usize) << 20),
        }
    }

    /// Returns the settings that are durations. One that is not set is returned as 0. Only scenarios leave any unset.
    pub fn timing(&self) -> Timing {
        let optional_time = |key| self.number(key).map(|ms| ms * MILLI);
        let time = |key| optional_time(key).unwrap_or(0);
        Timing {
            tick: time("tickTime"),
            sync_limit: time("tickTime") * self.number("syncLimit").unwrap_or(0),
            heartbeat: time("ringkeeper.heartbeatMs"),
            suspect_after: time("ringkeeper.suspectAfterMs"),
            handshake_timeout: time("nio.sessionlessCnxnTimeout"),
            reap_interval: time("-Dznode.container.checkIntervalMs"),
            unused_container: optional_time("-Dznode.container.maxNeverUsedIntervalMs"),
            scrub_pause: optional_time("ringkeeper.scrub.pauseMs"),
        }
    }

    /// Returns whether `forceSync=no` is set.
    pub fn commits_unsynced(&self) -> bool {
        self.value("forceSync") == Some("no")
    }

    /// Returns `ringkeeper.bootstrapNeedsAll`.
    pub fn bootstrap_needs_all(&self) -> bool {
        self.value("ringkeeper.bootstrapNeedsAll") != Some("false")
    }

    /// Returns the node whose id and host name `node` takes for its own. Only a stranger takes another's.
    pub(super) fn claimed_node(&self, node: NodeId) -> NodeId {
        let member = self.strangers.iter().position(|stranger| *stranger == node);
        member.unwrap_or(node)
    }

    /// Returns `snapCount`.
    pub fn snap_count(&self) -> usize {
        self.number("snapCount").map_or(usize::MAX, |count| count as usize)
    }

    /// Returns the value of the last line that sets `key`.
    fn value(&self, key: &str) -> Option<&str> {
        self.settings
            .iter()
            .rev()
            .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
    }

    /// Returns a setting if it is a positive number.
    fn number(&self, key: &str) -> Option<u64> {
        self.value(key)?.parse().ok().filter(|number| *number > 0)
    }

    /// Loads the configuration of `node` with the real parser, and plans its threads.
    ///
    /// # Panics
    /// If a real server could not start with it.
    pub(super) fn load(&self, node: NodeId, members: &EnsembleConfig, data_dir: &Path) -> LoadedServer {
        let text = self.config_text(node, members, data_dir);
        let my_id = (self.claimed_node(node) + 1).to_string();
        let loaded = config::load_texts("/conf/zoo.cfg".as_ref(), &text, &my_id, &self.defines());
        let loaded = loaded.unwrap_or_else(|error| panic!("n{node} cannot start with its configuration: {error}"));

        let mut config = loaded.config;
        config.local.limits.data_bytes.get_or_insert(self.data_limit_bytes);
        // A real server takes the version from the name of its dynamic configuration file.
        if let Some(membership) = &mut config.membership {
            membership.version = members.version();
        }
        config.local.storage.segment_size_kib = self.segment_kib;

        let plan = self.plan_threads(&config);
        LoadedServer { config, plan }
    }

    /// Returns the `zoo.cfg` of `node`.
    fn config_text(&self, node: NodeId, members: &EnsembleConfig, data_dir: &Path) -> String {
        let mut lines = vec![
            format!("dataDir={}", data_dir.display()),
            format!("clientPort={CLIENT_PORT}"),
            "jute.maxbuffer.extrasize=1048576".to_owned(),
            "ringkeeper.connectionMemoryMb=64".to_owned(),
            format!("standaloneEnabled={}", self.is_standalone),
        ];
        if let Some(priority) = self.priorities.get(node) {
            lines.push(format!("ringkeeper.leaderPriority={priority}"));
        }

        if !self.is_standalone {
            let list = members.to_text();
            let member_lines = list.lines().filter(|line| !line.starts_with("version="));
            lines.extend(member_lines.map(str::to_owned));
        }
        lines.extend(self.settings.iter().filter(|line| !line.starts_with("-D")).cloned());
        lines.join("\n") + "\n"
    }

    /// Returns the properties on the servers' command line.
    fn defines(&self) -> Vec<Define> {
        let properties = self.settings.iter().filter_map(|line| line.strip_prefix("-D"));
        let mut defines: Vec<Define> = properties.map(Define::parse).collect();
        defines.push(Define::parse(&format!("jute.maxbuffer={}", self.request_len_max)));
        defines
    }

    fn plan_threads(&self, config: &Config) -> Plan {
        let mut layout = self.layout.to_owned();
        if self.is_standalone {
            // A standalone server has no link role.
            for link in ["/link=1", "/link=2", "+link"] {
                layout = layout.replace(link, "");
            }
        }

        let options = PlanOptions {
            has_peers: config.membership.is_some(),
            layout: layout.parse().expect("the layout is valid"),
            ..PlanOptions::default()
        };
        tuning::plan(&tuning::Machine::uniform(8), &options).expect("the machine has enough CPUs")
    }
}

/// Returns [`SETTINGS`], followed by the settings that differ between runs.
fn draw_settings(random: &mut Random) -> Vec<String> {
    // Some runs let a leader sync only one learner at a time, so that observers must retry.
    let (snap_syncs, diff_syncs) = if random.chance(SINGLE_SYNC_PERCENT) {
        (1, 1)
    } else {
        (10, 100)
    };
    // A zxid counter that starts near its limit causes frequent handovers.
    let first_counter = if random.chance(EARLY_ROLL_OVER_PERCENT) {
        ROLL_OVER_AT - random.number_in(ZXIDS_BEFORE_ROLL_OVER) as u32
    } else {
        0
    };

    let mut settings = SETTINGS.map(str::to_owned).to_vec();
    settings.extend([
        format!("leader.maxTimeToWaitForEpoch={}", random.pick(&[300, 2000])),
        format!("connectToLearnerMasterLimit={}", random.pick(&[3, 10])),
        format!("leader.maxConcurrentSnapSyncs={snap_syncs}"),
        format!("leader.maxConcurrentDiffSyncs={diff_syncs}"),
        format!("observer.reconnectDelayMs={}", random.pick(&[0, 0, 100])),
        format!("globalOutstandingLimit={}", random.pick(&[1000, 1000, 20, 3])),
        format!("snapCount={}", random.pick(&[20, 60, 200, 1000])),
        format!("testingonly.initialZxid={first_counter}"),
        format!("ringkeeper.scrub.pauseMs={}", random.pick(&[0, 0, 300, 2000])),
        format!("superDigest={}", User::Super.digest()),
    ]);
    settings
}

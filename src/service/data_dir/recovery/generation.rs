//! Loads one generation: reads the newest readable snapshot, then replays and opens the log after it. A log that does
//! not continue the snapshot is refused before it is changed (`continuity`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use config::{Config, EnsembleSettings};
use output::cause::with_cause;
use probe::Probe;
use process::error::RunError;
use storage::{
    Disk, DiskMap, Log, LogOptions, LogReader, LogScan, OpenError, SnapshotError, Snapshots, Strategy, inspect,
    snapshot,
};
use tree::owner::OwnerRules;
use tree::tree::{Tree, TreeOptions};
use zab::config::EnsembleConfig;

use super::continuity::{self, MixedFiles};
use super::data_paths::{DataPaths, EMPTY_GENERATION};
use super::load_error::LoadError;
use super::read_ahead::LoadThreads;
use super::{load, replay};
use crate::host::{READ_MAX_BYTES, SHORT_LOG_BYTES};
use crate::snapshot::Lineage;

/// Spreads generation numbers over all bits of a salt. It is 2^64 divided by the golden ratio.
const SALT_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

const MIB: u64 = 1 << 20;

/// How long recovery took, and how many transactions it replayed.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecoveryStats {
    /// Total time.
    pub took: Duration,
    /// Time spent reading the snapshot.
    pub snapshot_took: Duration,
    /// Time spent replaying the log.
    pub log_took: Duration,
    /// The number of transactions replayed.
    pub records: u64,
}

/// Options for loading a state and writing its log.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// The options for every generation's log, except for the directory. The salt is that of generation 0.
    pub log: LogOptions,
    /// The options for every tree.
    pub tree: TreeOptions,
    /// The seed for the trees' hashes.
    pub seed: u64,
    /// How many threads load a state.
    pub threads: LoadThreads,
    /// The most log bytes that one read returns for a member that is catching up.
    pub part_max_bytes: usize,
    /// A log suffix of up to this many bytes is always sent as a log, whatever the size of the snapshot.
    pub short_log_bytes: u64,
}

impl StoreOptions {
    /// Returns the options for a server with this configuration, whose log is written with `strategy`.
    pub fn new(config: &Config, strategy: Strategy) -> StoreOptions {
        let log = LogOptions {
            strategy,
            ..log_options(config)
        };
        StoreOptions {
            log,
            tree: tree_options(&config.ensemble),
            seed: random::bits(),
            threads: LoadThreads::Two,
            part_max_bytes: READ_MAX_BYTES,
            short_log_bytes: SHORT_LOG_BYTES,
        }
    }

    /// Returns the options for one generation's log. Each generation has a separate log, and so its own salt.
    pub(crate) fn log_at(&self, paths: &DataPaths) -> LogOptions {
        let salt = self.log.salt ^ paths.generation.wrapping_mul(SALT_MULTIPLIER);
        let options = LogOptions {
            dir: paths.log(),
            salt,
            ..self.log.clone()
        };
        // A damaged member never appends to its empty log, and needs the space for the leader's state.
        if paths.generation == EMPTY_GENERATION {
            let shortest_len = 0;
            return options.with_segment_len(shortest_len);
        }
        options
    }
}

/// A generation that has been loaded.
pub struct Generation<D: Disk> {
    /// Its state.
    pub tree: Tree,
    /// Its log, which is open for appends.
    pub log: Log<D>,
    /// What loading it has cost.
    pub stats: RecoveryStats,
    /// The last member list that the log shows to be committed.
    pub committed_members: Option<Arc<EnsembleConfig>>,
    /// Its snapshots.
    pub snapshots: FoundSnapshots,
}

/// The snapshots that a generation had when it was loaded.
#[derive(Debug, Default)]
pub struct FoundSnapshots {
    /// The seqs of all of them.
    pub seqs: Vec<u64>,
    /// The seq and the metadata of the one that was read.
    pub loaded: Option<(u64, Vec<u8>)>,
}

/// Loads one generation and opens its log.
///
/// # Errors
/// If no tree can be built from it.
pub async fn read<D: Disk>(disk: &D, paths: &DataPaths, options: &StoreOptions) -> Result<Generation<D>, LoadError>
where
    D::Map: Send,
{
    let started_at = runtime::now();
    let (mut tree, snapshots) = load_snapshot(disk, paths, options).await?;
    let snapshot_took = runtime::since(started_at);

    let log_started_at = runtime::now();
    let OpenedLog {
        log,
        recovered,
        committed_members,
    } = open_log(disk, paths, options, &snapshots, &mut tree).await?;
    if let Some(cut) = &recovered.cut {
        tracing::warn!(
            path = %cut.path.display(),
            offset = cut.offset,
            bytes = cut.len,
            "discarded a partial write at the end of the log; it was never acknowledged"
        );
    }

    let stats = RecoveryStats {
        took: runtime::since(started_at),
        snapshot_took,
        log_took: runtime::since(log_started_at),
        records: recovered.records,
    };
    Ok(Generation {
        tree,
        log,
        stats,
        committed_members,
        snapshots,
    })
}

/// Checks that the log continues the newest readable snapshot, as [`read`] does. Does not change the log, and does not
/// report its damage.
///
/// # Errors
/// If the files are mixed, or no snapshot can be read.
pub(super) async fn refuse_mixed_files<D: Disk>(
    disk: &D,
    paths: &DataPaths,
    options: &StoreOptions,
) -> Result<(), RunError>
where
    D::Map: Send,
{
    // Loading would create the directory.
    if !disk.exists(&paths.snapshots()) {
        return Ok(());
    }
    let loaded = load_snapshot(disk, paths, options).await;
    let (mut tree, snapshots) = loaded.map_err(|error| RunError::Recovery(error.into()))?;
    let Ok(reader) = inspect::reader(disk, &paths.log(), tree.last_zxid().to_u64()).await else {
        return Ok(());
    };
    match replay_onto_snapshot(reader, paths, options, &snapshots, &mut tree) {
        Ok(_intact_or_damaged) => Ok(()),
        Err(mixed) => Err(RunError::Recovery(mixed.into())),
    }
}

/// Returns the tree of the newest readable snapshot, or an empty one if there is no snapshot.
async fn load_snapshot<D: Disk>(
    disk: &D,
    paths: &DataPaths,
    options: &StoreOptions,
) -> Result<(Tree, FoundSnapshots), SnapshotError>
where
    D::Map: Send,
{
    let snapshots = Snapshots::open(disk.clone(), &paths.snapshots()).await?;
    let loaded = snapshots.load(|reader| {
        let mut progress = Progress::new("reading the snapshot");
        let report = |done, total| progress.update(done, total);
        let tree = load::load(reader, options.seed, options.tree, options.threads, report)?;
        Ok((tree, reader.metadata().to_vec()))
    })?;
    let Some(loaded) = loaded else {
        return Ok((Tree::new(options.seed, options.tree), FoundSnapshots::default()));
    };

    for error in &loaded.unreadable {
        Probe::RecoveryUsesOlderSnapshot.reach();
        tracing::error!(
            "{}; falling back to the previous snapshot and replaying the log from there",
            with_cause(error)
        );
    }
    let (tree, metadata) = loaded.state;
    let found = FoundSnapshots {
        seqs: snapshots.seqs().to_vec(),
        loaded: Some((loaded.seq, metadata)),
    };
    Ok((tree, found))
}

/// A log that has been replayed and is open for appends.
struct OpenedLog<D: Disk> {
    log: Log<D>,
    recovered: storage::Recovered,
    /// The last member list that the log shows to be committed.
    committed_members: Option<Arc<EnsembleConfig>>,
}

/// Opens the log, and applies its transactions after the last one of `tree`.
async fn open_log<D: Disk>(
    disk: &D,
    paths: &DataPaths,
    options: &StoreOptions,
    snapshots: &FoundSnapshots,
    tree: &mut Tree,
) -> Result<OpenedLog<D>, LoadError>
where
    D::Map: Send,
{
    let from = tree.last_zxid().to_u64();
    let mut replayed = replay::Replayed::default();
    let mut mixed = None;
    let read = |reader: LogReader<D::Map>| {
        match replay_onto_snapshot(reader, paths, options, snapshots, tree) {
            Ok(result) => {
                let (scan, found) = result?;
                replayed = found;
                Ok(scan)
            }
            Err(error) => {
                mixed = Some(error);
                // Any error keeps the log from being changed. The caller gets another one.
                Err(OpenError::Options { reason: "mixed files" })
            }
        }
    };
    let opened = Log::open_by(disk.clone(), options.log_at(paths), from, read).await;
    if let Some(mixed) = mixed {
        return Err(mixed.into());
    }

    let replay::Replayed {
        mismatches,
        committed_members,
        ..
    } = replayed;
    if mismatches > 0 {
        tracing::error!(
            mismatches,
            "digest mismatch: the digests of some logged transactions differ from the tree's digest after replaying \
             them"
        );
    }
    let (log, recovered) = opened?;
    Ok(OpenedLog {
        log,
        recovered,
        committed_members,
    })
}

/// Applies the log's transactions to `tree`, which was loaded from `snapshots`. The inner error is the log's own.
fn replay_onto_snapshot<M: DiskMap + Send>(
    reader: LogReader<M>,
    paths: &DataPaths,
    options: &StoreOptions,
    snapshots: &FoundSnapshots,
    tree: &mut Tree,
) -> Result<Result<(LogScan, replay::Replayed), OpenError>, MixedFiles> {
    let first_header = reader.first_header();
    let mut progress = Progress::new("reading the log");
    let report = |done, total| progress.update(done, total);
    let result = replay::replay(reader, tree, options.threads, report);
    let (Some((seq, metadata)), Some(first)) = (&snapshots.loaded, first_header) else {
        return Ok(result);
    };

    let lineage = Lineage::parse(metadata);
    let continues = match &result {
        Ok((_, found)) => continuity::continues(*seq, lineage, &first, found.junction),
        Err(_) => continuity::may_continue(*seq, lineage, &first),
    };
    if !continues {
        return Err(MixedFiles {
            snapshot: paths.snapshots().join(snapshot::name(*seq)),
            log_dir: paths.log(),
        });
    }
    Ok(result)
}

fn log_options(config: &Config) -> LogOptions {
    let settings = &config.local.storage;
    let salt = random::bits();
    // The directory stays empty until `StoreOptions::log_at` chooses a generation.
    let mut options = LogOptions::new("", salt);
    // A record holds a client's request plus the data that the server adds to it. Neither part exceeds
    // `jute.maxbuffer`, so a record needs at most twice that limit. Only a member with a higher limit causes longer ones.
    options.record_len_max = config.ensemble.jute_max_buffer_bytes as usize * 2;
    options.force_sync = settings.force_sync;
    options.with_segment_len(u64::from(settings.segment_size_kib) * 1024)
}

/// Logs the progress, speed and remaining time of a long read.
struct Progress {
    activity: &'static str,
    started_at: Instant,
    last_logged: Instant,
}

impl Progress {
    const INTERVAL: Duration = Duration::from_secs(2);

    fn new(activity: &'static str) -> Progress {
        let now = runtime::now();
        Progress {
            activity,
            started_at: now,
            last_logged: now,
        }
    }

    /// Logs that `done` of `total` bytes have been read, at most once per interval.
    fn update(&mut self, done: u64, total: u64) {
        if runtime::since(self.last_logged) < Progress::INTERVAL || done == 0 {
            return;
        }
        self.last_logged = runtime::now();

        let seconds = runtime::since(self.started_at).as_secs_f64();
        let rate = done as f64 / seconds;
        let left_s = (total.saturating_sub(done) as f64 / rate).ceil() as u64;
        let percent = done.saturating_mul(100) / total.max(1);
        let mib_per_s = (rate / MIB as f64).round() as u64;

        tracing::info!(
            percent,
            mib_per_s,
            left_s,
            "{}: {} of {} MiB",
            self.activity,
            done / MIB,
            total / MIB
        );
    }
}

/// Returns the tree options that follow from the ensemble's settings.
pub(crate) fn tree_options(ensemble: &EnsembleSettings) -> TreeOptions {
    let owners = OwnerRules {
        extended_types: ensemble.extended_types,
        emulate_353: ensemble.emulate_353_ttl,
    };
    TreeOptions {
        owners,
        digest: ensemble.digest_enabled,
    }
}

//! Settings for the transaction log, snapshots and their retention.

use std::time::Duration;

/// Settings for the transaction log and snapshots.
#[derive(Clone, Debug, PartialEq)]
pub struct Storage {
    /// `snapCount`: the number of transactions between snapshots. Each server picks a random count between half of this
    /// and all of it, so that members do not snapshot at the same time. Default 100,000; at least 2.
    pub snap_count: u32,
    /// `snapSizeLimitInKb`: the amount of log between snapshots, in KiB, randomized like `snapCount`. Default 4,194,304
    /// (4 GiB). `None` (0 or less) means no limit.
    pub snap_size_limit_kib: Option<u64>,
    /// `forceSync`: a write is acknowledged only after it is synced to disk. Default true; with `no`, a power cut
    /// can lose it.
    pub force_sync: bool,
    /// `fsync.warningthresholdms`: a sync that takes longer than this is logged, in ms. Default 1000.
    pub sync_warning_ms: u32,
    /// `datadir.autocreate`: missing data directories are created. Default true.
    pub create_directories: bool,
    /// `db.autocreate`: a member without data may bootstrap an ensemble, unless another member has data. Default true.
    /// If false, it needs an empty file named `initialize` in its dataLogDir, which defaults to dataDir.
    pub create_database: bool,
    /// `ringkeeper.log.strategy`: how appends reach the disk.
    pub strategy: LogStrategy,
    /// `ringkeeper.log.overlap`: whether several writes of the log may be in flight.
    pub overlap: LogOverlap,
    /// `ringkeeper.log.segmentSizeKb`: the size of a preallocated log segment, in KiB, from 1024 to 4,194,304. The
    /// default is 65,536 (64 MiB, like ZooKeeper's preAllocSize), or 1/32 of a volume smaller than 2 GiB. A request
    /// that does not fit gets its own segment.
    pub segment_size_kib: u32,
    /// `ringkeeper.backup.retainLogMb`: how much log is kept for backups after no snapshot needs it, in MiB. Default
    /// 1024.
    pub backup_log_max_mib: u32,
    /// How many snapshots are kept, and when old files are purged.
    pub retention: Retention,
    /// How fast and how often the files are verified on the disk.
    pub scrub: Scrub,
}

/// Settings for the scrubber. The scrubber is disabled if the rate or the pause is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scrub {
    /// `ringkeeper.scrub.rateKb`: the read rate, in KiB per second. Default 1024, which is 16 reads per second. On an
    /// SSD, far fewer than one sync in a hundred then waits for a read.
    pub rate_kib_per_s: u32,
    /// `ringkeeper.scrub.pauseMs`: the pause before each pass, in ms. The default is one hour.
    pub pause_ms: u32,
}

/// How an append becomes durable. The fastest strategy depends on the device; `benches/log_append` compares them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogStrategy {
    /// `auto`: `blocking` if the log has its own executor, otherwise `buffered`.
    Auto,
    /// `buffered`: write into preallocated space, then fdatasync.
    Buffered,
    /// `blocking`: like `buffered`, but with blocking system calls, which stall everything else on the executor.
    Blocking,
    /// `direct`: O_DIRECT, then fdatasync.
    Direct,
    /// `direct-dsync`: O_DIRECT and O_DSYNC, with no separate sync.
    DirectDsync,
    /// `mapped`: store into a memory map, then fdatasync.
    Mapped,
}

/// Whether the writes of the log may overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogOverlap {
    /// `auto`: writes overlap where that helps, unless the log is never purged. This is the default.
    Auto,
    /// `on`: writes overlap where that helps.
    On,
    /// `off`: one write is in flight at a time, and new segments have format 1.
    Off,
}

/// The retention policy. Unlike in ZooKeeper, purging is on by default, because a forgotten cron job would fill the
/// disk.
#[derive(Clone, Debug, PartialEq)]
pub struct Retention {
    /// `autopurge.snapRetainCount`: how many of the newest snapshots are kept, along with the log since the oldest of
    /// them. The default and minimum is 3, because one may be unreadable and one may be incomplete.
    pub snapshots: u32,
    /// `autopurge.purgeInterval`: when older files are deleted.
    pub purge: Purge,
}

/// When purging happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purge {
    /// Never (the value 0).
    Never,
    /// After every snapshot. This is the default, because a busy server can fill a disk within an hour.
    EverySnapshot,
    /// At startup, and after a snapshot if at least this much time has passed since the last purge.
    Interval(Duration),
}

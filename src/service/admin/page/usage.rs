//! This server's use of memory and disk, and the state of its scrubber, for the web page.
//!
//! Invariant: a stalled disk delays no request. One measurement runs at a time, on a separate thread, and the page gets
//! the latest result with its time.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use config::Config;
use data_dir::recovery::data_paths::DataPaths;
use runtime::blocking::ThreadPool;
use runtime::clock::Now;
use serde_json::{Value, json};
use status::host;

use crate::AdminState;

/// The minimum time between two measurements, in ms. Each visits every file of the server.
const INTERVAL_MS: u64 = 5_000;

/// Measures the memory of this process and the space in its directories.
pub(super) struct UsageMeter {
    pool: ThreadPool,
    latest: Arc<Mutex<Value>>,
}

impl Default for UsageMeter {
    fn default() -> UsageMeter {
        UsageMeter {
            pool: ThreadPool::serial_bounded("usage", 1),
            latest: Arc::default(),
        }
    }
}

impl UsageMeter {
    /// Returns the latest measurement, or null before the first.
    pub(crate) fn latest(&self) -> Value {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Starts a measurement, unless the latest is recent or still running.
    pub(crate) fn refresh(&self, config: &Config) {
        let now_ms = Now::read().wall.to_i64();
        let measured_at_ms = self.latest()["at_ms"].as_i64();
        if measured_at_ms.is_some_and(|at_ms| at_ms.abs_diff(now_ms) < INTERVAL_MS) {
            return;
        }

        let paths = DataPaths::new(config);
        let latest = Arc::clone(&self.latest);
        let measurement = move || {
            let usage = measure(&paths, now_ms);
            *latest.lock().unwrap_or_else(PoisonError::into_inner) = usage;
        };
        // If the pool is busy, the page keeps the previous result.
        drop(self.pool.spawn(measurement));
    }
}

/// Returns the state of this server's scrubber.
pub(super) fn scrubber(admin: &AdminState) -> &'static str {
    let settings = admin.config.local.storage.scrub;
    if settings.rate_kib_per_s == 0 || settings.pause_ms == 0 {
        "disabled"
    } else if admin.shared.scrubbing.is_running() {
        "running"
    } else {
        "waiting"
    }
}

fn measure(paths: &DataPaths, at_ms: i64) -> Value {
    let resident = host::process()
        .into_iter()
        .find(|(name, ..)| *name == "process_resident_memory_bytes");
    let mut directories = vec![directory("dataDir", &paths.base)];
    if paths.log_base != paths.base {
        directories.push(directory("dataLogDir", &paths.log_base));
    }
    json!({
        "at_ms": at_ms,
        "resident_bytes": resident.map(|(.., bytes)| bytes),
        "memory_bytes": tuning::cgroup::memory_bytes(),
        "directories": directories,
    })
}

fn directory(setting: &str, path: &Path) -> Value {
    let volume = rustix::fs::statvfs(path).ok();
    json!({
        "setting": setting,
        "files_bytes": host::directory_bytes(path),
        "free_bytes": volume.as_ref().map(|volume| volume.f_bavail.saturating_mul(volume.f_frsize)),
        "volume_bytes": volume.as_ref().map(|volume| volume.f_blocks.saturating_mul(volume.f_frsize)),
    })
}

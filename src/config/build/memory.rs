//! Determines the memory limit for client connections, from the setting or from the memory available to the process.

use tuning::cgroup::memory_bytes;

use crate::settings::Settings;

const KEY: &str = "ringkeeper.connectionMemoryMb";

/// By default, connections get the available memory divided by this. The rest is for the tree, the log's buffers and
/// the page cache.
const MEMORY_DIVISOR: u64 = 8;

/// The minimum for `auto`.
const AUTO_MIN_MIB: u64 = 64;

/// The number of `jute.maxbuffer`-sized requests that must fit, so that one can always be received while others wait.
const REQUESTS_MIN: u64 = 8;

/// Returns the effective `ringkeeper.connectionMemoryMb`, in MiB.
pub(super) fn connection_memory_mib(settings: &mut Settings) -> u32 {
    let request = u64::from(settings.u32("jute.maxbuffer")) + 1;
    let least_mib = (REQUESTS_MIN * request).div_ceil(1 << 20);
    let given = settings.int_if_set(KEY).map(i64::unsigned_abs);
    let mib = given.unwrap_or_else(|| ((memory_bytes() / MEMORY_DIVISOR) >> 20).max(AUTO_MIN_MIB).max(least_mib));
    if mib < least_mib {
        let text = format!(
            "found {mib}; allowed: auto, or at least {least_mib} (room for eight requests of size jute.maxbuffer)"
        );
        settings.problem(KEY, text);
    }
    settings.resolve(KEY, mib);
    u32::try_from(mib).unwrap_or(u32::MAX)
}

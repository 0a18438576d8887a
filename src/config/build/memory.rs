//! Determines the memory limit for client connections, from the setting or from the memory available to the process.

use tuning::cgroup::memory_bytes;

use crate::auto_limits::{auto_connection_mib, connection_mib_min};
use crate::origin::Origin;
use crate::settings::Settings;

const KEY: &str = "ringkeeper.connectionMemoryMb";

/// Returns the effective `ringkeeper.connectionMemoryMb`, in MiB.
pub(super) fn connection_memory_mib(settings: &mut Settings) -> u32 {
    let request_len_max = settings.u32("jute.maxbuffer");
    let least_mib = connection_mib_min(request_len_max);
    let Some(mib) = settings.int_if_set::<u64>(KEY) else {
        let mib = auto_connection_mib(memory_bytes(), request_len_max);
        // The origin tells a running server that the number follows the available memory.
        settings.resolve_from(KEY, mib, Origin::Default);
        return u32::try_from(mib).unwrap_or(u32::MAX);
    };

    if mib < least_mib {
        let text = format!(
            "found {mib}; allowed: auto, or at least {least_mib} (room for eight requests of size jute.maxbuffer)"
        );
        settings.problem(KEY, text);
    }
    settings.resolve(KEY, mib);
    u32::try_from(mib).unwrap_or(u32::MAX)
}

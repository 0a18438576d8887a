//! Determines the memory limit for client connections, from the setting or from the memory available to the process.

use tuning::cgroup::memory_bytes;

use crate::auto_limits::{auto_connection_mib, connection_mib_min};
use crate::origin::Origin;
use crate::settings::Settings;

const KEY: &str = "ringkeeper.connectionMemoryMb";

/// Returns the effective `ringkeeper.connectionMemoryMb`, in MiB.
pub(super) fn connection_memory_mib(settings: &mut Settings) -> u32 {
    let request_len_max = settings.u32("jute.maxbuffer");
    let mib = match settings.int_if_set::<u64>(KEY) {
        Some(configured_mib) => {
            check_room_for_requests(settings, configured_mib, request_len_max);
            settings.resolve(KEY, configured_mib);
            configured_mib
        }
        None => {
            let auto_mib = auto_connection_mib(memory_bytes(), request_len_max);
            // By this origin, a reload recognizes that another number is not a change of the setting.
            settings.resolve_from(KEY, auto_mib, Origin::Default);
            auto_mib
        }
    };
    u32::try_from(mib).unwrap_or(u32::MAX)
}

/// Returns whether `ringkeeper.connectionMemoryMb` is `auto`.
pub(super) fn is_connection_memory_auto(settings: &Settings) -> bool {
    settings.int_if_set::<u64>(KEY).is_none()
}

/// Adds a problem if a limit of `mib` is too small for a few requests of `request_len_max` bytes.
fn check_room_for_requests(settings: &mut Settings, mib: u64, request_len_max: u32) {
    let least_mib = connection_mib_min(request_len_max);
    if mib < least_mib {
        let text = format!(
            "found {mib}; allowed: auto, or at least {least_mib} (room for eight requests of size jute.maxbuffer)"
        );
        settings.problem(KEY, text);
    }
}

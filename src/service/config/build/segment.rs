//! Determines the size of a log segment.

use std::path::Path;

use crate::auto_limits::volume_bytes;
use crate::settings::Settings;

/// The default segment size, which equals ZooKeeper's default `preAllocSize`.
const DEFAULT_KIB: u64 = 64 * 1024;

/// On a small volume, a segment is at most the volume's size divided by this, because up to three segments can be
/// preallocated or obsolete.
const SEGMENTS_PER_VOLUME: u64 = 32;

/// The smallest default. Smaller segments would roll over too often.
const DEFAULT_MIN_KIB: u64 = 2 * 1024;

/// The largest request that a normal segment is sized for. A larger one gets its own segment, created on demand.
const USUAL_FRAME_KIB: u64 = 1024;

/// A configured segment must have room for this many of the largest requests. The number is generous, because half a
/// segment must hold the queued writes, one more request, and a record of twice a request's length.
const REQUESTS_PER_SEGMENT_MIN: u64 = 16;
/// The margin that is added to the size of each request when the minimum segment size is computed.
const REQUEST_MARGIN_KIB: u64 = 64;

/// Returns the configured segment size, or the default for the volume. A size too small for the requests is a problem.
pub(super) fn size_kib(settings: &mut Settings) -> u32 {
    let min_kib = configured_kib_min(settings.u32("jute.maxbuffer"));
    let given: Option<u64> = settings.int_if_set("ringkeeper.log.segmentSizeKb");
    let size_kib = given.unwrap_or_else(|| default_kib(settings));
    if given.is_some() && size_kib < min_kib {
        let text = format!(
            "found {size_kib}; allowed: at least {min_kib} (room for 16 requests of size jute.maxbuffer, counted as \
             at most 1 MiB each)"
        );
        settings.problem("ringkeeper.log.segmentSizeKb", text);
    }
    settings.resolve("ringkeeper.log.segmentSizeKb", size_kib);
    u32::try_from(size_kib).expect("the key's maximum is 4 GiB, or 2^22 KiB")
}

/// Returns the smallest segment size that may be configured if requests have up to `request_len_max` bytes.
fn configured_kib_min(request_len_max: u32) -> u64 {
    let largest_request_kib = u64::from(request_len_max).div_ceil(1024);
    let counted_request_kib = largest_request_kib.min(USUAL_FRAME_KIB);
    REQUESTS_PER_SEGMENT_MIN * (counted_request_kib + REQUEST_MARGIN_KIB)
}

/// Returns the default segment size for the log's volume.
fn default_kib(settings: &Settings) -> u64 {
    let dir = settings
        .text_if_set("dataLogDir")
        .or_else(|| settings.text_if_set("dataDir"));
    let dir = super::absolute(Path::new(dir.as_deref().unwrap_or(super::DATA_DIR_DEFAULT)));
    volume_bytes(&dir).map_or(DEFAULT_KIB, |bytes| for_volume(bytes / 1024))
}

/// Returns the default segment size on a volume of `volume_kib`.
fn for_volume(volume_kib: u64) -> u64 {
    let share_kib = volume_kib / SEGMENTS_PER_VOLUME;
    // Round down to whole MiB, for readability.
    let rounded_kib = share_kib / 1024 * 1024;
    rounded_kib.clamp(DEFAULT_MIN_KIB, DEFAULT_KIB)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_are_a_small_part_of_a_small_volume() {
        // A segment is 1/32 of the volume, but between 2 and 64 MiB.
        let cases = [(100, 3), (16, 2), (512, 16), (1024, 32), (2048, 64), (1 << 20, 64)];
        for (volume_mib, segment_mib) in cases {
            assert_eq!(for_volume(volume_mib * 1024), segment_mib * 1024, "of {volume_mib} MiB");
        }
    }
}

//! A consistent hash ring. Each backend has points on a circle of 32-bit numbers, and a key belongs to the first point
//! at or after its hash.
//!
//! Invariant: a backend's points depend only on its name, its weight and, with MD5, its share of the total weight. A
//! key therefore moves only when its backend is removed or a new backend takes it over.

use std::mem::replace;

use md5::{Digest, Md5};

/// Points per unit of a backend's weight, as in nginx.
const CRC32_POINTS: u32 = 160;
/// Digests for a backend of average weight, as in memcached clients. Each digest yields four points.
const MD5_DIGESTS: u64 = 40;

/// The hash function for keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Hash {
    #[default]
    Crc32,
    Md5,
}

/// A consistent hash ring over a list of backends.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ring {
    hash: Hash,
    /// The sorted points, each with the index of its backend.
    points: Vec<(u32, usize)>,
    backend_count: usize,
}

impl Ring {
    /// Builds the ring that nginx's `hash … consistent` uses.
    pub(crate) fn crc32<'n>(list: impl Iterator<Item = (&'n str, u32)>) -> Ring {
        let mut points = Vec::new();
        let mut backend_count = 0;
        for (index, (name, weight)) in list.enumerate() {
            let (host, port) = name.rsplit_once(':').unwrap_or((name, ""));
            let mut base = crc32fast::Hasher::new();
            base.update(host.as_bytes());
            base.update(&[0]);
            base.update(port.as_bytes());

            // Each point is the hash of the address and the previous point.
            let mut point = 0u32;
            for _ in 0..CRC32_POINTS * weight {
                let mut hasher = base.clone();
                hasher.update(&point.to_le_bytes());
                point = hasher.finalize();
                points.push((point, index));
            }
            backend_count = index + 1;
        }
        Ring::from_points(Hash::Crc32, points, backend_count)
    }

    /// Builds the ring that libketama uses.
    pub(crate) fn md5<'n>(list: impl Iterator<Item = (&'n str, u32)>) -> Ring {
        let list: Vec<(&str, u32)> = list.collect();
        let total: u64 = list.iter().map(|(_, weight)| u64::from(*weight)).sum();
        let mut points = Vec::new();
        for (index, (name, weight)) in list.iter().enumerate() {
            // `MD5_DIGESTS`, scaled by the backend's weight relative to the average, `total / list.len()`.
            let digests = MD5_DIGESTS * list.len() as u64 * u64::from(*weight) / total;
            for number in 0..digests.max(1) {
                let digest = Md5::digest(format!("{name}-{number}"));
                for bytes in digest.chunks_exact(4) {
                    points.push((little_endian(bytes), index));
                }
            }
        }
        Ring::from_points(Hash::Md5, points, list.len())
    }

    fn from_points(hash: Hash, mut points: Vec<(u32, usize)>, backend_count: usize) -> Ring {
        points.sort_unstable();
        // Keep only one of several equal points.
        points.dedup_by_key(|(point, _)| *point);
        Ring {
            hash,
            points,
            backend_count,
        }
    }

    /// Returns the backend indices in order of preference for `key`. The ring is walked only as far as the caller reads.
    pub(crate) fn backends_for(&self, key: &[u8]) -> impl Iterator<Item = usize> + use<'_> {
        let hash = match self.hash {
            Hash::Crc32 => crc32fast::hash(key),
            Hash::Md5 => little_endian(&Md5::digest(key)[..4]),
        };
        let first = self.points.partition_point(|(point, _)| *point < hash);
        let clockwise = self.points[first..].iter().chain(&self.points[..first]);
        let mut is_listed = vec![false; self.backend_count];
        clockwise
            .map(|(_, index)| *index)
            .filter(move |index| !replace(&mut is_listed[*index], true))
            .take(self.backend_count)
    }
}

fn little_endian(bytes: &[u8]) -> u32 {
    u32::from_le_bytes(bytes.try_into().expect("the slice has four bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_has_points(ring: &Ring, expected: &[u32]) {
        for expected in expected {
            let is_on_ring = ring.points.iter().any(|(point, _)| point == expected);
            assert!(is_on_ring, "{:x?}", &ring.points[..4]);
        }
    }

    /// The points match reference values from nginx and ketama.
    #[test]
    fn points_are_those_of_nginx_and_ketama() {
        let nginx = Ring::crc32([("10.0.0.1:8080", 1)].into_iter());
        assert_has_points(&nginx, &[0xf1ea_5a8f, 0x4bd0_8e68, 0x84e5_eeee]);

        let ketama = Ring::md5([("10.0.0.1:11211", 1)].into_iter());
        assert_has_points(&ketama, &[0x6209_2476, 0x0fe3_9fe2, 0x5c59_7f40, 0x7775_7e51]);
        assert_eq!(ketama.points.len(), 160);
    }

    #[test]
    fn keys_go_where_nginx_sends_them() {
        let ring = Ring::crc32([("10.0.0.1:8080", 1), ("10.0.0.2:8080", 1), ("10.0.0.3:8080", 1)].into_iter());
        let backend_for = |key: &[u8]| ring.backends_for(key).next().unwrap();
        assert_eq!(backend_for(b"user1"), 0);
        assert_eq!(backend_for(b"user2"), 2);
        assert_eq!(backend_for(b"user42"), 2);
    }

    #[test]
    fn backends_follow_in_the_order_of_their_first_points_after_the_key() {
        let names: Vec<String> = (0..50).map(|number| format!("10.0.0.{number}:80")).collect();
        let ring = Ring::crc32(names.iter().map(|name| (name.as_str(), 1)));
        for key in ["", "user1", "user2"] {
            let hash = crc32fast::hash(key.as_bytes());
            let distance_to = |backend: &usize| {
                let points = ring.points.iter().filter(|(_, index)| index == backend);
                points.map(|(point, _)| point.wrapping_sub(hash)).min()
            };
            let mut expected: Vec<usize> = (0..names.len()).collect();
            expected.sort_by_cached_key(distance_to);
            assert_eq!(ring.backends_for(key.as_bytes()).collect::<Vec<_>>(), expected);
        }
    }
}

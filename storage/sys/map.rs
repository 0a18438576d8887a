//! Memory-mapped files. An unreadable page reads as zeros, and the map reports it (see the `lost` module).
#![expect(unsafe_code, reason = "another process could change or truncate a mapped file")]

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::ops::{Deref, DerefMut};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::LazyLock;

use memmap2::{Advice, Mmap, MmapMut};
use runtime::blocking::ThreadPool;
use rustix::fs::{MemfdFlags, memfd_create};

use super::lost::{MapRegistration, page_len};
use crate::disk::{DiskMap, UNREADABLE};

/// A read-only map of a whole file.
#[derive(Debug)]
pub struct ReadMap {
    /// The map's entry in the SIGBUS handler's table. It is declared first so that it is dropped first, because the
    /// registration must end before the memory is unmapped.
    registration: MapRegistration,
    mapping: Mapping,
}

/// The most maps that wait for [`UNMAPPER`]. Further ones are unmapped in place.
const UNMAP_QUEUE_LEN_MAX: usize = 64;

/// The thread that unmaps files for readers that must not block. Unmapping can block: if the file has been removed,
/// that frees its blocks, which waits for the file system's journal. Each queued call holds one segment that a reader
/// has finished with.
static UNMAPPER: LazyLock<ThreadPool> = LazyLock::new(|| ThreadPool::serial_bounded("unmap", UNMAP_QUEUE_LEN_MAX));

/// A memory map that is unmapped when it is dropped, either in place or on the [`UNMAPPER`] thread.
#[derive(Debug)]
struct Mapping {
    /// `None` only during the drop.
    map: Option<Mmap>,
    is_unmapped_in_background: bool,
}

impl Drop for Mapping {
    fn drop(&mut self) {
        if self.is_unmapped_in_background
            && let Some(map) = self.map.take()
        {
            // If the queue is full or no thread can be started, the call is dropped here, and the map with it.
            let _ = UNMAPPER.spawn(move || drop(map));
        }
    }
}

impl ReadMap {
    /// Maps the file, and advises the kernel that it will be read sequentially.
    pub fn open(path: &Path) -> io::Result<ReadMap> {
        let read_map = ReadMap::of(&File::open(path)?)?;
        if let Some(map) = &read_map.mapping.map
            && !map.is_empty()
        {
            map.advise(Advice::Sequential)?;
        }
        Ok(read_map)
    }

    /// Makes dropping this map leave the unmapping to another thread.
    pub(crate) fn unmapped_in_background(mut self) -> ReadMap {
        self.mapping.is_unmapped_in_background = true;
        self
    }

    fn of(file: &File) -> io::Result<ReadMap> {
        // SAFETY:
        // - SIGBUS cannot kill the process: the map is registered before anything is read, so an unreadable page
        //   becomes zeros.
        // - There is no data race. Recovery and the snapshot reader map files before anything is appended. A log cursor
        //   reads only durable bytes, which are never overwritten with different bytes while they are mapped (purged
        //   segments are pinned). The parsers bounds-check every length, so even a foreign writer or a lost page could
        //   only make a checksum fail.
        let map = unsafe { Mmap::map(file)? };
        let registration = MapRegistration::register(&map)?;
        Ok(ReadMap {
            registration,
            mapping: Mapping {
                map: Some(map),
                is_unmapped_in_background: false,
            },
        })
    }

    /// Creates a map of `bytes` in which the pages at the offsets `losses` are unreadable, to simulate disk errors in
    /// tests.
    pub(crate) fn with_losses(bytes: &[u8], losses: &[usize]) -> io::Result<ReadMap> {
        let memory = || memfd_create("losses", MemfdFlags::CLOEXEC).map(File::from);
        let mut file = memory()?;
        let empty_file = memory()?;
        file.write_all(bytes)?;
        let read_map = ReadMap::of(&file)?;

        let page_len = page_len();
        for &at in losses {
            let page = read_map[at - at % page_len..].as_ptr().cast_mut().cast();
            // SAFETY:
            // - The address is in bounds: the slice above starts at a page boundary inside the map.
            // - The page is unused: no other code has seen the map yet.
            // - The new mapping lies beyond the end of an empty file, so every access raises SIGBUS, and the map is
            //   registered.
            let mapped = unsafe {
                let kind = libc::MAP_SHARED | libc::MAP_FIXED;
                libc::mmap(page, page_len, libc::PROT_READ, kind, empty_file.as_raw_fd(), 0)
            };
            if mapped == libc::MAP_FAILED {
                return Err(io::Error::last_os_error());
            }
        }
        Ok(read_map)
    }
}

impl Deref for ReadMap {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.mapping.map.as_deref().unwrap_or_default()
    }
}

impl DiskMap for ReadMap {
    fn lost(&self) -> Option<u64> {
        self.registration.lost()
    }
}

/// A writable map of a whole file. Stores are written to the file.
pub(crate) struct WriteMap {
    /// Dropped first, as in [`ReadMap`].
    registration: MapRegistration,
    map: MmapMut,
}

impl WriteMap {
    /// Maps the file, whose blocks must be allocated.
    pub(crate) fn open(path: &Path) -> io::Result<WriteMap> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        // SAFETY:
        // - SIGBUS cannot kill the process, as in `ReadMap`. A store to a lost page goes to an anonymous page instead
        //   of the file, and `check` reports that.
        // - There is no aliasing: the log is the segment's only writer and the only owner of this map. Readers check
        //   bounds and checksums.
        let map = unsafe { MmapMut::map_mut(&file)? };
        Ok(WriteMap {
            registration: MapRegistration::register(&map)?,
            map,
        })
    }

    /// Checks that all earlier stores have reached the file's pages.
    ///
    /// # Errors
    /// A page was lost. Neither earlier nor later stores to it reach the file.
    pub(crate) fn check(&self) -> io::Result<()> {
        match self.registration.lost() {
            None => Ok(()),
            Some(offset) => Err(io::Error::other(format!("cannot write at byte {offset}: {UNREADABLE}"))),
        }
    }
}

impl Deref for WriteMap {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.map
    }
}

impl DerefMut for WriteMap {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.map
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::process::ExitStatusExt;
    use std::thread;

    use super::*;

    const PAGES: usize = 8;

    /// Creates a file of `PAGES` pages, each filled with its number, starting at 1.
    fn file(dir: &tempfile::TempDir) -> std::path::PathBuf {
        let path = dir.path().join("file");
        let page_len = page_len();
        let bytes: Vec<u8> = (0..PAGES * page_len).map(|at| (at / page_len + 1) as u8).collect();
        fs::write(&path, bytes).unwrap();
        path
    }

    fn truncate_to_pages(path: &Path, pages: usize) {
        let file = OpenOptions::new().write(true).open(path).unwrap();
        file.set_len((pages * page_len()) as u64).unwrap();
    }

    #[test]
    fn truncated_pages_read_as_zeros_and_are_reported() {
        let dir = tempfile::tempdir().unwrap();
        let page_len = page_len();
        let path = file(&dir);
        let map = ReadMap::open(&path).unwrap();
        let other = ReadMap::open(&path).unwrap();
        truncate_to_pages(&path, 3);
        assert_eq!(map[3 * page_len - 1], 3);
        assert_eq!(map.lost(), None, "a lost page is reported only after an access");
        assert_eq!(map[6 * page_len + 5], 0);
        assert_eq!(map.lost(), Some(6 * page_len as u64));
        assert_eq!(map[3 * page_len..].iter().max(), Some(&0));
        assert_eq!(
            map.lost(),
            Some(3 * page_len as u64),
            "the lowest lost offset is reported"
        );
        assert_eq!(map[0], 1);
        assert_eq!(other[0], 1);
        assert_eq!(other.lost(), None, "each map tracks its own losses");

        drop(map);
        assert_eq!(
            ReadMap::open(&path).unwrap().lost(),
            None,
            "a new map has no losses yet"
        );
    }

    #[test]
    fn threads_lose_pages_at_once_while_others_map() {
        let dir = tempfile::tempdir().unwrap();
        let path = file(&dir);
        thread::scope(|scope| {
            for number in 0..4 {
                let path = &path;
                scope.spawn(move || {
                    for round in 0..200 {
                        read_with_lost_page(path, (number + round) % PAGES);
                    }
                });
            }
        });
    }

    /// Reads a map that lacks `page` on two threads, while an intact map of the same file exists.
    fn read_with_lost_page(path: &Path, page: usize) {
        let lost_at = page * page_len();
        let bytes = fs::read(path).unwrap();
        let map = ReadMap::with_losses(&bytes, &[lost_at]).unwrap();
        let intact = ReadMap::open(path).unwrap();
        let mut expected = bytes.clone();
        expected[lost_at..][..page_len()].fill(0);

        thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    let found = map.to_vec();
                    assert_eq!(
                        map.lost(),
                        Some(lost_at as u64),
                        "every thread that saw the zeros also sees the loss"
                    );
                    assert!(found == expected);
                });
            }
        });
        assert!(*intact == bytes[..]);
        assert_eq!(intact.lost(), None);
    }

    #[test]
    fn maps_are_unmapped_in_place_while_the_queue_is_full() {
        let dir = tempfile::tempdir().unwrap();
        let path = file(&dir);
        let (_release, released) = std::sync::mpsc::channel::<()>();
        UNMAPPER.spawn(move || _ = released.recv()).unwrap();

        for _ in 0..2 * UNMAP_QUEUE_LEN_MAX {
            drop(ReadMap::open(&path).unwrap().unmapped_in_background());
        }

        let mapped = fs::read_to_string("/proc/self/maps")
            .unwrap()
            .matches(path.to_str().unwrap())
            .count();
        assert!((1..=UNMAP_QUEUE_LEN_MAX).contains(&mapped), "{mapped} maps");
    }

    #[test]
    fn a_store_to_a_lost_page_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let page_len = page_len();
        let path = file(&dir);
        let mut map = WriteMap::open(&path).unwrap();
        truncate_to_pages(&path, 2);
        map[0] = 7;
        map.check().unwrap();
        map[2 * page_len] = 7;
        let error = map.check().unwrap_err().to_string();
        assert!(error.contains(&format!("byte {}", 2 * page_len)), "{error}");
        assert!(map.check().is_err(), "the failure is permanent");

        drop(map);
        assert_eq!(fs::read(&path).unwrap()[0], 7);
    }

    /// Runs itself in a child process, and checks that a SIGBUS outside the registered maps still kills that process.
    #[test]
    fn another_fault_still_ends_the_process() {
        const CHILD: &str = "RINGKEEPER_TEST_OTHER_FAULT";
        if std::env::var_os(CHILD).is_some() {
            let dir = tempfile::tempdir().unwrap();
            let path = file(&dir);
            let watched = ReadMap::open(&path).unwrap();
            // SAFETY: no other process knows the file, and the access after its truncation is the subject of this test.
            let other = unsafe { Mmap::map(&File::open(&path).unwrap()).unwrap() };
            truncate_to_pages(&path, 1);

            // Avoid leaving a core file.
            let no_core_file = rustix::process::Rlimit {
                current: Some(0),
                maximum: Some(0),
            };
            rustix::process::setrlimit(rustix::process::Resource::Core, no_core_file).unwrap();
            assert_eq!(watched.last(), Some(&0));
            std::process::exit(i32::from(*other.last().unwrap()));
        }

        let name = "sys::map::tests::another_fault_still_ends_the_process";
        let mut command = std::process::Command::new(std::env::current_exe().unwrap());
        let status = command.args([name, "--exact"]).env(CHILD, "1").output().unwrap().status;
        assert_eq!(status.signal(), Some(libc::SIGBUS), "{status}");
    }
}

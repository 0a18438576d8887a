//! Counts client connections, in total, per thread and per address. All threads share these counts.
//!
//! Invariant: a connection is counted for exactly as long as its [`Permit`] exists.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The open client connections of the process.
pub(crate) struct Admission {
    /// The number of connections for which the open-file limit suffices.
    capacity: usize,
    counts: Mutex<Counts>,
}

struct Counts {
    by_thread: Vec<usize>,
    by_address: HashMap<IpAddr, u32>,
}

/// One counted connection.
pub(crate) struct Permit {
    admission: Arc<Admission>,
    /// The thread that serves the connection.
    pub thread: usize,
    address: Option<IpAddr>,
}

impl Admission {
    /// Creates the counts for `threads` threads, which together can serve at most `capacity` connections.
    pub(crate) fn new(threads: usize, capacity: usize) -> Arc<Admission> {
        let counts = Counts {
            by_thread: vec![0; threads],
            by_address: HashMap::new(),
        };
        Arc::new(Admission {
            capacity,
            counts: Mutex::new(counts),
        })
    }

    /// Returns the connection limit: `--max-connections` if it is `configured`, but at most the capacity.
    pub(crate) fn limit(&self, configured: Option<u32>) -> usize {
        match configured {
            Some(limit) => self.capacity.min(limit as usize),
            None => self.capacity,
        }
    }

    /// Counts a connection on the thread that has the fewest. Returns `None` if the total has reached the
    /// [limit](Admission::limit) for the `configured` maximum.
    pub(crate) fn admit(self: &Arc<Self>, configured: Option<u32>) -> Option<Permit> {
        let by_thread = &mut self.counts().by_thread;
        if by_thread.iter().sum::<usize>() >= self.limit(configured) {
            return None;
        }
        let (thread, count) = by_thread.iter_mut().enumerate().min_by_key(|(_, count)| **count)?;
        *count += 1;
        Some(Permit {
            admission: Arc::clone(self),
            thread,
            address: None,
        })
    }

    /// Returns the number of connections of each thread.
    pub(crate) fn by_thread(&self) -> Vec<usize> {
        self.counts().by_thread.clone()
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Permit {
    /// Counts the connection for its address, and returns whether that address has at most `limit` connections. A
    /// `limit` of 0 means no limit.
    pub(crate) fn count_for_address(&mut self, address: IpAddr, limit: u32) -> bool {
        let mut counts = self.admission.counts();
        let count = counts.by_address.entry(address).or_default();
        *count += 1;
        self.address = Some(address);
        limit == 0 || *count <= limit
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.admission.counts();
        counts.by_thread[self.thread] -= 1;

        let Some(address) = self.address else { return };
        if let Entry::Occupied(mut count) = counts.by_address.entry(address) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

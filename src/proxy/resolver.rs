//! Resolves the members' host names on helper threads, and caches the addresses.
//!
//! Only the first use of a name waits for DNS. Later ones get the cached addresses, and start a lookup in the background
//! if those are old. A failed lookup keeps the cached addresses, so a DNS outage does not affect running members.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use runtime::blocking::{self, ThreadPool};

/// The age from which a result is looked up again.
const REFRESH_AFTER: Duration = Duration::from_secs(2);
/// A name is forgotten if it has not been used for this long.
const FORGET_AFTER: Duration = Duration::from_secs(24 * 3600);
/// How often a caller checks whether the first lookup has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The most lookups at once. Each name has at most one.
const LOOKUPS_MAX: usize = 64;

/// The DNS cache of one thread.
pub struct Resolver {
    threads: ThreadPool,
    names: RefCell<HashMap<Box<str>, Entry>>,
}

#[derive(Default)]
struct Entry {
    /// `None` until the first lookup has finished.
    addresses: Option<Result<Vec<IpAddr>, String>>,
    /// When the last lookup finished. `None` while one is running.
    finished_at: Option<Instant>,
}

impl Resolver {
    pub fn new() -> Rc<Resolver> {
        Rc::new(Resolver { threads: ThreadPool::parallel("dns", LOOKUPS_MAX), names: RefCell::default() })
    }

    /// Returns the addresses of a host, starting with the one that last accepted a connection.
    pub async fn resolve(self: &Rc<Self>, host: &str) -> io::Result<Vec<IpAddr>> {
        if let Ok(address) = host.parse() {
            return Ok(vec![address]);
        }
        loop {
            if self.begin_lookup(host) {
                runtime::spawn(Rc::clone(self).look_up(host.into())).detach();
            }
            if let Some(addresses) = self.names.borrow().get(host).and_then(|entry| entry.addresses.clone()) {
                return addresses.map_err(io::Error::other);
            }
            runtime::sleep(POLL_INTERVAL).await;
        }
    }

    /// Records that one of a host's addresses has accepted a connection.
    pub fn prefer(&self, host: &str, address: IpAddr) {
        if let Some(Entry { addresses: Some(Ok(addresses)), .. }) = self.names.borrow_mut().get_mut(host) {
            addresses.sort_by_key(|other| *other != address);
        }
    }

    /// Returns whether a lookup is due, and if so marks it as running.
    fn begin_lookup(&self, host: &str) -> bool {
        let mut names = self.names.borrow_mut();
        if let Some(entry) = names.get_mut(host) {
            return entry.finished_at.take_if(|at| runtime::since(*at) >= REFRESH_AFTER).is_some();
        }
        names.retain(|_, entry| entry.finished_at.is_none_or(|at| runtime::since(at) < FORGET_AFTER));
        names.insert(host.into(), Entry::default());
        true
    }

    async fn look_up(self: Rc<Self>, host: Box<str>) {
        let name = host.clone();
        let lookup = move || blocking::resolve(&name).map(|all| all.iter().map(|at| at.ip()).collect::<Vec<_>>());
        let found = self.threads.run(lookup).await.unwrap_or_else(|error| Err(io::Error::other(error)));
        let mut names = self.names.borrow_mut();
        let entry = names.entry(host).or_default();
        entry.finished_at = Some(runtime::now());
        entry.addresses = Some(match (found, entry.addresses.take()) {
            (Ok(mut new), Some(Ok(old))) => {
                new.sort_by_key(|address| old.first() != Some(address));
                Ok(new)
            }
            (Err(_), Some(Ok(old))) => Ok(old),
            (found, _) => found.map_err(|error| error.to_string()),
        });
    }
}

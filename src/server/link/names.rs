//! Resolves host names with the system's blocking resolver, on separate threads, and remembers the last answers.
//!
//! Every connection looks its host up again, because the addresses of members can change. If the lookup fails or takes
//! longer than [`PATIENCE`], the last known answer is used, so an election does not depend on DNS. The members' hosts
//! are also looked up in the background, because a member may never have dialled its next leader.
//!
//! Invariant: a host check never uses a remembered answer after the resolver has reported that the name does not exist.
//!
//! IPv4 addresses come before IPv6, as in Java, so that a member listens where Java members expect it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures_channel::oneshot;
use runtime::blocking::{self, ThreadPool};
use runtime::timeout;

use super::reason;

/// Concurrent calls to the resolver, or to Kerberos. A call can hang long after its caller has timed out.
pub(super) const BLOCKING_CALLS_MAX: usize = 32;

/// How long to wait for the resolver if an earlier answer is known. A working resolver needs a few milliseconds.
const PATIENCE: Duration = Duration::from_millis(200);

/// A host check waits for up to [`CHECK_PATIENCE`] instead, unless the resolver was asked for that name this recently.
const CHECK_AGE_MAX: Duration = Duration::from_secs(600);
/// Less than the timeout of the handshake that the check is part of.
const CHECK_PATIENCE: Duration = Duration::from_secs(2);

/// The maximum number of remembered lookups of each kind. Unknown peers can name hosts too. At the limit, all but the
/// members' hosts are forgotten.
const REMEMBERED_MAX: usize = 1024;

/// The result of a lookup, or the reason why it failed.
type Answer<T> = Result<T, Box<str>>;

/// The answers that a server remembers. Clones share them.
#[derive(Clone, Debug)]
pub struct KnownNames {
    /// The addresses of each host.
    addresses: Arc<Lookups<Vec<SocketAddr>>>,
    /// The reverse DNS name of each address.
    names: Arc<Lookups<String>>,
}

impl Default for KnownNames {
    fn default() -> KnownNames {
        KnownNames { addresses: Lookups::new(look_up_addresses), names: Lookups::new(look_up_name) }
    }
}

/// The resolver of one executor.
#[derive(Debug)]
pub(super) struct Resolver {
    pool: ThreadPool,
    known: KnownNames,
}

impl Resolver {
    pub(super) fn new(known: KnownNames) -> Resolver {
        Resolver { pool: ThreadPool::parallel("names", BLOCKING_CALLS_MAX), known }
    }

    /// Returns at least one address for `host`. It may also be an IP address, with or without brackets.
    ///
    /// # Errors
    /// The lookup failed or found no address, and no earlier one has succeeded.
    ///
    /// # Cancel safety
    /// If cancelled, the lookup keeps running and its result is remembered.
    pub(super) async fn resolve(&self, host: &str, port: u16) -> Answer<Vec<SocketAddr>> {
        let mut addresses = match literal(host) {
            Some(address) => vec![SocketAddr::new(address, port)],
            None => self.known.addresses.get(&self.pool, host, Purpose::Connect).await?,
        };
        addresses.iter_mut().for_each(|address| address.set_port(port));
        Ok(addresses)
    }

    /// Starts a lookup of `host` in the background, unless one is running. Returns `false` if `host` is an IP address.
    pub(super) fn refresh(&self, host: &str) -> bool {
        let is_name = literal(host).is_none();
        if is_name && self.known.addresses.remembered(host).running_since.is_none() {
            self.known.addresses.update(host, |known| known.is_member = true);
            drop(self.known.addresses.start(&self.pool, host));
        }
        is_name
    }

    /// Returns the name that reverse DNS has for `address`, if that name also resolves to `address`.
    ///
    /// The owner of an address controls its reverse record, so the record alone proves nothing.
    pub(super) async fn confirmed_name(&self, address: IpAddr) -> Option<String> {
        let name = self.known.names.get(&self.pool, &address.to_string(), Purpose::Check).await.ok()?;
        // The resolver parses a name that looks like an address, instead of confirming it.
        (literal(&name).is_none() && self.has_address(&name, address).await).then_some(name)
    }

    /// Whether `host` resolves to `address`.
    pub(super) async fn has_address(&self, host: &str, address: IpAddr) -> bool {
        if let Some(literal) = literal(host) {
            return literal == address;
        }
        let found = self.known.addresses.get(&self.pool, host, Purpose::Check).await;
        found.is_ok_and(|found| found.iter().any(|found| found.ip() == address))
    }
}

/// What an answer is needed for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// To dial or listen. A withdrawn address is still worth a try: Kubernetes withdraws those of pods that are not ready.
    Connect,
    /// To check the identity of a peer.
    Check,
}

/// One kind of lookup, and what is known about each name.
#[derive(Debug)]
struct Lookups<T> {
    look_up: fn(&str) -> Answer<T>,
    by_name: Mutex<BTreeMap<Box<str>, Remembered<T>>>,
}

#[derive(Clone, Debug, Default)]
struct Remembered<T> {
    /// The last successful answer.
    answer: Option<T>,
    /// Whether the resolver has since reported that the name does not exist.
    is_withdrawn: bool,
    /// Since when lookups have been running without any result.
    running_since: Option<Instant>,
    /// When the last lookup began.
    requested_at: Option<Instant>,
    /// Whether it is, or was, the host of a member.
    is_member: bool,
}

impl<T: Clone + Default + Send + 'static> Lookups<T> {
    fn new(look_up: fn(&str) -> Answer<T>) -> Arc<Lookups<T>> {
        Arc::new(Lookups { look_up, by_name: Mutex::default() })
    }

    /// Looks `name` up, and falls back to its last known answer.
    async fn get(self: &Arc<Self>, pool: &ThreadPool, name: &str, purpose: Purpose) -> Answer<T> {
        let usable = |known: Remembered<T>| known.answer.filter(|_| purpose == Purpose::Connect || !known.is_withdrawn);
        let known = self.remembered(name);
        let waited = known.running_since.map_or(Duration::ZERO, runtime::since);
        let is_old = known.requested_at.is_none_or(|at| runtime::since(at) > CHECK_AGE_MAX);
        let patience = if purpose == Purpose::Check && is_old { CHECK_PATIENCE } else { PATIENCE };
        if usable(known).is_none() {
            return self.start(pool, name).await;
        }
        if let Some(patience) = patience.checked_sub(waited) {
            // The lookup stores its result before it completes.
            timeout(patience, self.start(pool, name)).await;
        }
        usable(self.remembered(name)).ok_or_else(|| reason::NO_SUCH_HOST.into())
    }

    /// Starts a lookup. It runs even if the returned future is dropped.
    fn start(self: &Arc<Self>, pool: &ThreadPool, name: &str) -> impl Future<Output = Answer<T>> + use<T> {
        let ((sender, answer), owned) = (oneshot::channel(), name.to_owned());
        let now = runtime::now();
        self.update(name, |known| {
            (known.running_since, known.requested_at) = (known.running_since.or(Some(now)), Some(now))
        });
        let this = Arc::clone(self);
        let started = pool.spawn(move || {
            let answer = (this.look_up)(&owned);
            this.update(&owned, |known| known.record(&answer));
            drop(sender.send(answer));
        });
        if started.is_err() {
            self.update(name, |known| known.running_since = None);
        }
        async {
            started.map_err(|error| format!("cannot resolve the host name: {error}"))?;
            answer.await.map_err(|_| "cannot resolve the host name: the call panicked")?
        }
    }

    fn remembered(&self, name: &str) -> Remembered<T> {
        self.lock().get(name).cloned().unwrap_or_default()
    }

    fn update(&self, name: &str, change: impl FnOnce(&mut Remembered<T>)) {
        let mut by_name = self.lock();
        if by_name.len() >= REMEMBERED_MAX && !by_name.contains_key(name) {
            by_name.retain(|_, known| known.is_member);
        }
        change(by_name.entry(name.into()).or_default());
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Box<str>, Remembered<T>>> {
        self.by_name.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: Clone> Remembered<T> {
    fn record(&mut self, answer: &Answer<T>) {
        self.running_since = None;
        match answer {
            Ok(answer) => (self.answer, self.is_withdrawn) = (Some(answer.clone()), false),
            Err(reason) => self.is_withdrawn |= reason.starts_with(reason::NO_SUCH_HOST),
        }
    }
}

/// Parses an IP address, with or without brackets.
fn literal(host: &str) -> Option<IpAddr> {
    unbracketed(host).parse().ok()
}

fn unbracketed(host: &str) -> &str {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

fn look_up_addresses(host: &str) -> Answer<Vec<SocketAddr>> {
    let mut addresses = blocking::resolve(unbracketed(host)).map_err(|error| reason::of_lookup(&error))?;
    addresses.sort_by_key(SocketAddr::is_ipv6);
    if addresses.is_empty() { Err("no such host name: it has no address".into()) } else { Ok(addresses) }
}

fn look_up_name(address: &str) -> Answer<String> {
    let address = literal(address).ok_or(reason::NO_SUCH_HOST)?;
    dns_lookup::lookup_addr(&address).map_err(|error| reason::of_lookup(&error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::Executor;

    fn resolved(host: &str) -> Result<Vec<SocketAddr>, Box<str>> {
        Executor::new(None).unwrap().run(async { Resolver::new(KnownNames::default()).resolve(host, 7).await })
    }

    #[test]
    fn addresses_need_no_look_up() {
        assert_eq!(resolved("10.1.2.3"), Ok(vec!["10.1.2.3:7".parse().unwrap()]));
        assert_eq!(resolved("::1"), Ok(vec!["[::1]:7".parse().unwrap()]));
        assert_eq!(resolved("[::1]"), Ok(vec!["[::1]:7".parse().unwrap()]));
    }

    #[test]
    fn names_are_looked_up_ipv4_first() {
        let addresses = resolved("localhost").unwrap();
        assert_eq!(addresses[0], "127.0.0.1:7".parse().unwrap());
    }

    #[test]
    fn a_withdrawn_answer_is_dialled_but_not_trusted() {
        static NEXT: Mutex<Option<Answer<u8>>> = Mutex::new(None);
        let lookups = Lookups::new(|_| NEXT.lock().unwrap().clone().unwrap());
        let (pool, executor) = (ThreadPool::serial("test"), Executor::new(None).unwrap());
        let after = async |answer: Answer<u8>| {
            *NEXT.lock().unwrap() = Some(answer);
            drop(lookups.start(&pool, "a").await);
            (lookups.get(&pool, "a", Purpose::Connect).await.ok(), lookups.get(&pool, "a", Purpose::Check).await.ok())
        };
        executor.run(async {
            let is_down = || Err("cannot resolve the host name".into());
            assert_eq!(after(Ok(1)).await, (Some(1), Some(1)));
            assert_eq!(after(is_down()).await, (Some(1), Some(1)));
            assert_eq!(after(Err(reason::NO_SUCH_HOST.into())).await, (Some(1), None));
            assert_eq!(after(is_down()).await, (Some(1), None));
            assert_eq!(after(Ok(2)).await, (Some(2), Some(2)));
        });
    }

    #[test]
    fn remembered_lookups_are_bounded() {
        let lookups = Lookups::new(|_| Ok(()));
        lookups.update("member", |known| known.is_member = true);
        (0..REMEMBERED_MAX).for_each(|name| lookups.update(&name.to_string(), |known| known.record(&Ok(()))));
        assert!(lookups.lock().len() == 2 && lookups.remembered("member").is_member);
    }

    #[test]
    fn an_invalid_host_name_is_an_error() {
        let reason = resolved("a name\0with a nul").unwrap_err();
        assert!(reason.starts_with("no such host name"), "{reason}");
    }
}

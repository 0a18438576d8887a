//! Resolves host names with the system's blocking resolver, on separate threads, and remembers the last answers.
//!
//! Every connection between members looks its host up again, because the addresses of members can change. If the lookup
//! fails or takes longer than `LOOKUP_TIMEOUT`, the last known answer is used, so an election does not depend on DNS.
//! The members' hosts are also looked up in the background, so that an answer is known even for a new leader that this
//! member has never dialled.
//!
//! The proxy opens many connections, so it uses [`Resolver::cached`], where only the first use of a name waits for DNS.
//!
//! A *host check* verifies a peer's identity by comparing its address with a host name.
//!
//! Invariant: a host check never uses a remembered answer after the resolver has reported that the name does not exist.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures_channel::oneshot;
use runtime::blocking::ThreadPool;
pub use runtime::resolver::LookupError;
use runtime::{resolver, timeout};

/// The age from which a cached result is looked up again.
const REFRESH_AFTER: Duration = Duration::from_secs(2);
/// The pause between two checks whether the first lookup of a cached name has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long to wait for the resolver if an earlier answer is known. A working resolver needs a few milliseconds.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(200);

/// A host check waits for [`CHECK_TIMEOUT`] instead of [`LOOKUP_TIMEOUT`] if the name's last lookup is older than this.
const CHECK_AGE_MAX: Duration = Duration::from_secs(600);
/// How long a host check waits to replace an old answer. It is less than the timeout of the handshake that needs it.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of remembered lookups of each kind, forward and reverse. The limit is needed because unknown
/// peers can cause lookups too. At the limit, all but the members' hosts are forgotten.
const REMEMBERED_MAX: usize = 1024;

type Answer<T> = Result<T, LookupError>;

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
        KnownNames {
            addresses: Lookups::new(look_up_addresses),
            names: Lookups::new(look_up_name),
        }
    }
}

/// The resolver of one executor.
#[derive(Debug)]
pub struct Resolver {
    pool: ThreadPool,
    known: KnownNames,
}

impl Resolver {
    /// Creates a resolver that remembers its answers in `known`. A call on `pool` can hang long after its timeout.
    pub fn new(pool: ThreadPool, known: KnownNames) -> Resolver {
        Resolver { pool, known }
    }

    /// Returns at least one address for `host`. It may also be an IP address, with or without brackets. IPv4
    /// addresses come first, as in Java, so that a member listens where Java members expect it.
    ///
    /// # Errors
    /// The lookup failed or found no address, and no earlier one has succeeded.
    ///
    /// # Cancel safety
    /// If cancelled, the lookup keeps running and its result is remembered.
    pub async fn resolve(&self, host: &str, port: u16) -> Answer<Vec<SocketAddr>> {
        let mut addresses = match literal(host) {
            Some(address) => vec![SocketAddr::new(address, port)],
            None => self.known.addresses.get(&self.pool, host, Purpose::Connect).await?,
        };
        for address in &mut addresses {
            address.set_port(port);
        }
        addresses.sort_by_key(SocketAddr::is_ipv6);
        Ok(addresses)
    }

    /// Returns the last known addresses of `host`, starting with the [preferred](Resolver::prefer) one. If they are
    /// old, a lookup starts in the background.
    ///
    /// # Errors
    /// No lookup has succeeded yet.
    pub async fn cached(&self, host: &str) -> Answer<Vec<IpAddr>> {
        if let Some(address) = literal(host) {
            return Ok(vec![address]);
        }
        loop {
            let known = self.known.addresses.remembered(host);
            let needs_lookup =
                known.running_since.is_none() && known.finished_at.is_none_or(|at| runtime::since(at) >= REFRESH_AFTER);
            if needs_lookup {
                // The lookup runs without its future, and stores its own result.
                drop(self.known.addresses.start(&self.pool, host));
            }
            match (known.answer, known.error) {
                (Some(mut addresses), _) => {
                    // `false` sorts first, so the preferred address moves to the front.
                    addresses.sort_by_key(|address| Some(address.ip()) != known.preferred);
                    return Ok(addresses.iter().map(SocketAddr::ip).collect());
                }
                (None, Some(error)) => return Err(error),
                (None, None) => runtime::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Records that one of a host's addresses has accepted a connection.
    pub fn prefer(&self, host: &str, address: IpAddr) {
        if let Some(known) = self.known.addresses.lock().get_mut(host) {
            known.preferred = Some(address);
        }
    }

    /// Starts a lookup of `host` in the background, unless one is running. Returns `false` if `host` is an IP address.
    pub fn refresh(&self, host: &str) -> bool {
        if literal(host).is_some() {
            return false;
        }

        let is_running = self.known.addresses.remembered(host).running_since.is_some();
        if !is_running {
            self.known.addresses.update(host, |known| known.is_member = true);
            // The lookup runs without its future, and stores its own result.
            drop(self.known.addresses.start(&self.pool, host));
        }
        true
    }

    /// Returns the name that reverse DNS has for `address`, if that name also resolves to `address`.
    ///
    /// The owner of an address controls its reverse record, so the record alone proves nothing.
    pub async fn confirmed_name(&self, address: IpAddr) -> Option<String> {
        let text = address.to_string();
        let name = self.known.names.get(&self.pool, &text, Purpose::Check).await.ok()?;
        // Reject a reverse record whose name is itself an IP address. The forward check would only parse that name,
        // without asking DNS, so the owner of the record could confirm it alone.
        if literal(&name).is_some() {
            return None;
        }
        let is_confirmed = self.has_address(&name, address).await;
        is_confirmed.then_some(name)
    }

    /// Returns whether `host` resolves to `address`.
    pub async fn has_address(&self, host: &str, address: IpAddr) -> bool {
        if let Some(literal) = literal(host) {
            return literal == address;
        }
        let answer = self.known.addresses.get(&self.pool, host, Purpose::Check).await;
        answer.is_ok_and(|addresses| addresses.iter().any(|found| found.ip() == address))
    }
}

/// What an answer is needed for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// To dial or listen. The last known address is used even if the name has been withdrawn from DNS since, because
    /// Kubernetes withdraws the names of pods that are not ready.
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

/// What is known about one name.
#[derive(Clone, Debug, Default)]
struct Remembered<T> {
    /// The last successful answer.
    answer: Option<T>,
    /// Whether the resolver has since reported that the name does not exist.
    is_withdrawn: bool,
    /// When the oldest lookup without a result began, or `None` if no lookup has begun since the last result.
    running_since: Option<Instant>,
    /// When the last lookup began.
    requested_at: Option<Instant>,
    /// When the last lookup ended.
    finished_at: Option<Instant>,
    /// The error of the last lookup, if it failed.
    error: Option<LookupError>,
    /// The address that last accepted a connection.
    preferred: Option<IpAddr>,
    /// Whether the name is, or was, the host of a member. Such a name is kept when the table is full.
    is_member: bool,
}

impl<T: Clone + Default + Send + 'static> Lookups<T> {
    fn new(look_up: fn(&str) -> Answer<T>) -> Arc<Lookups<T>> {
        Arc::new(Lookups {
            look_up,
            by_name: Mutex::default(),
        })
    }

    /// Looks `name` up, and falls back to its last known answer.
    async fn get(self: &Arc<Self>, pool: &ThreadPool, name: &str, purpose: Purpose) -> Answer<T> {
        let known = self.remembered(name);
        let waited = known.running_since.map_or(Duration::ZERO, runtime::since);
        let is_old = known.requested_at.is_none_or(|at| runtime::since(at) > CHECK_AGE_MAX);
        let time_limit = if purpose == Purpose::Check && is_old {
            CHECK_TIMEOUT
        } else {
            LOOKUP_TIMEOUT
        };
        if known.into_usable(purpose).is_none() {
            return self.start(pool, name).await;
        }
        // An earlier lookup that is still running has used up part of the time.
        if let Some(remaining) = time_limit.checked_sub(waited) {
            // The lookup stores its result before it completes.
            timeout(remaining, self.start(pool, name)).await;
        }
        let answer = self.remembered(name).into_usable(purpose);
        answer.ok_or_else(|| LookupError::NoSuchHost("it was withdrawn".into()))
    }

    /// Starts a lookup. It runs even if the returned future is dropped.
    fn start(self: &Arc<Self>, pool: &ThreadPool, name: &str) -> impl Future<Output = Answer<T>> + use<T> {
        let (sender, answer) = oneshot::channel();
        let owned_name = name.to_owned();
        let now = runtime::now();
        self.update(name, |known| {
            known.running_since.get_or_insert(now);
            known.requested_at = Some(now);
        });

        let lookups = Arc::clone(self);
        let started = pool.spawn(move || {
            let answer = (lookups.look_up)(&owned_name);
            lookups.update(&owned_name, |known| known.record(&answer));
            // The send fails if no caller waits for the answer.
            drop(sender.send(answer));
        });
        let started = started.map_err(|error| LookupError::Unavailable(error.to_string()));
        if let Err(error) = &started {
            self.update(name, |known| known.record(&Err(error.clone())));
        }

        async {
            started?;
            answer
                .await
                .map_err(|_| LookupError::Unavailable("the call panicked".into()))?
        }
    }

    /// Returns a copy of what is known about `name`, which may be nothing.
    fn remembered(&self, name: &str) -> Remembered<T> {
        self.lock().get(name).cloned().unwrap_or_default()
    }

    /// Changes the entry of `name`, creating it if necessary. A full table first forgets all but the members' hosts.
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
    /// Returns the last successful answer, unless it was withdrawn and is needed for a check.
    fn into_usable(self, purpose: Purpose) -> Option<T> {
        if purpose == Purpose::Check && self.is_withdrawn {
            return None;
        }
        self.answer
    }

    /// Stores the result of a lookup that has just ended.
    fn record(&mut self, answer: &Answer<T>) {
        self.running_since = None;
        self.finished_at = Some(runtime::now());
        self.error = answer.clone().err();
        match answer {
            Ok(answer) => {
                self.answer = Some(answer.clone());
                self.is_withdrawn = false;
            }
            Err(LookupError::NoSuchHost(_)) => self.is_withdrawn = true,
            Err(LookupError::Unavailable(_)) => {}
        }
    }
}

/// Parses an IP address, with or without brackets.
pub fn literal(host: &str) -> Option<IpAddr> {
    unbracketed(host).parse().ok()
}

fn unbracketed(host: &str) -> &str {
    host.strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host)
}

fn look_up_addresses(host: &str) -> Answer<Vec<SocketAddr>> {
    let addresses = resolver::addresses(unbracketed(host))?;
    if addresses.is_empty() {
        Err(LookupError::NoSuchHost("it has no address".into()))
    } else {
        Ok(addresses)
    }
}

fn look_up_name(address: &str) -> Answer<String> {
    let address = literal(address).ok_or_else(|| LookupError::NoSuchHost(address.into()))?;
    resolver::host_name(address)
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::Executor;

    fn resolved(host: &str) -> Answer<Vec<SocketAddr>> {
        Executor::new(None).unwrap().run(async {
            Resolver::new(ThreadPool::serial("test"), KnownNames::default())
                .resolve(host, 7)
                .await
        })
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
        let pool = ThreadPool::serial("test");
        let executor = Executor::new(None).unwrap();
        // Makes the resolver return `answer`, asserts which address is dialled, and returns the one that a check uses.
        let checked_after = async |answer: Answer<u8>, dialled: u8| {
            *NEXT.lock().unwrap() = Some(answer);
            drop(lookups.start(&pool, "a").await);
            assert_eq!(lookups.get(&pool, "a", Purpose::Connect).await, Ok(dialled));
            lookups.get(&pool, "a", Purpose::Check).await.ok()
        };
        let outage = || Err(LookupError::Unavailable("down".into()));
        let withdrawal = Err(LookupError::NoSuchHost("unknown".into()));

        executor.run(async {
            assert_eq!(checked_after(Ok(1), 1).await, Some(1));
            assert_eq!(checked_after(outage(), 1).await, Some(1));
            assert_eq!(checked_after(withdrawal, 1).await, None);
            assert_eq!(checked_after(outage(), 1).await, None);
            assert_eq!(checked_after(Ok(2), 2).await, Some(2));
        });
    }

    #[test]
    fn cached_addresses_outlast_an_outage_and_start_with_the_preferred_one() {
        let addresses = Lookups::new(|_| Err(LookupError::Unavailable("down".into())));
        let known = KnownNames {
            addresses: Arc::clone(&addresses),
            ..KnownNames::default()
        };
        let resolver = Resolver::new(ThreadPool::serial("test"), known);
        let first = SocketAddr::from(([127, 0, 0, 1], 0));
        let second = SocketAddr::from(([127, 0, 0, 2], 0));

        Executor::new(None).unwrap().run(async {
            assert_eq!(resolver.cached("a").await, Err(LookupError::Unavailable("down".into())));
            addresses.update("a", |known| known.record(&Ok(vec![first, second])));
            resolver.prefer("a", second.ip());
            assert!(addresses.start(&resolver.pool, "a").await.is_err());
            assert_eq!(resolver.cached("a").await, Ok(vec![second.ip(), first.ip()]));
        });
    }

    #[test]
    fn remembered_lookups_are_bounded() {
        let lookups = Lookups::new(|_| Ok(()));
        lookups.update("member", |known| known.is_member = true);
        for name in 0..REMEMBERED_MAX {
            lookups.update(&name.to_string(), |known| known.record(&Ok(())));
        }
        assert_eq!(lookups.lock().len(), 2, "the member and the newest name remain");
        assert!(lookups.remembered("member").is_member);
    }

    #[test]
    fn an_invalid_host_name_is_an_error() {
        let reason = resolved("a name\0with a nul").unwrap_err().to_string();
        assert!(reason.starts_with("no such host name"), "{reason}");
    }
}

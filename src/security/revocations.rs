//! Checks whether certificates are revoked (`ssl.crl`, `ssl.ocsp`), on a dedicated thread.
//!
//! After a handshake has accepted a chain, each certificate is checked with its OCSP responders, if those are enabled,
//! and then with its revocation lists. A certificate whose status cannot be determined is rejected.
//!
//! Addresses are only taken from certificates that a trusted authority has issued. All connections that need the same
//! list share one fetch and its result. At most [`OCSP_REQUESTS_MAX`] OCSP requests run at once.

mod fetch;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use config::Revocation;
use futures_channel::oneshot;
use futures_lite::future;
use rustls::pki_types::{CertificateDer, UnixTime};
use tls::chain::Purpose;
use tls::revocation::{RevocationList, RevocationQuery, is_revoked, queries_for, request};
use tls::settings::StoreContents;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Mutex as Turn, Semaphore};
use tokio::time::timeout;

/// How long a cached list is used before a newer one is fetched.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of cached lists. Most authorities have one.
const LISTS_MAX: usize = 1000;
/// The maximum number of concurrent OCSP requests.
const OCSP_REQUESTS_MAX: usize = 64;
/// How long to wait for a newer list before falling back to a cached one that is still valid.
const REFRESH_WAIT: Duration = Duration::from_secs(2);
/// The delay before retrying a failed fetch.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// A chain, the peer's role, the trust store, and the channel for the result.
type Task = (
    Vec<CertificateDer<'static>>,
    Purpose,
    Arc<StoreContents>,
    oneshot::Sender<Result<(), String>>,
);

/// A handle to the thread that checks revocations.
#[derive(Clone, Debug)]
pub struct Revocations(UnboundedSender<Task>);

impl Revocations {
    /// Starts the thread. Returns `None` if revocation checks are disabled.
    pub fn start(whom: Revocation) -> Option<Revocations> {
        if whom == Revocation::Ignored {
            return None;
        }
        let (tasks, waiting) = unbounded_channel();
        let asks_responders = whom == Revocation::Responders;
        let work = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            match runtime {
                Ok(runtime) => runtime.block_on(serve(waiting, asks_responders)),
                Err(error) => tracing::error!("cannot start the revocation checker: {error}"),
            }
        };
        // Without the thread the channel is closed, so every check fails and every peer is rejected.
        if let Err(error) = thread::Builder::new().name("revocations".into()).spawn(work) {
            tracing::error!("cannot start the revocation checker: {error}");
        }
        Some(Revocations(tasks))
    }

    /// Checks that no certificate of a client's chain is revoked.
    ///
    /// # Errors
    /// A certificate is revoked, or its status cannot be determined.
    ///
    /// # Cancel safety
    /// If cancelled, a fetch in progress continues and its result is cached.
    pub async fn check(&self, chain: Vec<CertificateDer<'static>>, contents: Arc<StoreContents>) -> Result<(), String> {
        self.check_for(chain, Purpose::Client, contents).await
    }

    /// As [`Self::check`], for a peer in either role.
    pub async fn check_for(
        &self,
        chain: Vec<CertificateDer<'static>>,
        purpose: Purpose,
        contents: Arc<StoreContents>,
    ) -> Result<(), String> {
        let (answer, answered) = oneshot::channel();
        let sent = self.0.send((chain, purpose, contents, answer));
        let lost = || {
            Err(
                "cannot check whether its certificate is revoked: the revocation checker is not running, see the log"
                    .to_owned(),
            )
        };
        if sent.is_err() {
            lost()
        } else {
            answered.await.unwrap_or_else(|_| lost())
        }
    }
}

async fn serve(mut waiting: UnboundedReceiver<Task>, asks_responders: bool) {
    let responders = asks_responders.then(|| Semaphore::new(OCSP_REQUESTS_MAX));
    let asker = Arc::new(RevocationChecker {
        responders,
        lists: Mutex::default(),
    });
    while let Some((chain, purpose, contents, mut answer)) = waiting.recv().await {
        let asker = Arc::clone(&asker);
        tokio::spawn(async move {
            let judged = async { Some(asker.check_chain(&chain, purpose, &contents.trusted).await) };
            let given_up = async {
                answer.cancellation().await;
                None
            };
            if let Some(judged) = future::or(judged, given_up).await {
                // The caller may have just stopped waiting.
                drop(answer.send(judged));
            }
        });
    }
}

/// The cache entry for one revocation list.
#[derive(Default)]
struct CachedList {
    /// The last list fetched, and when.
    list: Mutex<Option<(Instant, Arc<RevocationList>)>>,
    /// The time and reason of the last failure. Locked during a fetch, so that only one runs at a time.
    failure: Turn<Option<(Instant, String)>>,
}

impl CachedList {
    /// Returns the cached list if it is still valid and younger than `age`.
    fn within(&self, age: Duration) -> Option<Arc<RevocationList>> {
        let list = self.list.lock().unwrap_or_else(PoisonError::into_inner).clone();
        list.filter(|(at, list)| at.elapsed() < age && list.is_valid(seconds()))
            .map(|(_, list)| list)
    }

    /// Fetches the list, unless another task has just fetched it or has just failed to.
    async fn fetch(&self, address: &str, issuer: &CertificateDer<'_>) -> Result<Arc<RevocationList>, String> {
        let mut failure = self.failure.lock().await;
        if let Some(list) = self.within(REFRESH_INTERVAL) {
            return Ok(list);
        }
        if let Some((at, why)) = &*failure
            && at.elapsed() < RETRY_DELAY
        {
            return Err(why.clone());
        }
        let new = fetch::list(address).await;
        let new = new.and_then(|bytes| Ok(Arc::new(RevocationList::read(&bytes, address, issuer, seconds())?)));
        *failure = new.as_ref().err().map(|why| (Instant::now(), why.clone()));
        if let Ok(list) = &new {
            *self.list.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), Arc::clone(list)));
        }
        new
    }
}

/// The cached lists, by address and issuer.
type Lists = HashMap<(Box<str>, CertificateDer<'static>), Arc<CachedList>>;

struct RevocationChecker {
    /// Limits concurrent OCSP requests. `None` if OCSP is disabled.
    responders: Option<Semaphore>,
    lists: Mutex<Lists>,
}

impl RevocationChecker {
    async fn check_chain(
        &self,
        chain: &[CertificateDer<'_>],
        purpose: Purpose,
        trusted: &[CertificateDer<'static>],
    ) -> Result<(), String> {
        for query in queries_for(chain, trusted, purpose, UnixTime::now()).map_err(|error| error.to_string())? {
            match self.check_certificate(&query).await {
                Ok(false) => {}
                Ok(true) => return Err("its certificate, or that of an issuer, is revoked".to_owned()),
                Err(why) => return Err(format!("cannot check whether its certificate is revoked: {why}")),
            }
        }
        Ok(())
    }

    /// Returns whether one certificate is revoked.
    async fn check_certificate(&self, query: &RevocationQuery) -> Result<bool, String> {
        let mut why = "it names no revocation list at an http: or file: address".to_owned();
        if let Some(places) = &self.responders {
            for address in &query.responders {
                let _place = places.acquire().await;
                let answer = fetch::ocsp_response(address, request(query)).await;
                match answer.and_then(|answer| Ok(is_revoked(&answer, query, seconds())?)) {
                    Ok(is_revoked) => return Ok(is_revoked),
                    Err(error) => why = format!("{address}: {error}"),
                }
            }
        }
        for address in &query.lists {
            match self.list(address, &query.issuer).await.map(|list| list.has(query)) {
                Ok(Some(is_revoked)) => return Ok(is_revoked),
                Ok(None) => why = format!("{address}: the list does not cover this certificate"),
                Err(error) => why = format!("{address}: {error}"),
            }
        }
        Err(why)
    }

    /// Returns the list at `address`. A stale but valid list is used if a newer one does not arrive in time.
    async fn list(&self, address: &str, issuer: &CertificateDer<'static>) -> Result<Arc<RevocationList>, String> {
        let key = (address.into(), issuer.clone());
        let known = {
            let mut lists = self.lists.lock().unwrap_or_else(PoisonError::into_inner);
            if lists.len() >= LISTS_MAX && !lists.contains_key(&key) {
                lists.clear();
            }
            Arc::clone(lists.entry(key.clone()).or_default())
        };
        if let Some(list) = known.within(REFRESH_INTERVAL) {
            return Ok(list);
        }
        let old = known.within(Duration::MAX);
        // Spawned, so that the fetch continues after the caller stops waiting.
        let new = tokio::spawn(async move { known.fetch(&key.0, &key.1).await });
        let new = async { new.await.unwrap_or_else(|error| Err(error.to_string())) };
        match old {
            None => new.await,
            Some(old) => Ok(timeout(REFRESH_WAIT, new)
                .await
                .ok()
                .and_then(Result::ok)
                .unwrap_or(old)),
        }
    }
}

fn seconds() -> i64 {
    i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX)
}

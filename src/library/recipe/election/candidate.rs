//! A candidate that stays in an election until it is dropped.
//!
//! A background task takes the election's lock, and joins the queue again whenever it has lost it. A cache of the queue
//! provides the current leader.
//!
//! Invariant: a term has ended for all its handles before its znodes are deleted.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use client::{Client, ClientError, Code};
use futures_lite::future;
use proto::record::NO_WATCH;

use super::{Participant, in_order};
use crate::background::{Background, Shared};
use crate::cache::Cache;
use crate::guard::LockGuard;
use crate::lock::{Lock, Mode};
use crate::paths::validate;
use crate::recovery::recovering;
use crate::view::Depth;

/// After a term is lost, the candidate keeps its znodes for the session timeout divided by this. That is the time which
/// [`LockGuard::lost`] promises the leader for stopping its work before another candidate can be elected.
const NOTICE_DIVISOR: i64 = 20;

/// A candidate in a leader election. It rejoins by itself after it has lost its leadership or its session. Dropping it
/// leaves the election, so stop the leader's work first.
///
/// # Examples
/// ```no_run
/// # use ringkeeper_recipe::client::{Client, ClientError};
/// use ringkeeper_recipe::Election;
///
/// # async fn example(client: &Client) -> Result<(), ClientError> {
/// let election = Election::join(client, "/shop/leader", "host-1")?;
/// let leadership = election.elected().await?;
/// println!("leading, with the fencing token {}", leadership.token());
/// leadership.lost().await;
/// println!("stop the leader's work now");
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping the candidate leaves the election"]
pub struct Election {
    /// The task that campaigns and observes the queue.
    task: Background<CandidateState>,
}

/// One term of a leader. A term that has ended never resumes. Dropping this handle does not end it.
#[derive(Clone, Debug)]
pub struct Leadership {
    guard: Arc<LockGuard>,
}

#[derive(Debug, Default)]
struct CandidateState {
    /// The first candidate in the cache.
    first: Option<Participant>,
    /// This candidate's current or last term, and its entry in the queue during that term.
    term: Option<(Leadership, Participant)>,
}

/// Ends a term when the task that holds it moves on, fails or is cancelled.
struct EndOnDrop {
    term: Leadership,
}

impl Election {
    /// Joins the election at `path` in the background. Other clients see this candidate as `name`.
    ///
    /// # Errors
    /// If `path` is invalid.
    pub fn join(client: &Client, path: &str, name: &str) -> Result<Election, ClientError> {
        validate(path)?;
        let background = client.for_background().retrying();
        let path = path.to_owned();
        let lock = Lock::new(&background, &path, Mode::Leader, name);
        let task = |shared: Arc<Shared<CandidateState>>| async move {
            let campaigning = recovering(&background, || campaign(&background, &lock, &shared));
            let observing = recovering(&background, || observe(&background, &path, &shared));
            let ended = future::or(campaigning, observing).await;
            ended.inspect_err(|error| tracing::warn!(path, %error, "left the election"))
        };
        let no_cleanup = async {};
        let handle = Background::spawn(client, CandidateState::default(), task, no_cleanup);
        Ok(Election { task: handle })
    }

    /// Returns whether this candidate is the leader. It reads the clock, so it is also right after the process was
    /// paused.
    pub fn is_leader(&self) -> bool {
        self.task.read(|state| state.leadership().is_some())
    }

    /// Returns the leader, or `None` if none is known. During an outage, another candidate remains the last known
    /// leader.
    pub fn leader(&self) -> Option<Participant> {
        self.task.read(CandidateState::leader)
    }

    /// Waits until the [leader](Election::leader) differs from `known`, and returns it.
    ///
    /// # Errors
    /// The same as [`elected`](Election::elected).
    pub async fn leader_changed(&self, known: Option<&Participant>) -> Result<Option<Participant>, ClientError> {
        let changed = self.task.when(|state| {
            let leader = state.leader();
            (leader.as_ref() != known).then_some(leader)
        });
        changed.await
    }

    /// Waits until this candidate is the leader.
    ///
    /// # Errors
    /// If the candidate has left the election: the server has rejected a request, the client is closed, or its retry
    /// policy has given up.
    pub async fn elected(&self) -> Result<Leadership, ClientError> {
        self.task.when(|state| state.leadership()).await
    }

    /// Starts `work` in each term, and drops its future when the term ends. Returns the result of the first run that
    /// finishes within its term.
    ///
    /// # Errors
    /// The same as [`elected`](Election::elected).
    pub async fn while_leader<F: Future>(
        &self,
        mut work: impl FnMut(Leadership) -> F,
    ) -> Result<F::Output, ClientError> {
        loop {
            let term = self.elected().await?;
            let mut lost = Box::pin(term.lost());
            let mut work = Box::pin(work(term.clone()));
            let while_held = future::poll_fn(|context| {
                // After a pause of the process, the clock ends the term before the background task does.
                if !term.is_held() || lost.as_mut().poll(context).is_ready() {
                    return Poll::Ready(None);
                }
                work.as_mut().poll(context).map(Some)
            });
            if let Some(result) = while_held.await
                && term.is_held()
            {
                return Ok(result);
            }
        }
    }
}

impl Leadership {
    /// Returns the fencing token, which is greater than that of every earlier term of any candidate.
    pub fn token(&self) -> i64 {
        self.guard.token()
    }

    /// Returns a znode that a transaction can check, as with [`LockGuard::znode`].
    pub fn znode(&self) -> &str {
        self.guard.znode()
    }

    /// Returns whether the term still lasts.
    pub fn is_held(&self) -> bool {
        self.guard.is_held()
    }

    /// Waits until the term has ended, as [`LockGuard::lost`] does.
    pub async fn lost(&self) {
        self.guard.lost().await;
    }

    /// Waits until the term has ended or may end within `notice`, as [`LockGuard::at_risk`] does.
    pub async fn at_risk(&self, notice: Duration) {
        self.guard.at_risk(notice).await;
    }
}

impl CandidateState {
    fn leadership(&self) -> Option<Leadership> {
        let (term, _) = self.term.as_ref()?;
        term.is_held().then(|| term.clone())
    }

    /// Returns this candidate as it appeared in its current or last term.
    fn own(&self) -> Option<Participant> {
        self.term.as_ref().map(|(_, own)| own.clone())
    }

    /// Returns whether this candidate's last term has ended, and `other` appears to have joined before it.
    fn has_ended_term_after(&self, other: Option<&Participant>) -> bool {
        let (Some((term, own)), Some(other)) = (&self.term, other) else {
            return false;
        };
        !term.is_held() && other.token <= own.token && other.session != own.session
    }

    /// Returns the current leader. The cache may be behind, so the lease decides whether this candidate leads. After
    /// this candidate's term has ended, the first cached candidate counts only if its token is higher, because any
    /// other entry is left over from that term or an earlier one.
    fn leader(&self) -> Option<Participant> {
        match &self.term {
            Some((term, own)) if term.is_held() => Some(own.clone()),
            Some((_, own)) => self.first.clone().filter(|first| first.token > own.token),
            None => self.first.clone(),
        }
    }
}

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.term.guard.revoke();
    }
}

/// Takes the election's lock for one term after another.
async fn campaign(client: &Client, lock: &Lock, shared: &Shared<CandidateState>) -> Result<Infallible, ClientError> {
    loop {
        let guard = Arc::new(lock.lock().await?);
        let term = Leadership { guard };
        let _end = EndOnDrop { term: term.clone() };
        let path = term.znode();
        let token = term.token();
        let Some(znode) = client.get(path, NO_WATCH).await? else {
            continue;
        };
        tracing::info!(path, token, token_str = %token, "became the leader");
        let own = Participant::exclusive_holder(&znode);
        shared.update(|state| state.term = Some((term.clone(), own)));

        term.lost().await;
        tracing::warn!(path, token, token_str = %token, "lost the leadership; rejoining the election");
        // Wake the waiters, for which the leader has changed.
        shared.update(|_| {});
        let notice_ms = client.timeout_ms().unwrap_or_default() / NOTICE_DIVISOR;
        client.sleep_until(client.now().plus(notice_ms)).await;
    }
}

/// Keeps track of the first candidate in the queue.
async fn observe(client: &Client, path: &str, shared: &Shared<CandidateState>) -> Result<Infallible, ClientError> {
    let cache = Cache::start(client, path, Depth::One).await?;
    loop {
        let mut first = first_candidate(&cache);
        // A first candidate whose token is not above that of our ended term usually means that the cache is behind. If
        // that candidate remains after a sync, the ensemble was set up again and its zxids have restarted. The ended
        // term must then be forgotten, or its token would hide every new leader.
        if shared.read(|state| state.has_ended_term_after(first.as_ref())) {
            let own_before_sync = shared.read(CandidateState::own);
            let is_current = is_readable(cache.sync().await)?;
            first = first_candidate(&cache);
            shared.update(|state| {
                let is_same_term = state.own() == own_before_sync;
                if is_current && is_same_term && state.has_ended_term_after(first.as_ref()) {
                    state.term = None;
                }
            });
        }
        shared.update(|state| state.first = first);
        // An unreadable queue needs no handling: `first_candidate` then finds none.
        is_readable(cache.changed().await)?;
    }
}

/// Returns whether a cache could read its root. `NoAuth` is not an error here, because the cache recovers from it by
/// itself.
fn is_readable<T>(result: Result<T, ClientError>) -> Result<bool, ClientError> {
    match result {
        Ok(_) => Ok(true),
        Err(error) if error.is(Code::NoAuth) => Ok(false),
        Err(error) => Err(error),
    }
}

fn first_candidate(cache: &Cache) -> Option<Participant> {
    let snapshot = cache.snapshot();
    // If any candidate's znode is unreadable, the leader is unknown, because it may be that candidate.
    snapshot.check_access().ok()?;
    in_order(snapshot.view()).into_iter().next()
}

//! Benchmark operations that need several requests: a whole session, a lock, and a notification to many watchers.
//!
//! Invariant: an operation's latency ends when it has achieved its purpose, such as holding the lock or notifying the
//! last watcher. Its cleanup is not part of the latency, but finishes before the operation ends.

use std::rc::Rc;
use std::time::Instant;

use futures_channel::oneshot;
use proto::record::{CreateResponse, GetChildrenResponse};

use crate::plan::{LoadError, RESPONSE_TIMEOUT};
use crate::session::{Lost, Session, record};
use crate::session_pool::{SessionPool, with_timeout};
use crate::template::{EPHEMERAL, SEQUENTIAL, children, create, delete, get, set};
use crate::workload::{Operation, Task};

/// The number of digits that the server appends to the name of a sequential znode.
const SEQUENCE_DIGITS: usize = 10;

impl SessionPool {
    /// Returns the parent znode of the lock queue.
    pub(super) fn locks(&self) -> String {
        format!("{}/locks", self.parent)
    }

    /// Returns the znode that `Operation::Notify` changes.
    pub(super) fn watched(&self) -> String {
        format!("{}/watched", self.parent)
    }

    /// Runs an operation that needs several requests, and records it.
    pub(super) async fn carry_out(self: &Rc<SessionPool>, at: usize, task: Task, due: Instant) -> Result<(), Lost> {
        let number = self.begun.replace(self.begun.get().wrapping_add(1));
        match task.operation {
            Operation::Session => {
                let request = create(format!("{}/e{number:08x}", self.parent), self.value(task), EPHEMERAL);
                let code = Session::run_once(&self.servers, at, &request, RESPONSE_TIMEOUT)
                    .await
                    .map_err(|_| Lost)?;
                self.count(task.operation, due, code, Instant::now());
                Ok(())
            }
            Operation::Lock => {
                let own = format!("{}/{number:08x}-", self.locks());
                let locked = self.lock(&self.clients[at].session, &own, due).await;
                if locked.is_err() {
                    // Remove our znode. Otherwise the next waiter would block until this session ends.
                    while self.leave_queue(&self.clients[at].session, &own).await.is_err() {}
                }
                locked
            }
            _ => self.notify(&self.clients[at].session, task, due).await,
        }
    }

    /// Takes and releases a lock with ZooKeeper's recipe. Each contender joins a queue and watches its predecessor, so
    /// that a release wakes only one.
    async fn lock(&self, session: &Session, own: &str, due: Instant) -> Result<(), Lost> {
        let answer = session
            .request(&create(own.to_owned(), &[], EPHEMERAL | SEQUENTIAL))
            .await?;
        let place = record::<CreateResponse<'_>>(&answer)?.path.into_owned();
        while let Some(before) = self.predecessor(session, &place).await? {
            let notified = session.watch(&before);
            // getData sets no watch on a znode that is already deleted, so no event would arrive.
            if session.request(&get(before.clone(), true)).await?.code != 0 {
                session.notify_watchers(&before);
            }
            notified.await.map_err(|_| Lost)?;
        }
        self.count(Operation::Lock, due, 0, Instant::now());
        session.request(&delete(place)).await.map(drop)
    }

    /// Returns the predecessor of `place` in the lock queue.
    async fn predecessor(&self, session: &Session, place: &str) -> Result<Option<String>, Lost> {
        let answer = session.request(&children(&self.locks())).await?;
        let sequence = |name: &str| name[name.len().saturating_sub(SEQUENCE_DIGITS)..].to_owned();
        let names = record::<GetChildrenResponse<'_>>(&answer)?.children;
        let before = names
            .iter()
            .filter(|name| sequence(name) < sequence(place))
            .max_by_key(|name| sequence(name));
        Ok(before.map(|name| format!("{}/{name}", self.locks())))
    }

    /// Deletes our lock znode, which is known only by its prefix.
    async fn leave_queue(&self, session: &Session, own: &str) -> Result<(), Lost> {
        let answer = session.request(&children(&self.locks())).await?;
        for name in &record::<GetChildrenResponse<'_>>(&answer)?.children {
            let place = format!("{}/{name}", self.locks());
            if place.starts_with(own) {
                session.request(&delete(place)).await?;
            }
        }
        Ok(())
    }

    /// Changes the watched znode and waits until all watchers are notified. Changes run one at a time, and the time
    /// spent waiting for the watches to be set again is part of the next one's latency.
    async fn notify(&self, session: &Session, task: Task, due: Instant) -> Result<(), Lost> {
        let _turn = self.audience_turn.acquire().await;
        let mut audience = self.audience.take();
        if audience.is_empty() {
            // The previous operation lost a connection, so the watches must be set again.
            audience = self.set_watches().await?;
        }
        let answer = session.request(&set(self.watched(), self.value(task))).await?;
        for member in audience {
            member.await.map_err(|_| Lost)?;
        }
        self.count(task.operation, due, answer.code, Instant::now());
        self.audience.replace(self.set_watches().await?);
        Ok(())
    }

    /// Sets the watch on each watcher session.
    async fn set_watches(&self) -> Result<Vec<oneshot::Receiver<()>>, Lost> {
        let watched = self.watched();
        let (notified, replies): (Vec<_>, Vec<_>) = self
            .audience_sessions()
            .map(|session| {
                let notified = session.watch(&watched);
                let replies = session.post(&get(watched.clone(), true));
                session.flush();
                (notified, replies)
            })
            .unzip();
        for answer in replies {
            if answer.await?.code != 0 {
                return Err(Lost);
            }
        }
        Ok(notified)
    }

    /// Sets the initial watches for `Operation::Notify`.
    ///
    /// # Errors
    /// If a connection is lost, or a server does not respond.
    pub async fn prepare_watchers(&self) -> Result<(), LoadError> {
        self.audience.replace(with_timeout(self.set_watches()).await?);
        Ok(())
    }
}

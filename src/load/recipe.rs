//! Operations of several requests: a whole session, a lock, an event that many wait for.
//!
//! Invariant  an operation counts when it has done what it is for: the lock is held, the last one has been told. What has to
//!            be tidied up behind that is not in its latency, and is done before it ends.

use std::rc::Rc;
use std::time::Instant;

use glommio::channels::local_channel::LocalReceiver;
use proto::record::{CreateResponse, GetChildrenResponse};

use crate::fleet::{Fleet, in_time};
use crate::plan::{LoadError, SILENCE_MAX};
use crate::session::{Lost, Session, record};
use crate::template::{EPHEMERAL, SEQUENTIAL, children, create, delete, get, set};
use crate::workload::{Operation, Task};

/// Digits that a server puts behind the name of a sequential node.
const SEQUENCE_DIGITS: usize = 10;

impl Fleet {
    /// Where locks are queued for.
    pub(super) fn locks(&self) -> String {
        format!("{}/locks", self.parent)
    }

    /// The node whose changes `Operation::Notify` tells.
    pub(super) fn watched(&self) -> String {
        format!("{}/watched", self.parent)
    }

    /// Carries out what is no single request, and counts it.
    pub(super) async fn carry_out(self: &Rc<Fleet>, at: usize, task: Task, due: Instant) -> Result<(), Lost> {
        let number = self.begun.replace(self.begun.get().wrapping_add(1));
        match task.operation {
            Operation::Session => {
                let request = create(format!("{}/e{number:08x}", self.parent), self.value(task), EPHEMERAL);
                let code = Session::visit(&self.servers, at, &request, SILENCE_MAX).await.map_err(|_| Lost)?;
                self.count(task.operation, due, code, Instant::now());
                Ok(())
            }
            Operation::Lock => {
                let own = format!("{}/{number:08x}-", self.locks());
                let locked = self.lock(&self.clients[at].session, &own, due).await;
                if locked.is_err() {
                    // Whoever stands behind it would wait for as long as its session lives.
                    while self.leave_queue(&self.clients[at].session, &own).await.is_err() {}
                }
                locked
            }
            _ => self.notify(&self.clients[at].session, task, due).await,
        }
    }

    /// ZooKeeper's recipe: a place in the queue, and a watch on the one before, so that a release wakes one.
    async fn lock(&self, session: &Session, own: &str, due: Instant) -> Result<(), Lost> {
        let answer = session.ask(&create(own.to_owned(), &[], EPHEMERAL | SEQUENTIAL)).await?;
        let place = record::<CreateResponse<'_>>(&answer)?.path.into_owned();
        while let Some(before) = self.before(session, &place).await? {
            let told = session.watch(&before);
            // getData leaves no watch on a node that has gone meanwhile, so nobody would tell.
            if session.ask(&get(before.clone(), true)).await?.code != 0 {
                session.tell(&before);
            }
            told.recv().await.ok_or(Lost)?;
        }
        self.count(Operation::Lock, due, 0, Instant::now());
        session.ask(&delete(place)).await.map(drop)
    }

    /// Who is next before a place in the queue.
    async fn before(&self, session: &Session, place: &str) -> Result<Option<String>, Lost> {
        let answer = session.ask(&children(&self.locks())).await?;
        let sequence = |name: &str| name[name.len().saturating_sub(SEQUENCE_DIGITS)..].to_owned();
        let names = record::<GetChildrenResponse<'_>>(&answer)?.children;
        let before = names.iter().filter(|name| sequence(name) < sequence(place)).max_by_key(|name| sequence(name));
        Ok(before.map(|name| format!("{}/{name}", self.locks())))
    }

    /// Removes a place whose name is known but for its number.
    async fn leave_queue(&self, session: &Session, own: &str) -> Result<(), Lost> {
        let answer = session.ask(&children(&self.locks())).await?;
        for name in &record::<GetChildrenResponse<'_>>(&answer)?.children {
            let place = format!("{}/{name}", self.locks());
            if place.starts_with(own) {
                session.ask(&delete(place)).await?;
            }
        }
        Ok(())
    }

    /// Changes the watched node and waits until all who watch it have been told. One change at a time: who comes while they
    /// begin to watch again waits, and that counts.
    async fn notify(&self, session: &Session, task: Task, due: Instant) -> Result<(), Lost> {
        let _turn = self.audience_turn.acquire_permit(1).await.map_err(|_| Lost)?;
        let mut audience = self.audience.take();
        if audience.is_empty() {
            // Somebody was lost the last time.
            audience = self.gather().await?;
        }
        let answer = session.ask(&set(self.watched(), self.value(task))).await?;
        for member in &audience {
            member.recv().await.ok_or(Lost)?;
        }
        self.count(task.operation, due, answer.code, Instant::now());
        self.audience.replace(self.gather().await?);
        Ok(())
    }

    /// Lets the audience watch.
    async fn gather(&self) -> Result<Vec<LocalReceiver<()>>, Lost> {
        let watched = self.watched();
        let (told, asked): (Vec<_>, Vec<_>) = self
            .audience_sessions()
            .map(|session| {
                let (told, asked) = (session.watch(&watched), session.post(&get(watched.clone(), true)));
                session.flush();
                (told, asked)
            })
            .unzip();
        for answer in asked {
            if answer.await?.code != 0 {
                return Err(Lost);
            }
        }
        Ok(told)
    }

    /// Lets everybody watch who will be told.
    ///
    /// # Errors
    /// When a connection is lost, or a server stays silent.
    pub async fn gather_audience(&self) -> Result<(), LoadError> {
        self.audience.replace(in_time(self.gather()).await?);
        Ok(())
    }
}

//! Barriers: a single barrier that one client opens for all, and a double barrier that a group enters and leaves
//! together.
//!
//! A single barrier is closed while its znode exists.
//!
//! A double barrier has one znode per participant. The participant that completes the group creates `ready`. The last
//! one to leave deletes it together with its own znode, so that the next group does not see it. A `ready` left behind
//! by a crashed group is ignored.
//!
//! A client gives up its session before the server expires it, so a participant's znode may still exist when the client
//! has a new session. The participant then replaces that znode, so that it is not counted twice.
//!
//! kazoo deletes `ready` as soon as it starts to leave, possibly while other participants are still entering. There are
//! two guards against that:
//!
//! - A participant watches `ready` before it arrives, so that it learns of a `ready` that exists only briefly.
//! - If a participant creates `ready` and finds that the group already had one, it deletes the new one again.
//!
//! Both guards need the zxid of the watch event, which ZooKeeper sends only since 3.9. They do not cover a lost
//! connection, or an earlier group that is still leaving the same path.

use client::internal::{Attempts, Failure, delete};
use client::path::parent;
use client::{Change, Client, ClientError, CreateMode, Events};
use futures_lite::future;
use ids::Millis;
use proto::record::{NO_WATCH, SET_WATCH};
use tree::code::Code;

use crate::acl::removal::check_may_delete;
use crate::acl::{creator_below, creator_of_root};
use crate::ephemerals::{Cleanup, Ephemerals, random_uuid};
use crate::paths::{child, validate};
use crate::recovery::waiting;
use crate::search;

/// The znode that lets all participants enter a double barrier.
const READY: &str = "ready";

/// Closes a barrier.
///
/// # Errors
/// If the server rejects a request, or this client could not open the barrier again. The latter is not checked if the
/// client has a [default ACL](client::Config::default_acl).
pub async fn close(client: &Client, path: &str) -> Result<(), ClientError> {
    validate(path)?;
    let check_acl = check_may_delete(client, parent(path));
    let (creator, checked) = Box::pin(future::zip(creator_of_root(client, path), check_acl)).await;
    let creator = creator?;
    if checked.is_err() && client.exists(path, NO_WATCH).await?.is_none() {
        return checked;
    }
    creator.ensure(path, CreateMode::Persistent).await?;
    client.note_created(path);
    Ok(())
}

/// Opens a barrier, which releases all waiters.
///
/// # Errors
/// If the server rejects a request.
pub async fn open(client: &Client, path: &str) -> Result<(), ClientError> {
    client.remove(path).await
}

/// Waits until the barrier is open. Returns `None` if `deadline` passes first.
///
/// # Errors
/// If the server rejects a request.
pub async fn wait(client: &Client, path: &str, deadline: Option<Millis>) -> Result<Option<()>, ClientError> {
    until_deleted(&waiting(client, deadline), path, deadline).await
}

/// Waits until the znode does not exist. Returns `None` if the deadline passes first.
pub(super) async fn until_deleted(
    client: &Client,
    path: &str,
    deadline: Option<Millis>,
) -> Result<Option<()>, ClientError> {
    loop {
        let mut change = client.next_change();
        change.include(path);
        if client.exists(path, SET_WATCH).await?.is_none() {
            return Ok(Some(()));
        }
        if !change.wait_until(deadline).await {
            return Ok(None);
        }
    }
}

/// A barrier at which a group waits twice: until all participants have arrived, and until all have finished.
pub struct DoubleBarrier {
    client: Client,
    path: String,
    members: u32,
    owner: String,
}

/// A waiting participant's znode, which can outlast a session of its client.
struct Arrival {
    path: String,
    /// The zxid of the znode's first creation, once that is known.
    czxid: Option<i64>,
    cleanup: Cleanup,
}

/// The result of waiting for the rest of the group.
enum WaitOutcome {
    Admitted,
    TimedOut,
    SessionEnded,
}

impl DoubleBarrier {
    /// Creates a handle for a barrier with `members` participants.
    pub fn new(client: &Client, path: &str, members: u32, owner: &str) -> DoubleBarrier {
        DoubleBarrier {
            client: client.clone(),
            path: path.to_owned(),
            members,
            owner: owner.to_owned(),
        }
    }

    fn ready_path(&self) -> String {
        child(&self.path, READY)
    }

    /// Waits until all participants have arrived. If `deadline` passes first, withdraws and returns `None`.
    /// A participant that arrives while the others are inside is admitted too.
    ///
    /// # Errors
    /// If the server rejects a request, or every attempt loses its connection.
    ///
    /// # Cancel safety
    /// If the future is dropped, or after an error, the participant withdraws in the background.
    pub async fn enter(&self, deadline: Option<Millis>) -> Result<Option<Ephemerals>, ClientError> {
        validate(&self.path)?;
        self.waiting(deadline).arrive(deadline).await
    }

    /// Returns a copy for a wait. An outage is limited by the connect timeout if the wait has a deadline, and by the
    /// retry policy otherwise.
    fn waiting(&self, deadline: Option<Millis>) -> DoubleBarrier {
        DoubleBarrier::new(&waiting(&self.client, deadline), &self.path, self.members, &self.owner)
    }

    /// Creates this participant's znode and waits for the group. Starts again whenever the session ends.
    async fn arrive(&self, deadline: Option<Millis>) -> Result<Option<Ephemerals>, ClientError> {
        let client = &self.client;
        let ready = self.ready_path();
        let events = client.events();
        client.prepare_lease();
        let mut arrival = self.new_arrival();
        loop {
            // Set the watch first, because our arrival may complete the group.
            let ready_stat = client.exists(&ready, SET_WATCH).await?;
            if let Some(znode) = Ephemerals::create_or_replace(client, &arrival.path, self.owner.as_bytes()).await? {
                let arrival_zxid = *arrival.czxid.get_or_insert(znode.token());
                // A `ready` that was created before we arrived belongs to an earlier group.
                let is_after_arrival = |zxid: i64| arrival_zxid < zxid;
                let was_notified = take_creations(&events, &ready).into_iter().any(is_after_arrival);
                let saw_ready = was_notified || ready_stat.is_some_and(|stat| is_after_arrival(stat.czxid));

                let outcome = self
                    .wait_for_group(znode.session(), arrival_zxid, saw_ready, &events, deadline)
                    .await?;
                match outcome {
                    WaitOutcome::Admitted => {
                        arrival.cleanup.disarm();
                        return Ok(Some(znode));
                    }
                    WaitOutcome::TimedOut => {
                        arrival.cleanup.disarm();
                        self.withdraw(&znode).await;
                        return Ok(None);
                    }
                    WaitOutcome::SessionEnded => {}
                }
            }
            self.prepare_next_session(&mut arrival).await?;
        }
    }

    /// Updates `arrival` after its session has ended. Its znode may still exist, because the server expires it later.
    async fn prepare_next_session(&self, arrival: &mut Arrival) -> Result<(), ClientError> {
        self.client.sync(&arrival.path).await?;
        match self.client.exists(&arrival.path, NO_WATCH).await? {
            Some(stat) => arrival.czxid = arrival.czxid.or(Some(stat.czxid)),
            // The znode existed and is gone now. Arrive again under a new name, because a group that is leaving may
            // still wait for the old name to disappear.
            None if arrival.czxid.is_some() => *arrival = self.new_arrival(),
            // The znode was never seen. Keep the name, because the previous session's create may still take effect, and
            // a second name would then count this participant twice.
            None => {}
        }
        Ok(())
    }

    /// Waits for `ready`, or creates it, as the participant that has arrived with the transaction `arrival_zxid`.
    async fn wait_for_group(
        &self,
        session: i64,
        arrival_zxid: i64,
        mut saw_ready: bool,
        events: &Events,
        deadline: Option<Millis>,
    ) -> Result<WaitOutcome, ClientError> {
        let client = &self.client;
        let ready = self.ready_path();
        let mut attempts = Attempts::default();
        while client.session() == Some(session) {
            let mut change = client.next_change();
            change.include(&ready);
            // Check the events too, because a participant may have entered, left and deleted `ready` before we read it.
            let creations = take_creations(events, &ready);
            if !creations.is_empty() {
                saw_ready = true;
            }
            let ready_stat = client.exists(&ready, SET_WATCH).await?;
            if saw_ready || ready_stat.is_some_and(|stat| arrival_zxid < stat.czxid) {
                return Ok(WaitOutcome::Admitted);
            }

            if let Some(stat) = ready_stat {
                if self.is_occupied(stat.czxid).await? {
                    return Ok(WaitOutcome::Admitted);
                }
                // All participants that this `ready` admitted have crashed.
                client.remove(&ready).await?;
                continue;
            }

            let participant_count = self.children().await?.len();
            if participant_count >= self.members as usize {
                saw_ready = self.create_ready(arrival_zxid, events, &mut attempts).await?;
                continue;
            }
            let has_changed = change.wait_until(deadline).await;
            if !has_changed {
                return Ok(WaitOutcome::TimedOut);
            }
        }
        Ok(WaitOutcome::SessionEnded)
    }

    /// Creates `ready`, as the participant that has arrived with the transaction `arrival_zxid`. Returns whether
    /// `ready` was created: false if it already exists, or the outcome is unknown.
    async fn create_ready(
        &self,
        arrival_zxid: i64,
        events: &Events,
        attempts: &mut Attempts,
    ) -> Result<bool, ClientError> {
        let ready = self.ready_path();
        attempts.check_limit()?;
        let check_acl = check_may_delete(&self.client, &self.path);
        let (creator, ()) = Box::pin(future::try_zip(creator_below(&self.client, &self.path), check_acl)).await?;
        let created = match creator.create(&ready, &[], CreateMode::Persistent).await {
            Ok((_, stat)) => stat.czxid,
            Err(Failure::Code(code)) if code != Code::NodeExists => {
                return Err(ClientError::refused(code, &ready));
            }
            Err(Failure::ConnectionLoss) => {
                attempts.count_and_wait(&self.client).await?;
                return Ok(false);
            }
            Err(_) => return Ok(false),
        };

        // If another `ready` was created between our arrival and our own `ready`, the group was already admitted, and a
        // kazoo participant has deleted that first one. Delete ours too. The kazoo participant would otherwise mistake
        // it for a participant's znode, and wait for it to leave.
        let creations = take_creations(events, &ready);
        let was_created_before = creations.iter().any(|zxid| (arrival_zxid..created).contains(zxid));
        if was_created_before {
            self.client.remove(&ready).await?;
        }
        Ok(true)
    }

    /// Lists the barrier's children, without the server's own znode at the root.
    async fn children(&self) -> Result<Vec<String>, ClientError> {
        let mut names = self.client.children(&self.path, NO_WATCH).await?.unwrap_or_default();
        names.retain(|name| name != "zookeeper");
        Ok(names)
    }

    fn new_arrival(&self) -> Arrival {
        let path = child(&self.path, &random_uuid(&self.client));
        Arrival {
            cleanup: Cleanup::remove_in_any_session(&self.client, &path),
            path,
            czxid: None,
        }
    }

    /// Deletes a participant's znode. If its session was given up, the next session does that in the background.
    async fn withdraw(&self, znode: &Ephemerals) {
        let cleanup = Cleanup::remove_in_any_session(&self.client, &znode.paths()[0]);
        znode.remove().await;
        if znode.has_session() {
            cleanup.disarm();
        }
    }

    /// Returns whether a participant is present that arrived before the transaction `czxid`.
    async fn is_occupied(&self, czxid: i64) -> Result<bool, ClientError> {
        let mut names = self.children().await?;
        names.retain(|name| name != READY);
        let paths: Vec<String> = names.iter().map(|name| child(&self.path, name)).collect();
        let earlier = search::position(&self.client, &paths, |member| member.czxid < czxid).await?;
        Ok(earlier.is_some())
    }

    /// Leaves the barrier, and waits until all participants have left. `place` is the znode that
    /// [`enter`](DoubleBarrier::enter) has returned.
    ///
    /// # Errors
    /// If the server rejects a request.
    pub async fn leave(&self, place: &Ephemerals) -> Result<(), ClientError> {
        self.waiting(None).depart(place).await
    }

    /// Deletes our znode in the order that lets each participant watch only one other, and waits for the rest.
    async fn depart(&self, znode: &Ephemerals) -> Result<(), ClientError> {
        let client = &self.client;
        // The group consists of the participants in the first listing. Later arrivals belong to the next group, so we
        // do not wait for them.
        let mut group: Option<Vec<String>> = None;
        loop {
            let mut names = self.children().await?;
            names.retain(|name| name != READY);
            names.sort_unstable();
            match &group {
                Some(group) => names.retain(|name| group.binary_search(name).is_ok()),
                None => group = Some(names.clone()),
            }

            let own_position = names.iter().position(|name| name == znode.name());
            let awaited = match (own_position, &names[..]) {
                (_, []) => return Ok(()),
                // We are the last participant.
                (Some(_), [_]) => {
                    let ops = vec![delete(znode.paths()[0].as_str()), delete(self.ready_path())];
                    // The multi fails if a kazoo client left first and already deleted `ready`.
                    if client.multi(ops).await.is_err() {
                        self.withdraw(znode).await;
                    }
                    return Ok(());
                }
                // The lowest participant stays until all others are gone.
                (Some(0), [.., highest]) => highest,
                (Some(_), [lowest, ..]) => {
                    self.withdraw(znode).await;
                    lowest
                }
                (None, [lowest, ..]) => lowest,
            };
            until_deleted(client, &child(&self.path, awaited), None).await?;
        }
    }
}

/// Takes all waiting events, and returns the zxid of each creation of `path` among them, or -1 if it is unknown.
fn take_creations(events: &Events, path: &str) -> Vec<i64> {
    std::iter::from_fn(|| events.take())
        .filter(|event| event.change == Change::Created && *event.path == *path)
        .map(|event| event.zxid)
        .collect()
}

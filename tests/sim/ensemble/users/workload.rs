//! The workload of a recipe client. It repeats one round until the faults have ended and it has completed enough
//! rounds.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;

use client::{Client, ClientError};
use futures_lite::future;
use proto::record::NO_WATCH;
use recipe::barrier::DoubleBarrier;
use recipe::counter::{Counter, Form};
use recipe::election::Leadership;
use recipe::ephemerals::Ephemerals;
use recipe::lock::{Lock, Mode};
use recipe::queue::{PRIORITY, Queue};
use recipe::semaphore::{Layout, Semaphore};
use recipe::topic::{Retention, Topic};
use recipe::view::{Depth, View, ZnodeChange};
use recipe::{Cache, Election};
use support::wire::code::SYSTEM_ERROR;

use super::{ClientBug, MESSAGE_ID_STEP, ROOT, Recipe, RecipeEvent, RecipeSetup, cache};
use crate::network::NodeId;

/// The number of rounds that a client must complete after the last fault.
const ROUNDS_TO_FINISH: usize = 3;

/// The number of low bits of an id that hold the client's node, so that no two clients use the same id.
const NODE_BITS: u32 = 8;

/// The most messages that a publisher sends together.
const MESSAGES_MAX: u64 = 6;

/// The result of a put that is not an increment.
const NO_RESULT: i64 = 0;
/// How long a client waits at the barrier.
const BARRIER_TIMEOUT_MS: i64 = 5_000;
/// How long a worker waits for a queue item.
const TAKE_TIMEOUT_MS: i64 = 2_000;
/// How long a reader waits for the next message of the topic.
const READ_TIMEOUT_MS: i64 = 200;
/// A holder works until the very end of its lease, without advance notice.
const NO_NOTICE_MS: i64 = 0;

/// The state shared between a workload and its process.
#[derive(Clone, Default)]
pub struct EventSink {
    /// The events that the process has not reported yet.
    pub events: Rc<RefCell<Vec<RecipeEvent>>>,
    /// Whether all faults have ended.
    pub is_quiet: Rc<Cell<bool>>,
}

impl EventSink {
    /// Records an event that is happening now.
    pub fn record(&self, event: RecipeEvent) {
        self.events.borrow_mut().push(event);
    }
}

type Outcome = Result<(), ClientError>;

/// Runs rounds of the recipe until the client has finished.
pub async fn run_workload(setup: RecipeSetup, node: NodeId, client: Client, sink: EventSink) {
    let mut quiet_rounds = 0;
    // Start from a random id, so that a restarted process does not reuse its predecessor's ids.
    let first_serial = client.random() >> 24;
    let mut id = (first_serial << NODE_BITS) as i64 | node as i64;
    while quiet_rounds < ROUNDS_TO_FINISH {
        let was_quiet = sink.is_quiet.get();
        // Each round uses a new id.
        id += 1 << NODE_BITS;
        match round(setup, node, id, &client, &sink).await {
            // A full disk causes this error. The checks of replies fail if no disk may be full.
            Err(ClientError::Refused { code: SYSTEM_ERROR, .. }) => {}
            Err(ClientError::Refused { code, path }) => panic!("the request for {path} failed with {code}"),
            _ if was_quiet => quiet_rounds += 1,
            _ => {}
        }
        sleep_up_to(&client, 100).await;
    }
    sink.record(RecipeEvent::Finished);
}

async fn sleep_up_to(client: &Client, max_ms: u64) {
    let pause_ms = client.random() % max_ms;
    client.sleep_until(client.now().plus(pause_ms.cast_signed())).await;
}

/// Uses the recipe once. With a queue or a topic, clients on even nodes produce, and the others consume.
async fn round(setup: RecipeSetup, node: NodeId, id: i64, client: &Client, sink: &EventSink) -> Outcome {
    let owner = format!("n{node}");
    let is_producer = node.is_multiple_of(2);
    match setup.recipe {
        Recipe::Lock => hold_lock(Mode::Exclusive, &owner, client, sink).await,
        Recipe::Election => hold_lock(Mode::Leader, &owner, client, sink).await,
        Recipe::Semaphore => hold_lease(&owner, client, sink).await,
        Recipe::Counter => increment(id, client, sink).await,
        Recipe::Queue if is_producer => push_item(id, &owner, client, sink).await,
        Recipe::Queue => work_on_item(&mut Queue::new(client, ROOT, &owner), client, sink).await,
        Recipe::Topic if is_producer => publish(id, client, sink).await,
        Recipe::Topic => read_topic(client, sink).await,
        Recipe::Cache => follow_cache(setup, client, sink).await,
        Recipe::Candidate => {
            let election = Election::join(client, ROOT, &owner)?;
            run_for_election(&election, client, sink).await
        }
        Recipe::Barrier => {
            let barrier = DoubleBarrier::new(client, ROOT, setup.users as u32, &owner);
            pass_barrier(&barrier, client, sink).await
        }
    }
}

/// Acquires the lock, uses it and releases it.
async fn hold_lock(mode: Mode, owner: &str, client: &Client, sink: &EventSink) -> Outcome {
    let lock = Lock::new(client, ROOT, mode, owner);
    let held = lock.acquire(None).await?.expect("there is no deadline");
    use_lock(client, &held, sink).await;
    Ok(())
}

/// Acquires a lease of the semaphore, uses it and releases it.
async fn hold_lease(owner: &str, client: &Client, sink: &EventSink) -> Outcome {
    let leases = Recipe::Semaphore.holders_max() as u32;
    let semaphore = Semaphore::new(client, ROOT, leases, Layout::Curator, owner);
    let held = semaphore.acquire(None).await?.expect("there is no deadline");
    use_lock(client, &held, sink).await;
    Ok(())
}

/// Adds one to the counter, as the operation with this id.
async fn increment(id: i64, client: &Client, sink: &EventSink) -> Outcome {
    sink.record(RecipeEvent::PutStarted { id });
    let result = Counter::new(client, &format!("{ROOT}/c"), Some(Form::Long))
        .change(|value| Some(value + 1))
        .await?;
    sink.record(RecipeEvent::PutDone { id, result });
    Ok(())
}

/// Pushes a queue item whose data is `id`.
async fn push_item(id: i64, owner: &str, client: &Client, sink: &EventSink) -> Outcome {
    sink.record(RecipeEvent::PutStarted { id });
    let data = id.to_string();
    Queue::new(client, ROOT, owner)
        .push(&[data.as_bytes()], PRIORITY)
        .await?;
    sink.record(RecipeEvent::PutDone { id, result: NO_RESULT });
    Ok(())
}

/// Publishes a few messages, whose data are ids from `first_id` on. A reported offset is checked like one that was read.
async fn publish(first_id: i64, client: &Client, sink: &EventSink) -> Outcome {
    let count = 1 + client.random() % MESSAGES_MAX;
    let ids: Vec<i64> = (0..count.cast_signed())
        .map(|index| first_id + index * MESSAGE_ID_STEP)
        .collect();
    for &id in &ids {
        sink.record(RecipeEvent::PutStarted { id });
    }

    let texts: Vec<String> = ids.iter().map(i64::to_string).collect();
    let messages: Vec<&[u8]> = texts.iter().map(String::as_bytes).collect();
    let mut unreported = ids.into_iter();
    let report = |offsets: &[Option<i64>]| {
        for (offset, id) in offsets.iter().zip(&mut unreported) {
            sink.record(RecipeEvent::PutDone { id, result: NO_RESULT });
            if let Some(offset) = *offset {
                sink.record(RecipeEvent::Reads { offset, id });
            }
        }
    };
    let mut topic = Topic::new(client, ROOT, Retention::default());
    topic.publish_all(&messages, report).await
}

/// Waits at the barrier, and leaves it again shortly after all clients have arrived.
async fn pass_barrier(barrier: &DoubleBarrier, client: &Client, sink: &EventSink) -> Outcome {
    sink.record(RecipeEvent::Arrives);
    // Use a deadline, because clients that have finished no longer arrive.
    let deadline = client.now().plus(BARRIER_TIMEOUT_MS);
    if let Some(place) = barrier.enter(Some(deadline)).await? {
        sink.record(RecipeEvent::Enters);
        sleep_up_to(client, 50).await;
        barrier.leave(&place).await?;
    }
    sink.record(RecipeEvent::Leaves);
    Ok(())
}

/// Returns the id that is the data of a queue item or a message.
fn parse_id(data: &[u8]) -> i64 {
    String::from_utf8_lossy(data)
        .parse()
        .expect("all items and messages are numbers")
}

/// Stays in the critical section while the lock is certainly held, and then sends a write that may arrive late.
async fn use_lock(client: &Client, held: &Ephemerals, sink: &EventSink) {
    let token = held.token();
    let work = async {
        for _ in 0..1 + client.random() % 4 {
            sink.record(RecipeEvent::InCriticalSection { token });
            sleep_up_to(client, 60).await;
        }
    };

    let at_risk = async {
        // Whatever the result, the lock is no longer certainly held.
        let _ = held.until_at_risk(NO_NOTICE_MS).await;
    };
    future::or(pin!(at_risk), pin!(work)).await;

    let is_same_session = client.session() == Some(held.session());
    let is_certain = is_same_session && client.lives_until().is_some_and(|until| client.now() < until);
    if client.random().is_multiple_of(4) {
        // Simulate a write that is delayed on its way to the resource, or a process that is paused at this point.
        let delay_max_ms = if sink.is_quiet.get() { 100 } else { 8_000 };
        sleep_up_to(client, delay_max_ms).await;
        sink.record(RecipeEvent::Writes {
            token,
            is_certain: false,
        });
    } else if is_certain {
        sink.record(RecipeEvent::Writes { token, is_certain });
    }
    held.remove().await;
}

/// Takes a queue item, works on it, and either completes it or puts it back.
async fn work_on_item(queue: &mut Queue, client: &Client, sink: &EventSink) -> Outcome {
    let Some(item) = queue.take(Some(client.now().plus(TAKE_TIMEOUT_MS))).await? else {
        return Ok(());
    };
    let item_id = parse_id(&item.data);
    let token = item.taken.token();
    let work = async {
        sink.record(RecipeEvent::Works { item_id, token });
        sleep_up_to(client, 100).await;
        sink.record(RecipeEvent::Works { item_id, token });
    };

    let at_risk = async {
        // Whatever the result, the claim on the item is no longer certain.
        let _ = item.taken.until_at_risk(NO_NOTICE_MS).await;
    };
    future::or(pin!(at_risk), pin!(work)).await;
    if client.random().is_multiple_of(4) {
        item.put_back().await;
    } else {
        match item.done().await {
            Ok(true) => sink.record(RecipeEvent::Done { item_id }),
            // The claim was lost, so another worker may have the item.
            Ok(false) => {}
            Err(ClientError::ConnectionLoss) => sink.record(RecipeEvent::MaybeDone { item_id }),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Reads all messages of the topic from the beginning.
async fn read_topic(client: &Client, sink: &EventSink) -> Outcome {
    let topic = Topic::new(client, ROOT, Retention::default());
    let mut offset = 0;
    loop {
        let deadline = client.now().plus(READ_TIMEOUT_MS);
        let messages = topic.read_many(offset, usize::MAX, Some(deadline)).await?;
        if messages.is_empty() {
            return Ok(());
        }
        for message in messages {
            assert_eq!(message.offset, offset, "no message is deleted, so none may be skipped");
            let id = parse_id(&message.data);
            sink.record(RecipeEvent::Reads { offset, id });
            offset += 1;
        }
    }
}

/// Keeps one cache until the faults have ended. After each write, waits until the cache has that write.
async fn follow_cache(setup: RecipeSetup, client: &Client, sink: &EventSink) -> Outcome {
    let cached = Cache::start(client, ROOT, Depth::All).await?;
    let mut copy = cached.snapshot().view().clone();
    let mut is_last_round = false;
    while !is_last_round {
        is_last_round = sink.is_quiet.get();

        // A plain read fails at an unreadable znode.
        let may_hide = setup.bug != Some(ClientBug::TornRead);
        let written = match cache::advance(client, may_hide).await {
            // No generation is known to be written, so there is nothing to wait for.
            Err(ClientError::ConnectionLoss | ClientError::SessionExpired) => 0,
            written => written?,
        };
        catch_up(&cached, &mut copy, written, sink).await;

        if setup.bug == Some(ClientBug::TornRead) {
            let read = View::read(client, ROOT, Depth::All, NO_WATCH).await?;
            sink.record(RecipeEvent::Cached {
                generations: cache::generations(&read),
            });
        }
        sleep_up_to(client, 300).await;
    }
    Ok(())
}

/// Applies the changes of `cached` to `copy` until that has `generation`, and reports each consistent state.
async fn catch_up(cached: &Cache, copy: &mut View, generation: i64, sink: &EventSink) {
    while cache::generations(copy).into_iter().max().unwrap_or(0) < generation {
        for change in cached.changed().await.expect("a cache recovers from every fault") {
            match change {
                ZnodeChange::Created(path, znode) | ZnodeChange::Updated(path, znode) => copy.0.insert(path, znode),
                ZnodeChange::Deleted(path, _) => copy.0.remove(&path),
            };
        }

        let snapshot = cached.snapshot();
        if snapshot.is_consistent() && snapshot.check_access().is_ok() {
            let generations = cache::generations(copy);
            sink.record(RecipeEvent::Cached { generations });
        }
    }
}

/// Stays in the election until one term has lasted long enough, and reports each leader.
async fn run_for_election(election: &Election, client: &Client, sink: &EventSink) -> Outcome {
    let lead = |term: Leadership| async move {
        let token = term.token();
        for _ in 0..1 + client.random() % 20 {
            assert_eq!(election.leader().map(|leader| leader.token), Some(token));
            sink.record(RecipeEvent::InCriticalSection { token });
            sink.record(RecipeEvent::Writes {
                token,
                is_certain: true,
            });
            sleep_up_to(client, 100).await;
        }
    };

    let observe = async {
        let mut leader = None;
        loop {
            leader = election.leader_changed(leader.as_ref()).await?;
            if let Some(leader) = &leader {
                sink.record(RecipeEvent::SeesLeader { token: leader.token });
            }
        }
    };

    future::or(election.while_leader(lead), observe)
        .await
        .expect("an election recovers from every fault");
    Ok(())
}

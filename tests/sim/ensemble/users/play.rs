//! What a user does: again and again the same, until all is well and it has done enough.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;

use client::error::ClientError;
use client::handle::Client;
use futures_lite::future;
use recipe::barrier::DoubleBarrier;
use recipe::counter::{Counter, Form};
use recipe::ephemerals::Ephemerals;
use recipe::lock::{Lock, Mode};
use recipe::queue::{PRIORITY, Queue};
use recipe::semaphore::{Layout, Semaphore};
use recipe::topic::{Retention, Topic};

use super::{ROOT, Recipe, Usage, Use};
use crate::network::NodeId;

/// Rounds since all is well with which a user has done enough.
const ENOUGH: usize = 3;

/// How a user speaks to its process.
#[derive(Clone)]
pub struct Told {
    /// What it does.
    pub uses: Rc<RefCell<Vec<Use>>>,
    /// Whether all is well.
    pub is_quiet: Rc<Cell<bool>>,
}

type Outcome = Result<(), ClientError>;

/// See the head of the file.
pub async fn play(usage: Usage, node: NodeId, client: Client, told: Told) {
    let mut done = 0;
    // Another process of the same node is another user.
    let mut next = (client.random() >> 24 << 8) as i64 | node as i64;
    while done < ENOUGH {
        let was_quiet = told.is_quiet.get();
        // What one more round puts in has a number of its own.
        next += 256;
        let round = round(usage, node, next, &client, &told);
        if let Err(ClientError::Refused { code, path }) = round.await {
            panic!("{path} is refused with {code}");
        }
        done += usize::from(was_quiet);
        sleep(&client, 100).await;
    }
    told.tell(Use::Finished);
}

async fn sleep(client: &Client, most_ms: u64) {
    let pause_ms = client.random() % most_ms;
    client.sleep_until(client.now().plus(pause_ms.cast_signed())).await;
}

async fn round(usage: Usage, node: NodeId, id: i64, client: &Client, told: &Told) -> Outcome {
    let owner = format!("n{node}");
    match usage.recipe {
        Recipe::Lock | Recipe::Election => {
            let mode = if usage.recipe == Recipe::Lock { Mode::Exclusive } else { Mode::Leader };
            let lock = Lock::new(client, ROOT, mode, &owner);
            act(client, &lock.acquire(None).await?.expect("it waits for ever"), told).await;
            Ok(())
        }
        Recipe::Semaphore => {
            let leases = usage.recipe.at_once() as u32;
            let semaphore = Semaphore::new(client, ROOT, leases, Layout::Curator, &owner);
            act(client, &semaphore.acquire(None).await?.expect("it waits for ever"), told).await;
            Ok(())
        }
        Recipe::Counter => {
            told.tell(Use::Puts { of: id });
            let result =
                Counter::new(client, &format!("{ROOT}/c"), Some(Form::Long)).change(|now| Some(now + 1)).await?;
            told.tell(Use::Put { of: id, result });
            Ok(())
        }
        Recipe::Queue if node.is_multiple_of(2) => {
            told.tell(Use::Puts { of: id });
            Queue::new(client, ROOT, &owner).push(&[id.to_string().as_bytes()], PRIORITY).await?;
            told.tell(Use::Put { of: id, result: 0 });
            Ok(())
        }
        Recipe::Queue => work(&mut Queue::new(client, ROOT, &owner), client, told).await,
        Recipe::Topic if node.is_multiple_of(2) => {
            told.tell(Use::Puts { of: id });
            Topic::new(client, ROOT, Retention::default()).publish(id.to_string().as_bytes()).await?;
            told.tell(Use::Put { of: id, result: 0 });
            Ok(())
        }
        Recipe::Topic => read(client, told).await,
        Recipe::Barrier => {
            let barrier = DoubleBarrier::new(client, ROOT, usage.users as u32, &owner);
            told.tell(Use::Comes);
            // Who has done enough does not come again.
            let give_up = client.now().plus(5_000);
            if let Some(place) = barrier.enter(Some(give_up)).await? {
                told.tell(Use::Enters);
                sleep(client, 50).await;
                barrier.leave(&place).await?;
            }
            told.tell(Use::Goes);
            Ok(())
        }
    }
}

/// Does what only the holder may, as long as that is certain, and sends something that arrives later.
async fn act(client: &Client, held: &Ephemerals, told: &Told) {
    let of = held.token();
    let acts = async {
        for _ in 0..1 + client.random() % 4 {
            told.tell(Use::Acts { of });
            sleep(client, 60).await;
        }
    };
    let ended = async {
        // Refused or not, it is no longer certain.
        let _ = held.in_danger(0).await;
    };
    future::or(pin!(ended), pin!(acts)).await;
    let is_sure =
        client.session() == Some(held.session()) && client.lives_until().is_some_and(|until| client.now() < until);
    if client.random().is_multiple_of(4) {
        // On its way to what it writes to something takes long, or the process stood still just here.
        sleep(client, if told.is_quiet.get() { 100 } else { 8_000 }).await;
        told.tell(Use::Writes { of, is_sure: false });
    } else if is_sure {
        told.tell(Use::Writes { of, is_sure });
    }
    held.remove().await;
}

/// Works on an item, and takes it out or gives it back.
async fn work(queue: &mut Queue, client: &Client, told: &Told) -> Outcome {
    let Some(item) = queue.take(Some(client.now().plus(2_000))).await? else { return Ok(()) };
    let of = std::str::from_utf8(&item.data).ok().and_then(|text| text.parse().ok()).expect("all items are numbers");
    let by = item.taken.token();
    let works = async {
        told.tell(Use::Works { of, by });
        sleep(client, 100).await;
        told.tell(Use::Works { of, by });
    };
    let ended = async {
        let _ = item.taken.in_danger(0).await;
    };
    future::or(pin!(ended), pin!(works)).await;
    if client.random().is_multiple_of(4) {
        item.put_back().await;
    } else {
        match item.done().await {
            Ok(true) => told.tell(Use::Done { of }),
            Ok(false) => {}
            Err(ClientError::Unknown) => told.tell(Use::Perhaps { of }),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Reads everything that there is, from the beginning.
async fn read(client: &Client, told: &Told) -> Outcome {
    let topic = Topic::new(client, ROOT, Retention::default());
    let mut offset = 0;
    while let Some(message) = topic.read(offset, Some(client.now().plus(200))).await? {
        let of = std::str::from_utf8(&message.data).ok().and_then(|text| text.parse().ok()).expect("a number");
        told.tell(Use::Reads { offset: message.offset, of });
        offset = message.offset + 1;
    }
    Ok(())
}

//! The threads of one generator. All get the same orders, and their results are merged on the calling thread, which
//! sends no load.

use std::thread::{self, JoinHandle};

use async_channel::{Receiver, Sender, unbounded};
use runtime::task_limit::explain_thread;

use crate::count::SecondStats;
use crate::fault::Faults;
use crate::host::StealTimer;
use crate::outcome::MixResult;
use crate::plan::{Access, Load, LoadError, Share};
use crate::totals::Collector;
use crate::worker::{Event, Order, Round, Worker};

/// Running threads with open sessions. Dropping it ends them, and waits until they have closed their sessions.
pub(crate) struct Team<'l> {
    load: &'l Load,
    orders: Vec<Sender<Order>>,
    /// It has no limit, but a thread sends one event per second, and this end takes them at once.
    events: Receiver<(usize, Event)>,
    alive: Sender<()>,
    threads: Vec<JoinHandle<()>>,
}

impl<'l> Team<'l> {
    /// Starts the threads of the generator with this number, and waits until they have opened their sessions.
    pub(crate) async fn start(load: &'l Load, access: &Access, generator: u32) -> Result<Team<'l>, LoadError> {
        let (event_sender, events) = unbounded();
        let (alive, is_alive) = unbounded();
        let mut team = Team {
            load,
            orders: Vec::new(),
            events,
            alive,
            threads: Vec::new(),
        };
        for thread in 0..load.threads {
            let (order_sender, orders) = unbounded();
            let worker = Worker {
                load: load.clone(),
                access: access.clone(),
                share: Share {
                    index: generator * load.threads + thread,
                    count: load.total_threads(),
                },
                orders,
                events: event_sender.clone(),
                alive: is_alive.clone(),
            };
            let spawned = thread::Builder::new().name("load".to_owned()).spawn(|| worker.run());
            team.threads
                .push(spawned.map_err(explain_thread).map_err(LoadError::Thread)?);
            team.orders.push(order_sender);
        }
        drop(event_sender);
        team.wait(|_, _| {}).await?;
        Ok(team)
    }

    /// Has all threads carry out `order`.
    pub(crate) async fn execute(&self, order: Order) -> Result<(), LoadError> {
        self.send(&order);
        self.wait(|_, _| {}).await
    }

    /// Measures one round with its faults, and passes each second to `on_second`.
    pub(crate) async fn measure(&self, round: Round, on_second: impl Fn(&SecondStats)) -> Result<MixResult, LoadError> {
        let load = self.load;
        let faults = Faults::begin(&load.faults, load.prepare_fault, &load.stop).map_err(LoadError::Thread)?;
        let steal = StealTimer::start();
        let mut collector = Collector::new(round.begin, &load.servers, self.threads.len(), load.log.clone());
        let mut sessions = vec![Vec::new(); self.threads.len()];
        let mut generator_share: f64 = 0.0;

        self.send(&Order::Measure(round.clone()));
        let on_event = |thread, event| match event {
            Event::Second(interval) => {
                collector.on_interval(thread, interval);
                while let Some(second) = collector.next_second() {
                    on_second(&second);
                }
            }
            Event::Measured(measured) => {
                collector.on_end(thread, &measured.recorder);
                generator_share = generator_share.max(measured.cpu_share);
                sessions[thread] = measured.sessions;
            }
            Event::Done(_) => {}
        };
        self.wait(on_event).await?;

        Ok(MixResult {
            mix: round.mix,
            pace: round.pace,
            count: collector.finish(),
            threads: load.threads,
            generator_share,
            steal_percent: steal.percent(),
            steps: faults.steps(),
            sessions: sessions.concat(),
        })
    }

    fn send(&self, order: &Order) {
        for thread in &self.orders {
            thread
                .try_send(order.clone())
                .expect("a thread lives as long as its team");
        }
    }

    /// Waits until every thread is done, or one has failed. Passes the other events to `on_event`.
    async fn wait(&self, mut on_event: impl FnMut(usize, Event)) -> Result<(), LoadError> {
        let mut busy = self.threads.len();
        while busy > 0 {
            match self.events.recv().await.expect("a thread lives as long as its team") {
                (_, Event::Done(result)) => {
                    result?;
                    busy -= 1;
                }
                (thread, event) => on_event(thread, event),
            }
        }
        Ok(())
    }
}

impl Drop for Team<'_> {
    fn drop(&mut self) {
        self.alive.close();
        for thread in self.threads.drain(..) {
            // A panic has been printed already.
            drop(thread.join());
        }
    }
}

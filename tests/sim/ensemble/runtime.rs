//! The `Runtime` through which the production log tasks spawn tasks and sleep in a simulated server.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use server::log::Runtime;

use crate::schedule::Micros;

/// A spawned task.
pub type Task = Pin<Box<dyn Future<Output = ()>>>;

/// Collects spawn and timer requests until the server process takes them.
#[derive(Clone, Default)]
pub struct SimRuntime(Rc<RefCell<Inner>>);

#[derive(Default)]
struct Inner {
    tasks: Vec<Task>,
    timers: Vec<(u64, Micros)>,
    next_token: u64,
    /// The pending sleeps, by timer token.
    sleeping: BTreeMap<u64, Option<Waker>>,
}

impl SimRuntime {
    /// Takes the tasks that are waiting to be started.
    pub fn take_tasks(&self) -> Vec<Task> {
        std::mem::take(&mut self.0.borrow_mut().tasks)
    }

    /// Takes the timers that are waiting to be set, as tokens (above zero) and delays.
    pub fn take_timers(&self) -> Vec<(u64, Micros)> {
        std::mem::take(&mut self.0.borrow_mut().timers)
    }

    /// Wakes the task that sleeps on the timer `token`.
    pub fn on_timer(&self, token: u64) {
        let waker = self.0.borrow_mut().sleeping.remove(&token).flatten();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// A pending sleep. Dropping it cancels the wake-up.
struct Sleep(SimRuntime, u64);

impl Drop for Sleep {
    fn drop(&mut self) {
        self.0.0.borrow_mut().sleeping.remove(&self.1);
    }
}

impl Runtime for SimRuntime {
    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.0.borrow_mut().tasks.push(Box::pin(task));
    }

    async fn sleep(&self, time: Duration) {
        let sleep = {
            let inner = &mut *self.0.borrow_mut();
            inner.next_token += 1;
            let token = inner.next_token;
            inner.timers.push((token, time.as_micros() as Micros));
            inner.sleeping.insert(token, None);
            Sleep(self.clone(), token)
        };
        poll_fn(|context| match self.0.borrow_mut().sleeping.get_mut(&sleep.1) {
            Some(waker) => {
                *waker = Some(context.waker().clone());
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
        .await;
    }
}

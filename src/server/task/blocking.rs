//! Calls that block: each on a thread of its own, so that whoever waits can give up.
//!
//! Bound      [`CALLS_MAX`] at once; one more fails. A call that hangs does so long after its caller has given up.

use std::sync::Arc;
use std::thread;

use futures_channel::oneshot;

/// Threads that wait at once.
const CALLS_MAX: usize = 32;

/// Calls of one kind.
#[derive(Debug, Default)]
pub(super) struct Blocking {
    /// Each call holds a clone.
    under_way: Arc<()>,
}

impl Blocking {
    /// Makes a call on a thread of this name.
    ///
    /// # Errors
    /// Why it was not made.
    ///
    /// # Cancel safety
    /// Cancelled, the call goes on for nobody.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        name: &str,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, String> {
        if Arc::strong_count(&self.under_way) > CALLS_MAX {
            return Err(format!("none of {CALLS_MAX} others has had an answer yet"));
        }
        let ((answer, answered), under_way) = (oneshot::channel(), Arc::clone(&self.under_way));
        let work = move || {
            // Nobody waits any more where the caller has given up.
            drop(answer.send(call()));
            drop(under_way);
        };
        thread::Builder::new().name(name.to_owned()).spawn(work).map_err(|error| error.to_string())?;
        answered.await.map_err(|_| "it has crashed".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use glommio::LocalExecutor;

    #[test]
    fn calls_are_bounded() {
        let blocking = Blocking::default();
        let hanging: Vec<Arc<()>> = (0..CALLS_MAX).map(|_| Arc::clone(&blocking.under_way)).collect();
        let called = || LocalExecutor::default().run(async { blocking.call("test", || 7).await });
        assert!(called().is_err());
        drop(hanging);
        assert_eq!(called(), Ok(7));
    }
}

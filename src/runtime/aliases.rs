//! Names from earlier releases, in which glommio was the only driver. New code uses [`Executor`](crate::Executor).

use glommio::{LocalExecutor, LocalExecutorBuilder};

use crate::{RuntimeError, glommio_driver};

/// Returns a builder for an executor of the layout plan.
pub fn builder(planned: &tuning::Executor) -> Result<LocalExecutorBuilder, RuntimeError> {
    glommio_driver::builder(planned).map_err(RuntimeError::of_glommio)
}

/// Creates an executor on this thread. The builder alone decides whether it polls.
pub fn make(builder: LocalExecutorBuilder, _polls: bool) -> Result<LocalExecutor, RuntimeError> {
    glommio_driver::make(builder).map_err(RuntimeError::of_glommio)
}

/// Runs a future on an executor.
pub fn run<T>(executor: &LocalExecutor, future: impl Future<Output = T>) -> T {
    glommio_driver::run(executor, true, future)
}

#[doc(hidden)]
impl<Q, A> crate::request_channel::RequestChannel<Q, A> {
    pub async fn ask(&self, body: Q) -> Option<A> {
        self.request(body).await
    }
}

#[doc(hidden)]
impl crate::notify::Notify {
    pub fn ring(&self) {
        self.notify();
    }
}

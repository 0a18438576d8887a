//! Old names of renamed methods, which must keep compiling. New code uses the current names.

use metrics::{Counter, Metrics};

use crate::Shared;

#[doc(hidden)]
impl Shared {
    pub fn count_copy(&self, counter: Counter) {
        self.counters.count_admin(counter);
    }

    pub fn copies(&self) -> Metrics {
        self.admin_metrics()
    }
}

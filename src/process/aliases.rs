//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use metrics::{Counter, Metrics};

use crate::dump::{DumpEntry, ThreadDump};
use crate::shared::Shared;

#[doc(hidden)]
impl Shared {
    pub fn count_copy(&self, counter: Counter) {
        self.counters.count_admin(counter);
    }

    pub fn copies(&self) -> Metrics {
        self.admin_metrics()
    }
}

#[doc(hidden)]
impl ThreadDump {
    pub fn tell(&self, signal: &str) {
        self.log(signal);
    }

    pub fn enrol(&self, roles: String) -> DumpEntry {
        self.register(roles)
    }
}

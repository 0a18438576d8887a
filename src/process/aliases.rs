//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use crate::dump::{DumpEntry, ThreadDump};

#[doc(hidden)]
impl ThreadDump {
    pub fn tell(&self, signal: &str) {
        self.log(signal);
    }

    pub fn enrol(&self, roles: String) -> DumpEntry {
        self.register(roles)
    }
}

//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use std::time::Duration;

use crate::outcome::{MixResult, SessionHealth};
use crate::workload::Pace;

#[doc(hidden)]
impl SessionHealth {
    pub fn on_return(self, has_expired: bool) -> SessionHealth {
        self.on_reconnect(has_expired)
    }
}

#[doc(hidden)]
impl MixResult {
    pub fn doubt(&self) -> Option<String> {
        self.generator_warning()
    }
}

#[doc(hidden)]
impl Pace {
    pub fn rest(self) -> Duration {
        self.mean_interval()
    }
}

//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use std::time::Duration;

use crate::outcome::{MixResult, SessionHealth};
use crate::workload::Pace;

#[doc(hidden)]
impl SessionHealth {
    /// The old name of [`SessionHealth::on_reconnect`].
    pub fn on_return(self, has_expired: bool) -> SessionHealth {
        self.on_reconnect(has_expired)
    }
}

#[doc(hidden)]
impl MixResult {
    /// The old name of [`MixResult::generator_warning`].
    pub fn doubt(&self) -> Option<String> {
        self.generator_warning()
    }
}

#[doc(hidden)]
impl Pace {
    /// The old name of [`Pace::mean_interval`].
    pub fn rest(self) -> Duration {
        self.mean_interval()
    }
}

//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

#![allow(non_upper_case_globals, reason = "the constants stand in for enum variants")]

use crate::auth::AuthOutcome;
use crate::login::SaslState;

#[doc(hidden)]
impl AuthOutcome {
    pub const Forgotten: AuthOutcome = AuthOutcome::Cleared;
}

#[doc(hidden)]
impl SaslState {
    pub const Away: SaslState = SaslState::Verifying;

    pub const Over: SaslState = SaslState::Finished;
}

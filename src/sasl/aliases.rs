//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

#![allow(non_upper_case_globals, reason = "the constants stand in for enum variants")]

use crate::digest_md5::{AuthenticatedUser, Exchange};
use crate::gssapi::GssContext;
use crate::packet::Status;
use crate::sys::GssError;

#[doc(hidden)]
impl Exchange {
    pub fn judge<'p>(&self, token: &[u8], password: impl Fn(&str) -> Option<&'p str>) -> Option<AuthenticatedUser> {
        self.verify(token, password)
    }
}

#[doc(hidden)]
impl GssContext {
    pub fn agree(&self, offer: &[u8]) -> Result<Vec<u8>, GssError> {
        self.accept_offer(offer)
    }
}

#[doc(hidden)]
impl Status {
    pub const Underway: Status = Status::InProgress;
}

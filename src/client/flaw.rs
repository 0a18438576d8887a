//! Mistakes that clients make, for the simulator: whoever judges what is built on a session has to find them.

use std::borrow::Cow;

use proto::record::Request;

use crate::core::{Failure, Reply};
use crate::znodes::parent;

/// See the head of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// What was under way when a connection was lost is asked for again, though it may have been done.
    RepeatsBlindly,
    /// The parent's data is watched in the place of a node's.
    WatchesTheParent,
}

impl Flaw {
    /// Whether the client asks again.
    pub fn repeats(self, answer: &Result<Reply, Failure>) -> bool {
        self == Flaw::RepeatsBlindly && *answer == Err(Failure::Unknown)
    }

    /// What is asked for in the place of a request.
    pub fn tampered<'r>(self, request: &Request<'r>) -> Option<Request<'r>> {
        let mut request = request.clone();
        let path = match &mut request {
            Request::GetData(get) if get.watch => &mut get.path,
            Request::Exists(exists) if exists.watch => &mut exists.path,
            _ => return None,
        };
        *path = Cow::Owned(parent(path).to_owned());
        (self == Flaw::WatchesTheParent).then_some(request)
    }
}

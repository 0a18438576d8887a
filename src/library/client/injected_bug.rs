//! Client bugs that the simulator injects, to verify that its recipe checkers detect them.

use std::borrow::Cow;

use proto::record::Request;

use crate::core::{Failure, Reply};
use crate::path::parent;

/// A typical client bug that the simulator can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedClientBug {
    /// Retries a request after a connection loss, although it may already have been applied.
    RepeatsBlindly,
    /// Watches the parent's data instead of the znode's.
    WatchesTheParent,
}

impl InjectedClientBug {
    /// Returns whether the client retries the request after this result.
    pub fn repeats(self, answer: &Result<Reply, Failure>) -> bool {
        self == InjectedClientBug::RepeatsBlindly && *answer == Err(Failure::ConnectionLoss)
    }

    /// Returns the altered request to send instead, if this bug alters it.
    pub fn tampered<'r>(self, request: &Request<'r>) -> Option<Request<'r>> {
        if self != InjectedClientBug::WatchesTheParent {
            return None;
        }

        let mut request = request.clone();
        let path = match &mut request {
            Request::GetData(get) if get.watch => &mut get.path,
            Request::Exists(exists) if exists.watch => &mut exists.path,
            _ => return None,
        };
        *path = Cow::Owned(parent(path).to_owned());
        Some(request)
    }
}

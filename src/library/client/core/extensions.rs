//! Keeps Ringkeeper's extensions away from servers that would misread them.
//!
//! Ringkeeper has the extensions. ZooKeeper, which may serve the same session after a reconnect or behind a proxy,
//! skips the bytes after a record and rejects an unknown opcode. Nothing is known of other servers: ClickHouse Keeper
//! takes such bytes for the next request.
//!
//! The handshake identifies the first two without a further request, in every release and through any proxy. Its
//! password is either computed from the session's id, or starts with the prefix of Ringkeeper's secret passwords.
//!
//! Invariant: a request is adapted when it is sent, because it may have been submitted before its server was known.

use ids::SessionId;
use tree::code::Code;
use tree::password::{self, SECRET_PREFIX};

use super::frames::remove_suffix;
use super::pending::{Extension, UnsentRequest};
use super::{Core, Failure};

impl Core {
    /// Removes the extension from a request, unless the current server is known to handle it.
    ///
    /// # Errors
    /// If the request has no meaning without its extension.
    pub(super) fn adapt_to_server(&self, unsent: &mut UnsentRequest) -> Result<(), Failure> {
        match unsent.extension {
            None => {}
            Some(_) if self.is_server_known() => {}
            Some(Extension::Suffix { len }) => remove_suffix(&mut unsent.frame, len),
            Some(Extension::Control) => return Err(Failure::Code(Code::Unimplemented.to_i32())),
        }
        Ok(())
    }

    /// Returns whether the last handshake was answered by Ringkeeper or ZooKeeper.
    pub(crate) fn is_server_known(&self) -> bool {
        self.established.is_some_and(|session| {
            let is_computed = session.password == password::computed(SessionId::new(session.id));
            is_computed || session.password.starts_with(&SECRET_PREFIX)
        })
    }
}

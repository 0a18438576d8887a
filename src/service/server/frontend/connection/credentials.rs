//! What a connection's client has proved about itself.
//!
//! Invariant: the identities are replaced as a whole and never changed in place, so that a queued request keeps those
//! that it arrived with. Their total size is bounded.

use std::net::IpAddr;
use std::sync::Arc;

use security::login::SaslState;
use status::report::java_address;
use tree::acl::Identity;

/// Maximum total size of one connection's identities. Each auth packet may add one, and every ACL with an `auth` entry
/// copies them.
const IDENTITIES_MAX_BYTES: usize = 16 * 1024;

/// A client's identities, and the state of its SASL exchange.
pub(crate) struct Credentials {
    identities: Arc<[Identity]>,
    login: SaslState,
}

/// The result of adding identities.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AddOutcome {
    /// The client has at least one new identity.
    Added,
    /// The client had all of them already.
    AlreadyPresent,
    /// They would exceed the size limit, so none was added.
    OverLimit,
}

impl Credentials {
    /// Creates the credentials of a new client, whose only identity is its address.
    pub(super) fn of_address(address: IpAddr) -> Credentials {
        let identity = Identity::new("ip", &java_address(address));
        Credentials {
            identities: Arc::from([identity]),
            login: SaslState::default(),
        }
    }

    /// Returns the current identities.
    pub(super) fn identities(&self) -> &Arc<[Identity]> {
        &self.identities
    }

    /// Returns whether the client has an identity of this scheme.
    pub(crate) fn has_scheme(&self, scheme: &str) -> bool {
        self.identities.iter().any(|identity| &*identity.scheme == scheme)
    }

    /// Adds the identities that the client does not have yet, unless that would exceed the size limit.
    pub(super) fn add_identities(&mut self, mut added: Vec<Identity>) -> AddOutcome {
        added.retain(|identity| !self.identities.contains(identity));
        if size_bytes(&self.identities) + size_bytes(&added) > IDENTITIES_MAX_BYTES {
            return AddOutcome::OverLimit;
        }
        if added.is_empty() {
            return AddOutcome::AlreadyPresent;
        }
        self.identities = self.identities.iter().cloned().chain(added).collect();
        AddOutcome::Added
    }

    /// Removes all identities, including the client's address.
    pub(crate) fn clear_identities(&mut self) {
        self.identities = Arc::from([]);
    }

    /// Returns the state of the SASL exchange, to advance it.
    pub(crate) fn login_mut(&mut self) -> &mut SaslState {
        &mut self.login
    }

    /// Returns whether another thread is verifying the client's Kerberos ticket.
    pub(crate) fn is_verifying(&self) -> bool {
        matches!(self.login, SaslState::Verifying)
    }
}

fn size_bytes(identities: &[Identity]) -> usize {
    let size = |identity: &Identity| size_of::<Identity>() + identity.scheme.len() + identity.id.len();
    identities.iter().map(size).sum()
}

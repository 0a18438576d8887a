//! Derives the settings of the link role from a member's configuration.

use config::Membership;
use net::dns::KnownNames;
use process::error::RunError;
use security::certificates::Certificates;

use super::{ACCEPTED_MAX, Endpoint, LinkSettings, LinkTls};

/// Builds the settings of the link role.
///
/// # Errors
/// The certificates cannot be loaded.
pub fn link_settings(membership: &Membership) -> Result<LinkSettings, RunError> {
    let tls = match &membership.tls {
        Some(rules) => {
            let certificates = Certificates::start(rules.stores.clone(), "members");
            Some(LinkTls {
                rules: rules.clone(),
                certificates: certificates.map_err(|error| RunError::Fatal(error.to_string()))?,
            })
        }
        None => None,
    };
    let me = membership.me();
    let host = (!membership.listen.on_all_addresses).then(|| me.host.clone());
    let endpoint = |port| vec![Endpoint { host: host.clone(), port }];
    Ok(LinkSettings {
        tls,
        election: endpoint(me.election_port),
        quorum: endpoint(me.quorum_port),
        bind_retries: membership.listen.bind_retries,
        keepalive: membership.listen.keep_alive,
        login: membership.login.clone(),
        accepted_max: ACCEPTED_MAX,
        names: KnownNames::default(),
    })
}

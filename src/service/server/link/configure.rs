//! Derives the settings of the link role from a member's configuration.

use std::time::Duration;

use config::Membership;
use net::dns::KnownNames;
use process::error::RunError;
use security::certificates::Certificates;

use super::{ACCEPTED_MAX, Endpoint, LinkSettings, LinkTls, ObserverMasterSettings};

/// Builds the settings of the link role.
///
/// # Errors
/// The certificates cannot be loaded.
pub fn link_settings(membership: &Membership) -> Result<LinkSettings, RunError> {
    let tls = match &membership.tls {
        Some(rules) => {
            let started = Certificates::start(rules.stores.clone(), "members");
            let certificates = started.map_err(|error| RunError::Fatal(error.to_string()))?;
            Some(LinkTls {
                rules: rules.clone(),
                certificates,
            })
        }
        None => None,
    };

    let me = membership.me();
    let host = (!membership.listen.on_all_addresses).then(|| me.host.clone());
    let endpoint = |port| {
        vec![Endpoint {
            host: host.clone(),
            port,
        }]
    };

    Ok(LinkSettings {
        tls,
        election: endpoint(me.election_port),
        quorum: endpoint(me.quorum_port),
        observer_master: observer_master(membership),
        bind_retries: membership.listen.bind_retries,
        keepalive: membership.listen.keep_alive,
        login: membership.login.clone(),
        accepted_max: ACCEPTED_MAX,
        names: KnownNames::default(),
    })
}

/// Returns the settings of the observer master port, if the member has one.
fn observer_master(membership: &Membership) -> Option<ObserverMasterSettings> {
    Some(ObserverMasterSettings {
        port: membership.observer_master_port?,
        connect_timeout: Duration::from_millis(membership.election.connect_timeout_ms.into()),
        // After this time, the leader and the observer have given up on each other anyway.
        stall_max: Duration::from_millis(membership.init_limit_ms.max(membership.sync_limit_ms)),
    })
}

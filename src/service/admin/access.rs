//! Authorization on the admin port: whether a caller may use a route.
//!
//! Invariant: the admin port shows and does nothing that the client port would refuse the same caller.
//!
//! The exception is an *administrator*: a caller that may read the server's files, a super user, or a caller that may
//! write `/zookeeper/config`. By default only a super user can grant that permission, unlike any on the root.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use config::{Config, LocalSettings};
use hyper::header::HOST;
use hyper::{HeaderMap, StatusCode};
use security::auth::schemes;
use status::command::FourLetterCommand;
use status::roles::Mode;
use status::status_report::StatusReport;
use tls::settings::ClientAuth;
use tokio::time::sleep;
use tree::acl::{Acl, AclList, Identity, perms};
use tree::scheme::Schemes;

use crate::caller::{Caller, Header};
use crate::owner::OwnerKey;
use crate::tls::{Certificate, Peer};
use crate::{AdminState, host_name, query_current_status, query_status};

/// The pause between two checks whether a member has joined a leader.
const LEADER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What the checks of callers need besides the configuration.
pub struct AccessState {
    pub(super) owner_key: OwnerKey,
    /// The ACL of `/zookeeper/config` in the server's last status report, which is at most a few seconds old while the
    /// server responds. It lets the web page work while it does not.
    config_acl: Mutex<AclList>,
}

impl Default for AccessState {
    /// Starts with the ACL of a new tree, which applies until the data is loaded.
    fn default() -> AccessState {
        AccessState {
            owner_key: OwnerKey::default(),
            config_acl: Mutex::new(AclList::anyone(perms::READ)),
        }
    }
}

impl AccessState {
    /// Records the ACL of `/zookeeper/config` in a status report.
    pub(super) fn on_report(&self, report: &StatusReport) {
        *self.config_acl.lock().unwrap_or_else(PoisonError::into_inner) = report.config_acl.clone();
    }

    /// Returns the ACL of `/zookeeper/config` in the last status report.
    pub(super) fn config_acl(&self) -> AclList {
        self.config_acl.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// What a caller needs for a route. Each level includes the checks of the levels before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Access {
    /// Nothing. Probes and scrapers use these routes, under any host name and on the metrics port too.
    Public,
    /// A known host name. These routes return statistics and change nothing.
    Status,
    /// What the client port requires for `cli top`: its authentication, and permission to read `/zookeeper/config`.
    /// These routes reveal nodes, paths, clients, members or settings.
    Data,
    /// A request that no other web site caused, and for a command, its entry in the whitelist of the client port. These
    /// routes change nodes or statistics.
    Change,
    /// An administrator. These routes return or replace the whole tree, or disconnect clients.
    Root,
}

/// Why a request is rejected. The first three texts are ZooKeeper's.
#[derive(Debug, thiserror::Error)]
pub(super) enum Denied {
    #[error("Auth info is missing for the command")]
    MissingHeader,
    #[error("Not authenticated")]
    InvalidHeader,
    #[error("Not authorized")]
    NoAdministrator,
    #[error(
        "the host name of this request is rejected to prevent DNS rebinding: use the server's IP address, or add the \
         name to ringkeeper.admin.hostNames"
    )]
    UnknownHost,
    #[error(
        "ringkeeper.admin.loopbackOnly=true allows only health checks and metrics from other hosts: connect through \
         127.0.0.1, or set it to false"
    )]
    NotLoopback,
    #[error("cross-site requests cannot make changes: enter the URL directly")]
    CrossSite,
    #[error("admin.needClientAuth=true requires a client certificate for this request: use HTTPS with one")]
    NoAdminCertificate,
    #[error(
        "authentication required: clients of this server need a certificate. Present one that ssl.trustStore accepts \
         (admin.needClientAuth), or the super user's password (superDigest)"
    )]
    NoClientCertificate,
    #[error(
        "authentication required: clients of this server must authenticate with {0}. Present such credentials here, or \
         the super user's password (superDigest)"
    )]
    NoEnforcedScheme(String),
    #[error(
        "authentication required: the ACL of /zookeeper/config restricts who may see clients and members. Present \
         credentials that it allows, or the super user's password (superDigest)"
    )]
    NoConfigPermission,
    #[error("{0} is not in the whitelist: add it to 4lw.commands.whitelist, or present the super user's password")]
    NotWhitelisted(&'static str),
    #[error("the server is not responding")]
    Unavailable,
}

impl Denied {
    /// Returns the HTTP status for this rejection on a route of the level `access`.
    pub(super) fn status(&self, access: Access) -> StatusCode {
        match self {
            Denied::NoAdministrator | Denied::NotLoopback | Denied::CrossSite | Denied::NotWhitelisted(_) => {
                StatusCode::FORBIDDEN
            }
            // On root routes, an administrator's password overrides the check of the host name. Those routes therefore
            // fall through to 401, which asks for credentials.
            Denied::UnknownHost if access != Access::Root => StatusCode::FORBIDDEN,
            Denied::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::UNAUTHORIZED,
        }
    }

    /// Whether a browser should ask for a password.
    pub(super) fn accepts_password(&self) -> bool {
        matches!(
            self,
            Denied::NoClientCertificate | Denied::NoEnforcedScheme(_) | Denied::NoConfigPermission
        )
    }
}

/// The parts of a request that determine its access.
pub(super) struct AccessRequest<'r> {
    pub peer: &'r Peer,
    pub caller: &'r Caller,
    pub headers: &'r HeaderMap,
    /// The short name of the request's command, if it is one.
    pub word: Option<&'static str>,
}

/// Checks a request against the current configuration.
pub(super) async fn authorize(
    admin: &AdminState,
    config: &Config,
    attempt: &AccessRequest<'_>,
    access: Access,
) -> Result<(), Denied> {
    if access == Access::Public {
        return Ok(());
    }

    check_origin(config, attempt, access)?;

    let caller = attempt.caller;
    if caller.is_super() {
        return Ok(());
    }
    let admission = admit(config, attempt, access);
    let is_admitted = admission.is_ok();
    let Err(denied) = admission.and_then(|()| check_permissions(admin, config, attempt, access)) else {
        return Ok(());
    };

    let may_be_administrator = caller.has("digest") || (is_admitted && !caller.identities.is_empty());
    if !may_be_administrator {
        return Err(denied);
    }
    // A permission that was just revoked must not apply, so the last report is too old.
    let report = query_current_status(admin, FourLetterCommand::Ruok).await;
    let config_acl = report.ok_or(Denied::Unavailable)?.config_acl;
    if may_write_config(&schemes(config), &config_acl, &caller.identities, is_admitted) {
        Ok(())
    } else {
        Err(denied)
    }
}

/// Whether a caller may see and do everything, given the ACL of `/zookeeper/config`.
pub(super) fn is_administrator(config: &Config, caller: &Caller, config_acl: &AclList) -> bool {
    let is_admitted = meets_client_port_rules(&config.local, caller).is_ok();
    caller.is_super() || may_write_config(&schemes(config), config_acl, &caller.identities, is_admitted)
}

/// Checks that the client port would allow the same to an admitted caller that is no administrator.
fn check_permissions(
    admin: &AdminState,
    config: &Config,
    attempt: &AccessRequest<'_>,
    access: Access,
) -> Result<(), Denied> {
    if access == Access::Root {
        return Err(Denied::NoAdministrator);
    }
    let config_acl = admin.access.config_acl();
    if access >= Access::Data && !schemes(config).allow(&config_acl, perms::READ, &attempt.caller.identities) {
        return Err(Denied::NoConfigPermission);
    }
    match attempt.word {
        Some(word) if access == Access::Change && !config.local.whitelist.allows(word) => {
            Err(Denied::NotWhitelisted(word))
        }
        _ => Ok(()),
    }
}

/// Runs the checks that apply even to an administrator: where the request comes from, and how it authenticates.
fn check_origin(config: &Config, attempt: &AccessRequest<'_>, access: Access) -> Result<(), Denied> {
    let AccessRequest {
        peer,
        caller,
        headers,
        word,
    } = *attempt;
    let settings = &config.local.admin;
    let is_restricted = settings.is_loopback_only && !is_loopback(peer.address);
    // Health checks that were written for ZooKeeper use `ruok`.
    if is_restricted && word != Some("ruok") {
        return Err(Denied::NotLoopback);
    }
    if access == Access::Root {
        match caller.header {
            Header::Missing => return Err(Denied::MissingHeader),
            Header::Invalid | Header::Basic => return Err(Denied::InvalidHeader),
            Header::Explicit => {}
        }
    }
    let lacks_certificate = settings.needs_certificate && peer.certificate == Certificate::None;
    if access >= Access::Data && lacks_certificate {
        return Err(Denied::NoAdminCertificate);
    }
    if access >= Access::Change && is_cross_site(headers) {
        return Err(Denied::CrossSite);
    }

    Ok(())
}

/// Runs the checks from which an administrator is exempt: the host name, and the rules of the client port.
fn admit(config: &Config, attempt: &AccessRequest<'_>, access: Access) -> Result<(), Denied> {
    // The host name is checked against DNS rebinding. The check is unnecessary with TLS, because a rebinding site
    // cannot complete a handshake under its own name. It is also unnecessary with a `sasl` identity, because such a
    // site knows no password of the login file. A `digest` identity proves nothing, since any password gives one.
    let rules_out_rebinding = attempt.peer.is_tls || attempt.caller.has("sasl");
    if !rules_out_rebinding && !has_safe_host(attempt.headers, config, access) {
        return Err(Denied::UnknownHost);
    }
    match access {
        Access::Public | Access::Status => Ok(()),
        Access::Data | Access::Change | Access::Root => meets_client_port_rules(&config.local, attempt.caller),
    }
}

/// Whether the browser reports that another web site caused the request.
fn is_cross_site(headers: &HeaderMap) -> bool {
    let site = headers.get("sec-fetch-site");
    site.is_some_and(|site| site != "same-origin" && site != "none")
}

/// Returns whether the `Host` header rules out DNS rebinding. A request without the header passes, because browsers
/// always send it.
fn has_safe_host(headers: &HeaderMap, config: &Config, access: Access) -> bool {
    let Some(host) = headers.get(HOST) else {
        return true;
    };
    let host = host.to_str().unwrap_or_default();
    // Container health checks use the service name, a single label. No internet site can have such a name.
    let is_health_check = access == Access::Status && host_name::is_single_label(host);
    host_name::is_known(host, config) || is_health_check
}

/// Logs a warning if every caller on other hosts is an administrator, or can become one. Imported or restored data can
/// have such an ACL.
pub(super) async fn warn_if_exposed(admin: Arc<AdminState>) {
    let settings = &admin.config.local.admin;
    let Some(address) = settings.address.filter(|address| !is_loopback(address.ip())) else {
        return;
    };
    let has_root_routes = settings.snapshot_enabled || settings.restore_enabled || settings.balance_enabled;
    let is_protected = settings.needs_certificate || settings.is_loopback_only;
    if !has_root_routes || is_protected {
        return;
    }

    let config_acl = loop {
        // A member knows the current ACL only after it has joined a leader.
        match query_status(&admin, FourLetterCommand::Ruok).await {
            Some(report) if report.mode != Mode::Idle => break report.config_acl,
            _ => sleep(LEADER_POLL_INTERVAL).await,
        }
    };
    if schemes(&admin.config).allow(&config_acl, perms::WRITE | perms::ADMIN, &[]) {
        tracing::warn!(
            "the admin port {address} is reachable from other hosts, and any client may change /zookeeper/config, so \
             any caller can download or replace all data. Leave world:anyone only the permission `r` on that znode \
             and do not use skipACL, or set admin.serverAddress=127.0.0.1"
        );
    }
}

/// Checks that the client port would serve this caller.
pub(super) fn meets_client_port_rules(local: &LocalSettings, caller: &Caller) -> Result<(), Denied> {
    if needs_client_certificate(local, caller.address) && !caller.has("x509") {
        return Err(Denied::NoClientCertificate);
    }
    let enforced = &local.auth.enforced_schemes;
    // Every client connection has an `ip` identity.
    if enforced.is_empty() || enforced.iter().any(|scheme| &**scheme == "ip" || caller.has(scheme)) {
        return Ok(());
    }
    Err(Denied::NoEnforcedScheme(enforced.join(" or ")))
}

/// Whether every client port that `address` can reach requires a certificate.
fn needs_client_certificate(local: &LocalSettings, address: IpAddr) -> bool {
    let addresses = &local.client_addresses;
    let is_local_only = !addresses.is_empty() && addresses.iter().copied().all(is_loopback);
    let reaches_plain_port = local.client_port != 0 && (!is_local_only || is_loopback(address));
    let Some(tls) = &local.tls else { return false };
    !reaches_plain_port && tls.stores.rules.client_auth == ClientAuth::Need
}

fn is_loopback(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}

/// Whether a caller that has an identity may write `/zookeeper/config`. An entry with the hash of its password also
/// replaces the admission, because HTTP callers cannot use Kerberos.
fn may_write_config(schemes: &Schemes, config_acl: &AclList, identities: &[Identity], is_admitted: bool) -> bool {
    if is_admitted {
        return !identities.is_empty() && schemes.allow(config_acl, perms::WRITE, identities);
    }
    let is_callers_password =
        |entry: &Acl| &*entry.scheme == "digest" && identities.contains(&Identity::new("digest", &entry.id));
    let mut writers = config_acl.iter().filter(|entry| entry.perms & perms::WRITE != 0);
    writers.any(is_callers_password)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADMITTED: bool = true;
    const NOT_ADMITTED: bool = false;

    fn bob_may_write(entry: Acl, is_admitted: bool) -> bool {
        let bob = [Identity::new("digest", "bob:x"), Identity::new("sasl", "bob")];
        may_write_config(&Schemes::default(), &AclList::new(&[entry]), &bob, is_admitted)
    }

    #[test]
    fn only_the_write_permission_makes_an_administrator() {
        let others = perms::ALL & !perms::WRITE;
        assert!(bob_may_write(Acl::new(perms::WRITE, "sasl", "bob"), ADMITTED));
        assert!(!bob_may_write(Acl::new(perms::WRITE, "sasl", "eve"), ADMITTED));
        assert!(!bob_may_write(Acl::new(others, "sasl", "bob"), ADMITTED));
        assert!(!bob_may_write(Acl::new(others, "digest", "bob:x"), NOT_ADMITTED));
    }

    #[test]
    fn only_an_entry_with_the_password_replaces_the_admission() {
        assert!(bob_may_write(Acl::new(perms::WRITE, "digest", "bob:x"), NOT_ADMITTED));
        assert!(!bob_may_write(Acl::new(perms::ALL, "digest", "bob:y"), NOT_ADMITTED));
        assert!(!bob_may_write(Acl::new(perms::ALL, "sasl", "bob"), NOT_ADMITTED));
        assert!(!bob_may_write(Acl::new(perms::ALL, "world", "anyone"), NOT_ADMITTED));
    }
}

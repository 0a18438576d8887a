//! Authorization on the admin port: whether a caller may use a route.
//!
//! Invariant: the admin port shows and does nothing that the client port would refuse the same caller.
//!
//! The exception is an *administrator*: a caller that may read the server's files, a super user, or a caller to whose
//! own identities the root's ACL grants all permissions. An entry for `world:anyone` makes no caller an administrator.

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
#[derive(Default)]
pub struct AccessState {
    pub(super) owner_key: OwnerKey,
    last_acls: Mutex<LastAcls>,
}

/// The ACLs in the server's last status report, which is at most a few seconds old while the server responds. They let
/// the web page work while it does not.
#[derive(Clone)]
pub(super) struct LastAcls {
    pub root: AclList,
    pub config: AclList,
}

impl Default for LastAcls {
    /// Returns the ACLs of a new tree, which stand in until the data is loaded.
    fn default() -> LastAcls {
        LastAcls {
            root: AclList::open(),
            config: AclList::anyone(perms::READ),
        }
    }
}

impl AccessState {
    /// Records the ACLs of a status report.
    pub(super) fn on_report(&self, report: &StatusReport) {
        *self.last_acls.lock().unwrap_or_else(PoisonError::into_inner) = LastAcls {
            root: report.root_acl.clone(),
            config: report.config_acl.clone(),
        };
    }

    /// Returns the ACLs of the last status report.
    pub(super) fn last_acls(&self) -> LastAcls {
        self.last_acls.lock().unwrap_or_else(PoisonError::into_inner).clone()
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
    NoRootPermission,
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
            Denied::NoRootPermission | Denied::NotLoopback | Denied::CrossSite | Denied::NotWhitelisted(_) => {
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

    // The caller may still be an administrator, which only the root's ACL can decide. A password there also replaces
    // the admission, because HTTP callers cannot use Kerberos.
    let may_be_administrator = caller.has("digest") || (is_admitted && !caller.identities.is_empty());
    if !may_be_administrator {
        return Err(denied);
    }
    let report = query_current_status(admin, FourLetterCommand::Ruok).await;
    let root_acl = report.ok_or(Denied::Unavailable)?.root_acl;
    let identities = &caller.identities;
    let has_own_entries = is_admitted && grants_all(&schemes(config), &root_acl, identities);
    if has_own_entries || grants_all_by_password(&root_acl, identities) {
        Ok(())
    } else {
        Err(denied)
    }
}

/// Whether a caller may see and do everything, given the root's ACL.
pub(super) fn is_administrator(config: &Config, caller: &Caller, root_acl: &AclList) -> bool {
    let identities = &caller.identities;
    let is_admitted = meets_client_port_rules(&config.local, caller).is_ok();
    let has_own_entries = is_admitted && grants_all(&schemes(config), root_acl, identities);
    caller.is_super() || has_own_entries || grants_all_by_password(root_acl, identities)
}

/// Checks that the client port would allow the same to an admitted caller that is no administrator.
fn check_permissions(
    admin: &AdminState,
    config: &Config,
    attempt: &AccessRequest<'_>,
    access: Access,
) -> Result<(), Denied> {
    if access == Access::Root {
        return Err(Denied::NoRootPermission);
    }
    let config_acl = admin.access.last_acls().config;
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

/// Logs a warning if callers on other hosts can make themselves administrators, by changing the root's ACL.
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

    let root_acl = loop {
        // A member knows the current ACL only after it has joined a leader.
        match query_status(&admin, FourLetterCommand::Ruok).await {
            Some(report) if report.mode != Mode::Idle => break report.root_acl,
            _ => sleep(LEADER_POLL_INTERVAL).await,
        }
    };
    if schemes(&admin.config).allow(&root_acl, perms::ADMIN, &[]) {
        tracing::warn!(
            "the admin port {address} is reachable from other hosts, and any client may change the ACL of the root \
             znode. A client that adds its own password there can download or replace all data. Remove the permission \
             `a` of world:anyone on /, or set admin.serverAddress=127.0.0.1"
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

/// Whether the entries other than `world:anyone` grant every permission. Each one may come from a different entry.
fn grants_all(schemes: &Schemes, acl: &AclList, identities: &[Identity]) -> bool {
    let own: Vec<Acl> = acl.iter().filter(|entry| !entry.is_anyone()).cloned().collect();
    // An empty list allows everything. So does `skipACL`, with which the client port protects nothing either.
    let has_entries = !own.is_empty() || schemes.skip_acl;
    has_entries && (0..perms::ALL.count_ones()).all(|bit| schemes.allow(&own, 1 << bit, identities))
}

/// Whether the entries with the hash of the caller's password grant every permission.
fn grants_all_by_password(acl: &AclList, identities: &[Identity]) -> bool {
    let mut granted = 0;
    for entry in acl.iter() {
        let is_same = |identity: &Identity| identity.scheme == entry.scheme && identity.id == entry.id;
        if &*entry.scheme == "digest" && identities.iter().any(is_same) {
            granted |= entry.perms;
        }
    }
    granted & perms::ALL == perms::ALL
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST_PERMS: i32 = perms::READ | perms::WRITE;

    /// Whether bob is an administrator, if `first` has two permissions on the root and bob's password has the others.
    fn bob_has_all_with(first: Acl) -> bool {
        let rest = Acl::new(perms::ALL & !FIRST_PERMS, "digest", "bob:x");
        let bob = [Identity::new("digest", "bob:x"), Identity::new("sasl", "bob")];
        grants_all(&Schemes::default(), &AclList::new(&[first, rest]), &bob)
    }

    #[test]
    fn permissions_may_come_from_several_entries() {
        assert!(bob_has_all_with(Acl::new(FIRST_PERMS, "sasl", "bob")));
        assert!(!bob_has_all_with(Acl::new(FIRST_PERMS, "sasl", "eve")));
    }

    #[test]
    fn an_entry_for_anyone_makes_no_administrator() {
        assert!(!bob_has_all_with(Acl::new(FIRST_PERMS, "world", "anyone")));
        let anybody = [Identity::new("digest", "any:thing")];
        assert!(!grants_all(&Schemes::default(), &AclList::open(), &anybody));
    }
}

//! Handles an admin request: finds its route, authorizes the caller, runs the handler and logs the outcome.

use std::sync::{Mutex, PoisonError};

use config::Config;
use http::owner_proof::Endpoints;
use http::server::Slot;
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use metrics::prometheus;
use shared::replica_progress::{ReplicaHealth, ReplicaProgress};
use status::command::FourLetterCommand;
use status::identity::{INSTANCE, INSTANCE_HEADER};
use status::refusal::WriteRefusal;
use status::roles::Mode;
use status::samples;

use crate::access::{Access, AccessRequest, Denied, authorize};
use crate::balance::{self, BalanceRoute};
use crate::caller::{Caller, Header};
use crate::owner::OwnerCheck;
use crate::request_log::{self, Entry};
use crate::restore::{self, PendingReply};
use crate::route::{self, Route};
use crate::tls::Peer;
use crate::viewer::Viewer;
use crate::{
    AdminResponse, AdminState, HTML, HttpPort, commands, log, log_start, not_responding, page, query_status, snapshot,
};

/// The state that the requests of one HTTP connection share.
pub(super) struct Connection {
    port: HttpPort,
    peer: Peer,
    owner_check: OwnerCheck,
    slot: Slot,
    /// The last `/log` or `rebalance` request that was logged as a success. Callers repeat these requests every second,
    /// so an identical success on the same connection is not logged again.
    last_logged: Mutex<Option<Entry>>,
    /// Delays the server's restart until this connection has sent its response to a restore.
    pending_reply: Mutex<Option<PendingReply>>,
}

impl Connection {
    /// Creates the state of a connection that `peer` has opened to `port`.
    pub(super) fn new(port: HttpPort, peer: Peer, endpoints: Endpoints, slot: Slot) -> Connection {
        Connection {
            port,
            peer,
            owner_check: OwnerCheck::new(endpoints),
            slot,
            last_logged: Mutex::default(),
            pending_reply: Mutex::default(),
        }
    }

    /// Handles one request.
    pub(super) async fn answer(&self, admin: &AdminState, request: Request<Incoming>) -> AdminResponse {
        let reloaded = admin.reloads.latest();
        let config = reloaded.as_deref().unwrap_or(&admin.config);
        let command_url = &config.local.admin.command_url;
        let Some((route, access)) = route::resolve(request.method(), request.uri().path(), command_url) else {
            return no_route(&request);
        };
        if self.port == HttpPort::Metrics && access != Access::Public {
            return no_route(&request);
        }

        let mut caller = Caller::new(&self.peer, request.headers(), &config.local.auth);
        caller.is_owner = self.owner_check.is_passed(request.headers());
        let attempt = AccessRequest {
            peer: &self.peer,
            caller: &caller,
            headers: request.headers(),
            word: match route {
                Route::Command(command) => command.names.last().copied(),
                _ => None,
            },
        };
        let authorization = authorize(admin, config, &attempt, access).await;
        caller.verify_digest_user(&admin.access.config_acl());
        if let Err(denied) = authorization {
            return reject(config, route, access, &caller, &denied);
        }
        // Other callers must not be able to interrupt a backup by opening connections.
        if access == Access::Root {
            self.slot.keep();
        }
        self.run(admin, config, route, &caller, request).await
    }

    async fn run(
        &self,
        admin: &AdminState,
        config: &Config,
        route: Route,
        caller: &Caller,
        request: Request<Incoming>,
    ) -> AdminResponse {
        let settings = &config.local.admin;
        let query = request.uri().query().unwrap_or_default();
        let log_entry = || Entry::new(command_name(route), caller, config);
        match route {
            Route::Metrics => metrics(admin, caller).await,
            Route::Live => live(admin).await,
            Route::Ready => ready(admin).await,
            Route::OwnerChallenge => self.owner_check.answer(admin).await,
            Route::Page(route) => page::answer(admin, route, caller, request).await,
            Route::CommandList => AdminResponse::new(StatusCode::OK, HTML, commands::list(&settings.command_url)),
            Route::Command(command) => commands::run(admin, caller, command, query).await,
            Route::UnknownCommand => {
                let name_start = settings.command_url.len() + "/".len();
                commands::unknown(&request.uri().path()[name_start..])
            }
            Route::Snapshot | Route::Log | Route::LogStart if !settings.snapshot_enabled => {
                let reason = "snapshots are disabled by admin.snapshot.enabled=false";
                log_entry().failed(reason);
                commands::failure(command_name(route), StatusCode::SERVICE_UNAVAILABLE, reason)
            }
            Route::Snapshot => {
                let response = snapshot::answer(admin, query).await;
                log_outcome(&log_entry(), response.status);
                response
            }
            Route::Log => {
                let response = log::answer(admin, query).await;
                self.log_outcome_once(log_entry(), response.status);
                response
            }
            Route::LogStart => {
                let response = log_start::answer(admin, query).await;
                log_outcome(&log_entry(), response.status);
                response
            }
            Route::RestoreWithoutBody => {
                let reason = "send the snapshot as the body of a POST request";
                commands::failure("restore", StatusCode::NOT_IMPLEMENTED, reason)
            }
            Route::Restore => restore::answer(admin, log_entry(), request.into_body(), &self.pending_reply).await,
            Route::Balance(route) => self.balance(admin, route, log_entry(), request.into_body()).await,
        }
    }

    async fn balance(&self, admin: &AdminState, route: BalanceRoute, entry: Entry, body: Incoming) -> AdminResponse {
        let fields = match balance::run(admin, route, body).await {
            Ok(fields) => fields,
            Err(failure) => {
                entry.failed(&failure.status.to_string());
                return commands::failure(route.name(), failure.status, &failure.reason);
            }
        };
        match route {
            BalanceRoute::DrainStatus => {}
            BalanceRoute::Rebalance => self.log_outcome_once(entry, StatusCode::OK),
            BalanceRoute::Shed | BalanceRoute::Drain | BalanceRoute::Undrain => entry.succeeded(),
        }
        commands::success(route.name(), fields)
    }

    /// Logs every failure, but a success only if it differs from the last one on this connection.
    fn log_outcome_once(&self, entry: Entry, status: StatusCode) {
        let mut last = self.last_logged.lock().unwrap_or_else(PoisonError::into_inner);
        if status != StatusCode::OK {
            entry.failed(&status.to_string());
        } else if last.as_ref() != Some(&entry) {
            entry.succeeded();
            *last = Some(entry);
        }
    }
}

fn log_outcome(entry: &Entry, status: StatusCode) {
    if status == StatusCode::OK {
        entry.succeeded();
    } else {
        entry.failed(&status.to_string());
    }
}

/// Returns the `command` field of a route's JSON, which is also its name in the logs. It is empty for other routes.
fn command_name(route: Route) -> &'static str {
    match route {
        Route::Command(command) => command.names[0],
        Route::Snapshot => "snapshot",
        Route::Log => "log",
        Route::LogStart => "log_start",
        Route::Restore | Route::RestoreWithoutBody => "restore",
        Route::Balance(route) => route.name(),
        _ => "",
    }
}

/// Logs a rejected request, and returns the response in the format of its route.
fn reject(config: &Config, route: Route, access: Access, caller: &Caller, denied: &Denied) -> AdminResponse {
    let status = denied.status(access);
    let reason = denied.to_string();
    let awaits_password = caller.header == Header::Missing && denied.accepts_password();
    match access {
        Access::Root => Entry::new(command_name(route), caller, config).failed(&reason),
        // A browser's first request has no password, which is not worth a log line.
        _ if awaits_password => {}
        _ => request_log::rejected(caller, denied),
    }

    match route {
        Route::Page(_) if denied.accepts_password() => AdminResponse::text(status, &reason)
            .with_header("www-authenticate", r#"Basic realm="Ringkeeper", charset="UTF-8""#),
        _ if command_name(route).is_empty() => AdminResponse::text(status, &reason),
        _ => commands::failure(command_name(route), status, &reason),
    }
}

async fn metrics(admin: &AdminState, caller: &Caller) -> AdminResponse {
    let Some(report) = Viewer::new(admin, caller).report(FourLetterCommand::Mntr).await else {
        return not_responding();
    };
    let text = samples::prometheus_text(&report.gauges_with_quotas(), &report.metrics);
    AdminResponse::new(StatusCode::OK, prometheus::CONTENT_TYPE, text)
}

async fn live(admin: &AdminState) -> AdminResponse {
    let responds = async { query_status(admin, FourLetterCommand::Ruok).await.is_some() };
    let response = liveness(&admin.shared.replica_progress, responds).await;
    response.with_header(INSTANCE_HEADER, &*INSTANCE)
}

/// Returns the response of `/live`. `responds` checks whether a frontend answers a query.
async fn liveness(progress: &ReplicaProgress, responds: impl Future<Output = bool>) -> AdminResponse {
    let health = progress.health();
    if health == ReplicaHealth::Hung
        && let Some(problem) = health.problem()
    {
        return AdminResponse::text(StatusCode::SERVICE_UNAVAILABLE, problem);
    }
    // An executor that loads data cannot answer, and a restart would only begin that work again.
    if progress.is_loading() || responds.await {
        AdminResponse::text(StatusCode::OK, "live")
    } else {
        not_responding()
    }
}

async fn ready(admin: &AdminState) -> AdminResponse {
    if admin.shared.shedding.is_draining() {
        return AdminResponse::text(StatusCode::SERVICE_UNAVAILABLE, "this server is draining");
    }
    if admin.shared.observations.is_damaged() {
        let reason = "this member's data is damaged, and it waits for a leader's state";
        return AdminResponse::text(StatusCode::SERVICE_UNAVAILABLE, reason);
    }
    if let Some(problem) = admin.shared.replica_progress.health().problem() {
        return AdminResponse::text(StatusCode::SERVICE_UNAVAILABLE, problem);
    }

    let Some(report) = query_status(admin, FourLetterCommand::Ruok).await else {
        return not_responding();
    };
    match report.mode {
        Mode::Idle | Mode::ReadOnly => {
            let reason = no_leader_reason(admin.shared.disk_space.obstacle());
            AdminResponse::text(StatusCode::SERVICE_UNAVAILABLE, &reason)
        }
        mode => AdminResponse::text(StatusCode::OK, mode.name()),
    }
}

/// Returns why a member without a leader is not ready. If it lacks disk space, the others may well have a leader.
fn no_leader_reason(obstacle: Option<WriteRefusal>) -> String {
    match obstacle {
        Some(obstacle) => format!("this member has no leader, and {}", obstacle.text()),
        None => "this member has no leader".to_owned(),
    }
}

fn no_route(request: &Request<Incoming>) -> AdminResponse {
    let path = request.uri().path();
    let is_page = path == "/" || path.starts_with("/page/");
    let method = request.method();
    if method == Method::TRACE {
        // As in ZooKeeper.
        AdminResponse::text(StatusCode::FORBIDDEN, "TRACE is not allowed")
    } else if is_page || method == Method::GET || method == Method::HEAD {
        AdminResponse::text(StatusCode::NOT_FOUND, "not found")
    } else {
        AdminResponse::text(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are allowed")
            .with_header("allow", "GET, HEAD")
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{self, block_on};

    use super::*;

    /// Regression: a frontend that responded was enough, so nothing restarted a server whose replica hung.
    #[test]
    fn live_fails_for_a_hung_replica_but_not_for_a_stalled_one() {
        let progress = ReplicaProgress::default();
        let status_with = |health| {
            progress.set_health(health);
            block_on(liveness(&progress, future::ready(true))).status
        };
        assert_eq!(status_with(ReplicaHealth::Stalled), StatusCode::OK);
        assert_eq!(status_with(ReplicaHealth::Hung), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(status_with(ReplicaHealth::Running), StatusCode::OK);
    }

    #[test]
    fn a_server_that_does_not_respond_is_live_only_while_it_loads_its_state() {
        let progress = ReplicaProgress::default();
        let probe = || liveness(&progress, future::ready(false));
        assert_eq!(block_on(progress.while_loading(probe())).status, StatusCode::OK);
        assert_eq!(block_on(probe()).status, StatusCode::SERVICE_UNAVAILABLE);
    }

    /// Regression: a member that was out of inodes left a healthy ensemble, and reported only that it had no leader.
    #[test]
    fn a_member_that_is_not_ready_names_its_full_disk() {
        let reason = no_leader_reason(Some(WriteRefusal::DiskFull));
        assert!(reason.contains("the disk is full"), "{reason}");
        assert!(reason.contains("inodes"), "{reason}");
        assert_eq!(no_leader_reason(None), "this member has no leader");
    }
}

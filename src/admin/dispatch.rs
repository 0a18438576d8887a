//! Handles an admin request: finds its route, authorizes the caller, runs the handler and logs the outcome.

use std::sync::{Mutex, PoisonError};

use config::Config;
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use output::prometheus;
use status::command::FourLetterCommand;
use status::roles::Mode;
use status::samples;

use crate::access::{Access, AccessRequest, Denied, authorize};
use crate::balance::{self, BalanceRoute};
use crate::caller::{Caller, Header};
use crate::identity::{INSTANCE, INSTANCE_HEADER};
use crate::request_log::{self, Entry};
use crate::restore::{self, PendingReply};
use crate::route::{self, Route};
use crate::tls::Peer;
use crate::{AdminResponse, AdminState, HTML, HttpPort, commands, log, not_responding, page, query_status, snapshot};

/// The state that the requests of one HTTP connection share.
pub(super) struct Connection {
    port: HttpPort,
    peer: Peer,
    /// The last `/log` or `rebalance` request that was logged as a success. Their callers repeat them every second.
    logged: Mutex<Option<Entry>>,
    /// Delays the server's restart until this connection has sent its response to a restore.
    pending_reply: Mutex<Option<PendingReply>>,
}

impl Connection {
    pub(super) fn new(port: HttpPort, peer: Peer) -> Connection {
        Connection {
            port,
            peer,
            logged: Mutex::default(),
            pending_reply: Mutex::default(),
        }
    }

    /// Handles one request.
    pub(super) async fn answer(&self, admin: &AdminState, request: Request<Incoming>) -> AdminResponse {
        let reloaded = admin.reloads.latest();
        let config = reloaded.as_deref().unwrap_or(&admin.config);
        let found = route::resolve(
            request.method(),
            request.uri().path(),
            &config.local.operators.command_url,
        );
        let Some((route, access)) =
            found.filter(|(_, access)| self.port == HttpPort::Admin || *access == Access::Public)
        else {
            return no_route(&request);
        };
        let caller = Caller::new(&self.peer, request.headers(), &config.local.auth);
        let is_ruok = name(route) == "ruok";
        let attempt = AccessRequest {
            peer: &self.peer,
            caller: &caller,
            headers: request.headers(),
            is_ruok,
        };
        match authorize(admin, config, &attempt, access).await {
            Ok(()) => self.run(admin, config, route, &caller, request).await,
            Err(denied) => reject(config, (route, access), &caller, &denied),
        }
    }

    async fn run(
        &self,
        admin: &AdminState,
        config: &Config,
        route: Route,
        caller: &Caller,
        request: Request<Incoming>,
    ) -> AdminResponse {
        let operators = &config.local.operators;
        let query = request.uri().query().unwrap_or_default();
        match route {
            Route::Metrics => match query_status(admin, FourLetterCommand::Mntr).await {
                Some(report) => AdminResponse::new(
                    StatusCode::OK,
                    prometheus::CONTENT_TYPE,
                    samples::prometheus_text(&report.gauges, &report.metrics),
                ),
                None => not_responding(),
            },
            Route::Live => query_status(admin, FourLetterCommand::Ruok)
                .await
                .map_or_else(not_responding, |_| AdminResponse::text(StatusCode::OK, "live"))
                .with_header(INSTANCE_HEADER, &*INSTANCE),
            Route::Ready => ready(admin).await,
            Route::Page(route) => page::answer(admin, route, caller, request).await,
            Route::CommandList => AdminResponse::new(StatusCode::OK, HTML, commands::list(&operators.command_url)),
            Route::Command(command) => commands::run(admin, command, query).await,
            Route::UnknownCommand => commands::unknown(&request.uri().path()[operators.command_url.len() + 1..]),
            Route::Snapshot | Route::Log if !operators.snapshot_enabled => {
                let reason = "snapshots are disabled by admin.snapshot.enabled=false";
                Entry::new(name(route), caller, config).failed(reason);
                commands::failure(name(route), StatusCode::SERVICE_UNAVAILABLE, reason)
            }
            Route::Snapshot => logged(
                &Entry::new("snapshot", caller, config),
                snapshot::answer(admin, query).await,
            ),
            Route::Log => self.logged_once(Entry::new("log", caller, config), log::answer(admin, query).await),
            Route::RestoreWithoutBody => commands::failure(
                "restore",
                StatusCode::NOT_IMPLEMENTED,
                "send the snapshot as the body of a POST request",
            ),
            Route::Restore => {
                let entry = Entry::new("restore", caller, config);
                restore::answer(admin, entry, request.into_body(), &self.pending_reply).await
            }
            Route::Balance(route) => {
                self.balance(
                    admin,
                    route,
                    Entry::new(route.name(), caller, config),
                    request.into_body(),
                )
                .await
            }
        }
    }

    async fn balance(&self, admin: &AdminState, route: BalanceRoute, entry: Entry, body: Incoming) -> AdminResponse {
        match (balance::run(admin, route, body).await, route) {
            (Ok(fields), BalanceRoute::DrainStatus) => commands::success(route.name(), fields),
            (Ok(fields), BalanceRoute::Rebalance) => self.logged_once(entry, commands::success(route.name(), fields)),
            (Ok(fields), _) => logged(&entry, commands::success(route.name(), fields)),
            (Err(failure), _) => {
                entry.failed(&failure.status.to_string());
                commands::failure(route.name(), failure.status, &failure.reason)
            }
        }
    }

    fn logged_once(&self, entry: Entry, answer: AdminResponse) -> AdminResponse {
        let mut last = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if answer.status != StatusCode::OK {
            return logged(&entry, answer);
        }
        if last.as_ref() != Some(&entry) {
            last.insert(entry).succeeded();
        }
        answer
    }
}

fn logged(entry: &Entry, answer: AdminResponse) -> AdminResponse {
    match answer.status {
        StatusCode::OK => entry.succeeded(),
        status => entry.failed(&status.to_string()),
    }
    answer
}

/// The `command` field of a route's JSON, which is also its name in the logs.
fn name(route: Route) -> &'static str {
    match route {
        Route::Command(command) => command.names[0],
        Route::Snapshot => "snapshot",
        Route::Log => "log",
        Route::Restore | Route::RestoreWithoutBody => "restore",
        Route::Balance(route) => route.name(),
        _ => "",
    }
}

fn reject(config: &Config, (route, access): (Route, Access), caller: &Caller, denied: &Denied) -> AdminResponse {
    let status = denied.status(access);
    let reason = denied.to_string();
    match access {
        Access::Root => Entry::new(name(route), caller, config).failed(&reason),
        // A browser's first request has no password.
        _ if caller.header == Header::Missing && denied.accepts_password() => {}
        _ => request_log::rejected(caller, denied),
    }
    match route {
        Route::Page(_) if denied.accepts_password() => AdminResponse::text(status, &reason)
            .with_header("www-authenticate", r#"Basic realm="Ringkeeper", charset="UTF-8""#),
        _ if name(route).is_empty() => AdminResponse::text(status, &reason),
        _ => commands::failure(name(route), status, &reason),
    }
}

async fn ready(admin: &AdminState) -> AdminResponse {
    if admin.shared.shedding.is_draining() {
        return AdminResponse::text(StatusCode::SERVICE_UNAVAILABLE, "this server is draining");
    }
    if admin.shared.is_damaged() {
        let reason = "this member's data is damaged, and it waits for a leader's state";
        return AdminResponse::text(StatusCode::SERVICE_UNAVAILABLE, reason);
    }
    match query_status(admin, FourLetterCommand::Ruok)
        .await
        .map(|report| report.mode)
    {
        Some(Mode::Idle | Mode::ReadOnly) => {
            AdminResponse::text(StatusCode::SERVICE_UNAVAILABLE, "this member has no leader")
        }
        Some(mode) => AdminResponse::text(StatusCode::OK, mode.name()),
        None => not_responding(),
    }
}

fn no_route(request: &Request<Incoming>) -> AdminResponse {
    let path = request.uri().path();
    let is_page = path == "/" || path.starts_with("/page/");
    match *request.method() {
        // As in ZooKeeper.
        Method::TRACE => AdminResponse::text(StatusCode::FORBIDDEN, "TRACE is not allowed"),
        ref method if is_page || method == Method::GET || method == Method::HEAD => {
            AdminResponse::text(StatusCode::NOT_FOUND, "not found")
        }
        _ => AdminResponse::text(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are allowed")
            .with_header("allow", "GET, HEAD"),
    }
}

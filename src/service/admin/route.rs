//! The routes of the admin port, and the access level of each.
//!
//! Invariant: a request reaches a handler only through [`resolve`], and every entry of the tables that it reads has an
//! access level.

use http::owner_proof::CHALLENGE_PATH;
use hyper::Method;

use crate::access::Access::{self, Change, Data, Public, Root, Status};
use crate::balance::BalanceRoute;
use crate::commands::{self, Command};
use crate::page::PageRoute;

/// The handler of a request.
#[derive(Clone, Copy)]
pub(super) enum Route {
    Metrics,
    Live,
    Ready,
    OwnerChallenge,
    Page(PageRoute),
    CommandList,
    Command(&'static Command),
    UnknownCommand,
    Snapshot,
    Log,
    LogStart,
    Restore,
    RestoreWithoutBody,
    Balance(BalanceRoute),
}

/// A line of a routing table.
struct Entry {
    method: Method,
    path: &'static str,
    route: Route,
    access: Access,
}

const fn get(path: &'static str, route: Route, access: Access) -> Entry {
    Entry {
        method: Method::GET,
        path,
        route,
        access,
    }
}

const fn post(path: &'static str, route: Route, access: Access) -> Entry {
    Entry {
        method: Method::POST,
        path,
        route,
        access,
    }
}

/// Routes with a fixed path.
static FIXED: [Entry; 14] = [
    get("/metrics", Route::Metrics, Public),
    get("/live", Route::Live, Public),
    get("/ready", Route::Ready, Public),
    get(CHALLENGE_PATH, Route::OwnerChallenge, Status),
    // A browser asks for a password when it loads the page, and sends it with the page's other requests.
    get("/", Route::Page(PageRoute::Html), Data),
    get("/page/now", Route::Page(PageRoute::Now), Data),
    get("/page/heaviest", Route::Page(PageRoute::Heaviest), Data),
    get("/page/connections", Route::Page(PageRoute::Connections), Data),
    get("/page/warnings", Route::Page(PageRoute::Warnings), Data),
    get("/page/settings", Route::Page(PageRoute::Settings), Data),
    post("/page/node", Route::Page(PageRoute::Node), Data),
    post("/page/change", Route::Page(PageRoute::Change), Change),
    get("/log", Route::Log, Root),
    get("/log/start", Route::LogStart, Root),
];

/// Routes below `admin.commandURL` that are not in [`commands::ALL`].
static BELOW_COMMAND_URL: [Entry; 14] = [
    get("", Route::CommandList, Status),
    get("/", Route::CommandList, Status),
    get("/snapshot", Route::Snapshot, Root),
    get("/snap", Route::Snapshot, Root),
    get("/restore", Route::RestoreWithoutBody, Status),
    get("/rest", Route::RestoreWithoutBody, Status),
    post("/restore", Route::Restore, Root),
    post("/rest", Route::Restore, Root),
    post("/shed_connections", Route::Balance(BalanceRoute::Shed), Root),
    post("/shed", Route::Balance(BalanceRoute::Shed), Root),
    post("/drain", Route::Balance(BalanceRoute::Drain), Root),
    post("/undrain", Route::Balance(BalanceRoute::Undrain), Root),
    get("/drain_status", Route::Balance(BalanceRoute::DrainStatus), Status),
    post("/rebalance", Route::Balance(BalanceRoute::Rebalance), Root),
];

/// Finds the route of a request. HEAD is treated as GET.
pub(super) fn resolve(method: &Method, path: &str, command_url: &str) -> Option<(Route, Access)> {
    let method = if method == Method::HEAD { &Method::GET } else { method };
    if let Some(found) = find(&FIXED, method, path) {
        return Some(found);
    }

    let subpath = path.strip_prefix(command_url)?;
    if let Some(found) = find(&BELOW_COMMAND_URL, method, subpath) {
        return Some(found);
    }

    if method != Method::GET {
        return None;
    }
    let name = subpath.strip_prefix('/')?;
    match commands::ALL.iter().find(|command| command.names.contains(&name)) {
        Some(command) => Some((Route::Command(command), command.access)),
        None => Some((Route::UnknownCommand, Status)),
    }
}

fn find(table: &[Entry], method: &Method, path: &str) -> Option<(Route, Access)> {
    let entry = table
        .iter()
        .find(|entry| entry.method == method && entry.path == path)?;
    Some((entry.route, entry.access))
}

/// Returns every route as `METHOD path`, with commands below `command_url`.
///
/// The test suite compares this list with the routes whose authentication it checks.
pub fn routes(command_url: &str) -> Vec<String> {
    let mut all = Vec::new();
    for Entry { method, path, .. } in &FIXED {
        all.push(format!("{method} {path}"));
    }
    for Entry { method, path, .. } in &BELOW_COMMAND_URL {
        all.push(format!("{method} {command_url}{path}"));
    }
    for name in commands::ALL.iter().flat_map(|command| command.names) {
        all.push(format!("GET {command_url}/{name}"));
    }
    all.sort();
    all
}

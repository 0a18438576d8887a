//! The routes of the admin port, and the access level of each.
//!
//! Invariant: a request reaches a handler only through [`resolve`], and every entry of the tables that it reads has an access level.

use hyper::Method;

use crate::access::Access;
use crate::balance::BalanceRoute;
use crate::commands::{self, Command};
use crate::page::PageRoute;

/// The handler of a request.
#[derive(Clone, Copy)]
pub(super) enum Route {
    Metrics,
    Live,
    Ready,
    Page(PageRoute),
    CommandList,
    Command(&'static Command),
    UnknownCommand,
    Snapshot,
    Log,
    Restore,
    RestoreWithoutBody,
    Balance(BalanceRoute),
}

type Entry = (Method, &'static str, Route, Access);

/// Routes with a fixed path.
static FIXED: [Entry; 12] = [
    (Method::GET, "/metrics", Route::Metrics, Access::Public),
    (Method::GET, "/live", Route::Live, Access::Public),
    (Method::GET, "/ready", Route::Ready, Access::Public),
    // A browser asks for a password when it loads the page, and sends it with the page's other requests.
    (Method::GET, "/", Route::Page(PageRoute::Html), Access::Data),
    (Method::GET, "/page/now", Route::Page(PageRoute::Now), Access::Data),
    (
        Method::GET,
        "/page/heaviest",
        Route::Page(PageRoute::Heaviest),
        Access::Data,
    ),
    (
        Method::GET,
        "/page/connections",
        Route::Page(PageRoute::Connections),
        Access::Data,
    ),
    (
        Method::GET,
        "/page/warnings",
        Route::Page(PageRoute::Warnings),
        Access::Data,
    ),
    (
        Method::GET,
        "/page/settings",
        Route::Page(PageRoute::Settings),
        Access::Data,
    ),
    (Method::POST, "/page/node", Route::Page(PageRoute::Node), Access::Data),
    (
        Method::POST,
        "/page/change",
        Route::Page(PageRoute::Change),
        Access::Change,
    ),
    (Method::GET, "/log", Route::Log, Access::Root),
];

/// Routes below `admin.commandURL` that are not in [`commands::ALL`].
static BELOW_COMMAND_URL: [Entry; 14] = [
    (Method::GET, "", Route::CommandList, Access::Status),
    (Method::GET, "/", Route::CommandList, Access::Status),
    (Method::GET, "/snapshot", Route::Snapshot, Access::Root),
    (Method::GET, "/snap", Route::Snapshot, Access::Root),
    (Method::GET, "/restore", Route::RestoreWithoutBody, Access::Status),
    (Method::GET, "/rest", Route::RestoreWithoutBody, Access::Status),
    (Method::POST, "/restore", Route::Restore, Access::Root),
    (Method::POST, "/rest", Route::Restore, Access::Root),
    (
        Method::POST,
        "/shed_connections",
        Route::Balance(BalanceRoute::Shed),
        Access::Root,
    ),
    (Method::POST, "/shed", Route::Balance(BalanceRoute::Shed), Access::Root),
    (
        Method::POST,
        "/drain",
        Route::Balance(BalanceRoute::Drain),
        Access::Root,
    ),
    (
        Method::POST,
        "/undrain",
        Route::Balance(BalanceRoute::Undrain),
        Access::Root,
    ),
    (
        Method::GET,
        "/drain_status",
        Route::Balance(BalanceRoute::DrainStatus),
        Access::Status,
    ),
    (
        Method::POST,
        "/rebalance",
        Route::Balance(BalanceRoute::Rebalance),
        Access::Root,
    ),
];

/// Finds the route of a request. HEAD is treated as GET.
pub(super) fn resolve(method: &Method, path: &str, command_url: &str) -> Option<(Route, Access)> {
    let method = if method == Method::HEAD { &Method::GET } else { method };
    let find = |table: &[Entry], path: &str| {
        table
            .iter()
            .find(|entry| entry.0 == method && entry.1 == path)
            .map(|entry| (entry.2, entry.3))
    };
    find(&FIXED, path).or_else(|| {
        let rest = path.strip_prefix(command_url)?;
        find(&BELOW_COMMAND_URL, rest).or_else(|| {
            let name = rest.strip_prefix('/').filter(|_| method == Method::GET)?;
            let command = commands::ALL.iter().find(|command| command.names.contains(&name));
            Some(command.map_or((Route::UnknownCommand, Access::Status), |found| {
                (Route::Command(found), found.access)
            }))
        })
    })
}

/// Returns every route as `METHOD path`, with commands below `command_url`.
///
/// The test suite compares this list with the routes whose authentication it checks.
pub fn routes(command_url: &str) -> Vec<String> {
    let fixed = FIXED.iter().map(|(method, path, ..)| format!("{method} {path}"));
    let below = BELOW_COMMAND_URL
        .iter()
        .map(|(method, path, ..)| format!("{method} {command_url}{path}"));
    let names = commands::ALL.iter().flat_map(|command| command.names);
    let mut all: Vec<String> = fixed
        .chain(below)
        .chain(names.map(|name| format!("GET {command_url}/{name}")))
        .collect();
    all.sort();
    all
}

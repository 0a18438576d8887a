//! Builds the status reports that grow with the number of connections, sessions, znodes or watches.
//!
//! A report starts as a status query. Its task then [scans](status::scan) the tables that the command needs, one page
//! per turn. Another thread collects the rows, formats them and frees them.
//!
//! Invariant: a lane builds one report at a time, and has at most one page in flight. The timeout applies to each page,
//! so a report is never incomplete because of its size.

use std::rc::Rc;
use std::sync::{Arc, Mutex};

use runtime::blocking::ThreadPool;
use runtime::clock::Now;
use status::collector::Collector;
use status::command::FourLetterCommand;
use status::scan::{Page, Scan};
use status::status_report::StatusReport;

use crate::executor::turn::Roles;
use crate::frontend::Frontend;
use crate::frontend::inspect::status_query::{Lane, Requester, STATUS_QUERY_TIMEOUT};

/// Spawns the task of each lane.
pub(crate) fn start(roles: &Rc<Roles>) {
    let lanes = Vec::from_iter(roles.frontend().status_lanes());
    for lane in lanes {
        runtime::spawn(serve(Rc::clone(roles), lane)).detach();
    }
}

/// Builds the reports that are queued in `lane`, one at a time.
async fn serve(roles: Rc<Roles>, lane: Rc<Lane>) {
    let pool = ThreadPool::serial("status");
    loop {
        let (requester, command) = lane.next().await;
        if roles.frontend().is_gone(&requester) {
            continue;
        }

        let now = Now::read();
        let Ok(report) = roles.serve(now, |frontend| frontend.request_report(command, now)).await else {
            continue;
        };

        if !report.is_complete {
            // A core is unresponsive. Give all queued requests this report: if each waited for its own timeout, the
            // queue would grow faster than it is served.
            for other in lane.take_all(command) {
                answer(&roles, &pool, other, command, report.clone()).await;
            }
        }
        answer(&roles, &pool, requester, command, report).await;
    }
}

/// Completes `report` with the tables that the command needs, formats it, and sends it to the requester.
async fn answer(
    roles: &Roles,
    pool: &ThreadPool,
    requester: Requester,
    command: FourLetterCommand,
    report: StatusReport,
) {
    // An election or a new tree moves sessions and ephemerals to other slots, which invalidates a scan.
    let generation = |frontend: &Frontend| (frontend.context().mode_since, frontend.tree_replacements());
    let began_in = generation(&roles.frontend());
    let collector = Box::new(Collector::new(command, report));
    let mut collector = collect(roles, pool, &requester, command, collector).await;
    if command == FourLetterCommand::Dump && generation(&roles.frontend()) != began_in {
        collector.set_incomplete();
    }
    let visibility = match requester {
        Requester::Client(id) => Some(roles.frontend().visibility(id)),
        Requester::Thread(_) | Requester::Control(_) => None,
    };
    let schemes = roles.frontend().context().settings.schemes.clone();
    let format = roles.frontend().formatter(requester, command, Now::read());
    let finish = move || {
        let mut report = collector.finish();
        if let Some(visibility) = visibility {
            visibility.hide_metrics(&mut report, &schemes);
        }
        format(report)
    };
    let answer = off_executor(pool, finish).await;
    let now = Now::read();
    roles.serve(now, |frontend| frontend.send_answer(answer, now));
}

/// Adds every page of the collector's scans to it, one page per turn.
async fn collect(
    roles: &Roles,
    pool: &ThreadPool,
    requester: &Requester,
    command: FourLetterCommand,
    mut collector: Box<Collector>,
) -> Box<Collector> {
    let mut scans = collector.scans(roles.frontend().context().index);
    scans.reverse();
    while let Some((frontend, scan)) = scans.pop() {
        let Some(Page { mut rows, next }) = read_page(roles, requester, frontend, scan).await else {
            collector.set_incomplete();
            break;
        };

        // The admin thread filters its reports itself, for its own caller.
        if let Requester::Client(id) = requester
            && command.lists_paths()
        {
            runtime::yield_now().await;
            let mut local = roles.frontend();
            local.visibility(*id).hide_protected(&mut rows, local.context());
        }
        if let Some(next) = next {
            scans.push((frontend, next));
        }
        if !rows.is_empty() {
            let add = move || {
                for row in rows {
                    collector.add(frontend, row);
                }
                collector
            };
            collector = off_executor(pool, add).await;
        }
        // Both awaits above may have completed immediately, so yield explicitly.
        runtime::yield_now().await;
    }
    collector
}

/// Reads one page of a table. Returns `None` if the requester or the table is gone, or if the owner does not respond.
async fn read_page(roles: &Roles, requester: &Requester, frontend: u16, scan: Scan) -> Option<Page> {
    let page = roles.serve(Now::read(), |local| {
        if local.is_gone(requester) {
            return None;
        }
        Some(local.request_page(frontend, scan))
    })?;
    runtime::timeout(STATUS_QUERY_TIMEOUT, page).await?.ok()
}

/// Runs `call` on the pool. It runs here if no thread can be started, because operators need the status most at such
/// times.
async fn off_executor<T: Send + 'static>(pool: &ThreadPool, call: impl FnOnce() -> T + Send + 'static) -> T {
    // The pool drops a closure that it rejects. `call` is therefore kept in a shared slot, from which this thread can
    // still take it after a rejection.
    let slot = Arc::new(Mutex::new(Some(call)));
    let run = move || {
        let call = slot.lock().ok().and_then(|mut slot| slot.take());
        let call = call.expect("the call has not run and panicked");
        call()
    };
    pool.run(run.clone()).await.unwrap_or_else(|_| run())
}

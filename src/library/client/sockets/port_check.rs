//! Diagnoses the servers' ports, once, if a client has not connected soon after its first attempt.

use std::task::Waker;

use futures_lite::future;
use ids::Millis;

use super::dial::spawn_blocking;
use crate::connect_string::Address;
use crate::handle::{Client, millis};
use crate::survey::survey;
use crate::wrong_port::{PATIENCE, Port, diagnose};

/// The most servers that are diagnosed. Each takes a thread.
const SERVERS_MAX: usize = 9;

/// The progress of the check.
pub(super) enum PortCheck {
    Unscheduled,
    Due { time: Millis, servers: Vec<Address> },
    Started,
}

impl PortCheck {
    /// Schedules the check, if `first` is the first server that the client tries.
    pub(crate) fn on_connect(&mut self, client: &Client, first: &Address) {
        if matches!(self, PortCheck::Unscheduled) {
            let mut servers = client.with_core(|core, _, _| core.other_servers(first));
            servers.push(first.clone());
            servers.sort();
            let time = client.now().plus(millis(PATIENCE));
            *self = PortCheck::Due { time, servers };
        }
    }

    /// Returns when [`on_time`](PortCheck::on_time) must be called.
    pub(crate) fn next_time(&self) -> Option<Millis> {
        let PortCheck::Due { time, .. } = self else { return None };
        Some(*time)
    }

    /// Starts the check on another thread, if it is due and still needed.
    pub(crate) fn on_time(&mut self, client: &Client, waker: &Waker) {
        let PortCheck::Due { time, servers } = self else { return };
        if client.now() < *time {
            return;
        }
        let servers = std::mem::take(servers);
        *self = PortCheck::Started;

        if client.connection_count() == 0 {
            let client = client.for_background();
            // The check reports to the client, so its result is not needed.
            drop(spawn_blocking(waker, move || check(&client, &servers)));
        }
    }
}

/// Reports the problems to the client. Returns `None` if there are none.
fn check(client: &Client, servers: &[Address]) -> Option<()> {
    let tls = client.tls().cloned();
    let query = move |server: &Address| Ok(diagnose(server, Port::Client, tls.as_ref()));
    let diagnosed = &servers[..servers.len().min(SERVERS_MAX)];
    let results = future::block_on(survey(diagnosed, query));
    let mut problems = Vec::new();
    for (server, result) in diagnosed.iter().zip(results) {
        if let Ok(Some(problem)) = result {
            problems.push((server, problem));
        }
    }

    // The client gives up only if every server is certainly wrong.
    let certain_count = problems.iter().filter(|(_, problem)| problem.is_certain).count();
    let is_misdirected = certain_count == servers.len();

    let first_certain = problems.iter().find(|(_, problem)| problem.is_certain);
    let (server, problem) = first_certain.or(problems.first())?;
    let text = if servers.len() == 1 {
        problem.to_string()
    } else {
        format!("{server}: {problem}")
    };
    client.set_wrong_port(text, is_misdirected);
    Some(())
}

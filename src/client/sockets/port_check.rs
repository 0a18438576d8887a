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
    Due(Millis, Vec<Address>),
    Started,
}

impl PortCheck {
    /// Schedules the check, if `first` is the first server that the client tries.
    pub fn on_connect(&mut self, client: &Client, first: &Address) {
        if matches!(self, PortCheck::Unscheduled) {
            let mut servers = client.with_core(|core, _, _| core.other_servers(first));
            servers.push(first.clone());
            servers.sort();
            *self = PortCheck::Due(client.now().plus(millis(PATIENCE)), servers);
        }
    }

    /// Returns when [`on_time`](PortCheck::on_time) must be called.
    pub fn next_time(&self) -> Option<Millis> {
        let PortCheck::Due(time, _) = self else { return None };
        Some(*time)
    }

    /// Starts the check on another thread, if it is due and still needed.
    pub fn on_time(&mut self, client: &Client, waker: &Waker) {
        if self.next_time().is_some_and(|time| client.now() >= time)
            && let PortCheck::Due(_, servers) = std::mem::replace(self, PortCheck::Started)
            && client.connection_count() == 0
        {
            let client = client.for_background();
            drop(spawn_blocking(waker, move || check(&client, &servers)));
        }
    }
}

/// Reports the problems to the client. Returns `None` if there are none.
fn check(client: &Client, servers: &[Address]) -> Option<()> {
    let tls = client.tls().cloned();
    let ask = move |server: &Address| Ok(diagnose(server, Port::Client, tls.as_ref()));
    let results = future::block_on(survey(&servers[..servers.len().min(SERVERS_MAX)], ask));
    let problems = servers
        .iter()
        .zip(results)
        .filter_map(|(server, result)| Some((server, result.ok()??)));
    let problems: Vec<_> = problems.collect();
    // One server that may be right is worth waiting for.
    let is_hopeless = problems.iter().filter(|(_, problem)| problem.is_certain).count() == servers.len();
    let (server, problem) = problems.iter().min_by_key(|(_, problem)| !problem.is_certain)?;
    let text = if servers.len() == 1 {
        problem.to_string()
    } else {
        format!("{server}: {problem}")
    };
    client.set_wrong_port(text, is_hopeless);
    Some(())
}

//! What servers say of themselves, as figures: by the words that each answers without a session.
//!
//! Flow       [`survey`] asks all of them at once, each on a thread of its own -> [`ServerFacts`], or why there are none.
//! Absent     what a server may not say (`4lw.commands.whitelist`): all but `srvr` is missing by default.

use std::collections::BTreeMap;
use std::{io, thread};

use futures_channel::oneshot;

use crate::connect_string::Address;
use crate::word::word;

/// What one server says.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServerFacts {
    /// `leader`, `follower`, `observer`, `standalone` or `read-only`; empty if it does not serve.
    pub mode: String,
    /// Its version, up to the first comma.
    pub version: String,
    /// The last transaction that it has applied.
    pub zxid: u64,
    /// Connections of clients.
    pub connections: u64,
    /// Requests without their answers.
    pub outstanding: u64,
    /// Packets from clients since its start or the last reset.
    pub received: u64,
    /// Nodes in its tree.
    pub nodes: u64,
    /// Answering times since its start or the last reset, ms: on average, and the longest.
    pub latency_ms: (f64, u64),
    /// Everything of `mntr`, without `zk_`.
    pub monitored: BTreeMap<String, String>,
    /// Bytes of snapshots and of the log.
    pub disk_bytes: Option<u64>,
}

/// A client, as its server sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFacts {
    /// Its address.
    pub address: String,
    /// Its session; 0 while it has none.
    pub session: u64,
    /// Packets from it.
    pub received: u64,
    /// Its requests without answers.
    pub queued: u64,
    /// The session's timeout, ms.
    pub timeout_ms: u64,
    /// What it has asked for last.
    pub last_op: String,
    /// Its longest answering time, ms.
    pub latency_max_ms: u64,
}

/// The answers of all servers to a question, in their order, as soon as the last is there.
pub async fn survey<T: Send + 'static>(
    servers: &[Address],
    ask: impl Fn(&Address) -> io::Result<T> + Clone + Send + 'static,
) -> Vec<io::Result<T>> {
    let asked: Vec<_> = servers
        .iter()
        .map(|server| {
            let (sender, receiver) = oneshot::channel();
            let (server, ask) = (server.clone(), ask.clone());
            let started = thread::Builder::new().name("ask".to_owned()).spawn(move || drop(sender.send(ask(&server))));
            started.map(|_| receiver)
        })
        .collect();
    let mut answers = Vec::new();
    for receiver in asked {
        answers.push(match receiver {
            Ok(receiver) => receiver.await.unwrap_or_else(|_| Err(io::Error::other("the thread that asked has ended"))),
            Err(error) => Err(error),
        });
    }
    answers
}

/// What a server says of itself.
///
/// # Errors
/// When it is not there, or answers nothing.
pub fn facts(server: &Address) -> io::Result<ServerFacts> {
    let summary = word(server, "srvr")?.unwrap_or_default();
    let monitored = word(server, "mntr")?.unwrap_or_default();
    if summary.is_empty() && monitored.is_empty() {
        return Err(io::Error::other("it answers neither srvr nor mntr; see its 4lw.commands.whitelist"));
    }
    let sizes = word(server, "dirs")?.unwrap_or_default();
    Ok(ServerFacts::read(&summary, &monitored, &sizes))
}

fn number<T: std::str::FromStr + Default>(text: Option<&str>) -> T {
    text.and_then(|text| text.trim().parse().ok()).unwrap_or_default()
}

impl ServerFacts {
    /// From the answers to `srvr`, `mntr` and `dirs`, of which any may be empty.
    pub fn read(summary: &str, monitored: &str, sizes: &str) -> ServerFacts {
        let lines: BTreeMap<&str, &str> = summary.lines().filter_map(|line| line.split_once(": ")).collect();
        let line = |name| lines.get(name).copied();
        let monitored: BTreeMap<String, String> = monitored
            .lines()
            .filter_map(|line| line.split_once('\t'))
            .map(|(name, value)| (name.strip_prefix("zk_").unwrap_or(name).to_owned(), value.to_owned()))
            .collect();
        let latency = line("Latency min/avg/max").unwrap_or_default();
        let mut latency = latency.split('/').skip(1);
        let zxid = line("Zxid").and_then(|zxid| u64::from_str_radix(zxid.trim_start_matches("0x"), 16).ok());
        let sizes: Vec<u64> = sizes.lines().filter_map(|line| line.split_once(": ")?.1.trim().parse().ok()).collect();
        ServerFacts {
            mode: line("Mode").unwrap_or_default().to_owned(),
            version: line("Zookeeper version").unwrap_or_default().split(',').next().unwrap_or_default().to_owned(),
            zxid: zxid.unwrap_or_default(),
            connections: number(line("Connections")),
            outstanding: number(line("Outstanding")),
            received: number(line("Received")),
            nodes: number(line("Node count")),
            latency_ms: (number(latency.next()), number(latency.next())),
            monitored,
            disk_bytes: (!sizes.is_empty()).then(|| sizes.iter().sum()),
        }
    }
}

/// The clients of a server.
///
/// # Errors
/// When it is not there, or may not say it.
pub fn clients(server: &Address) -> io::Result<Vec<ClientFacts>> {
    let answer = word(server, "cons")?;
    let answer = answer.ok_or_else(|| io::Error::other("cons is not in its 4lw.commands.whitelist"))?;
    Ok(answer.lines().filter_map(client).collect())
}

/// From ` /127.0.0.1:50328[1](queued=0,recved=1,…)`.
fn client(line: &str) -> Option<ClientFacts> {
    let (before, facts) = line.trim().trim_start_matches('/').split_once('(')?;
    let (address, _) = before.rsplit_once('[')?;
    let facts: BTreeMap<&str, &str> =
        facts.trim_end_matches(')').split(',').filter_map(|fact| fact.split_once('=')).collect();
    let fact = |name| facts.get(name).copied();
    let session = fact("sid").and_then(|sid| u64::from_str_radix(sid.trim_start_matches("0x"), 16).ok());
    Some(ClientFacts {
        address: address.to_owned(),
        session: session.unwrap_or_default(),
        received: number(fact("recved")),
        queued: number(fact("queued")),
        timeout_ms: number(fact("to")),
        last_op: fact("lop").unwrap_or_default().to_owned(),
        latency_max_ms: number(fact("maxlat")),
    })
}

/// Reads anything as answers to words; for the fuzzer, which looks for panics.
pub fn fuzz_survey(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let facts = ServerFacts::read(&text, &text, &text);
    assert!(facts.monitored.len() <= text.lines().count(), "a value takes a line at least");
    text.lines().filter_map(client).for_each(drop);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_read_from_what_servers_write() {
        let summary = "Zookeeper version: 3.9.5-abc, built on 2024\nLatency min/avg/max: 0/0.7143/18\nReceived: 372\n\
                       Sent: 397\nConnections: 1\nOutstanding: 0\nZxid: 0x2000000ca\nMode: leader\nNode count: 31\n";
        let facts = ServerFacts::read(summary, "zk_global_sessions\t4\n", "datadir_size: 10\nlogdir_size: 32\n");
        assert_eq!((facts.mode.as_str(), facts.version.as_str(), facts.zxid), ("leader", "3.9.5-abc", 0x2_0000_00ca));
        assert_eq!((facts.latency_ms, facts.received, facts.nodes), ((0.7143, 18), 372, 31));
        assert_eq!((facts.monitored["global_sessions"].as_str(), facts.disk_bytes), ("4", Some(42)));
        assert_eq!(ServerFacts::read("", "", "").mode, "");
    }

    #[test]
    fn clients_are_read_with_and_without_a_session() {
        let known = client(" /127.0.0.1:50328[1](queued=2,recved=7,sent=0,sid=0x1ab,lop=PING,est=5,to=4000,maxlat=3)");
        let expected = ClientFacts {
            address: "127.0.0.1:50328".to_owned(),
            session: 0x1ab,
            received: 7,
            queued: 2,
            timeout_ms: 4000,
            last_op: "PING".to_owned(),
            latency_max_ms: 3,
        };
        assert_eq!(known, Some(expected));
        let v6 = client(" /[0:0:0:0:0:0:0:1]:5[1](queued=0,recved=1,sent=0)").map(|one| one.address);
        assert_eq!(v6.as_deref(), Some("[0:0:0:0:0:0:0:1]:5"));
        assert_eq!(client(" /10.0.0.1:5[1](queued=0,recved=1,sent=0)").map(|one| one.session), Some(0));
        assert_eq!(client(""), None);
    }
}

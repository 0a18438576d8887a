//! Collects server statistics with four-letter commands, which need no session.
//!
//! [`survey`] queries all servers in parallel, one thread each, and returns a result such as [`ServerStats`] or an
//! error for each.
//!
//! Values are missing if `4lw.commands.whitelist` does not allow their command. By default it allows only `srvr`.

use std::collections::BTreeMap;
use std::{io, thread};

use futures_channel::oneshot;
use ids::Sid;
use zab::config::EnsembleConfig;

use crate::connect_string::Address;
use crate::four_letter::send_command;

/// The entry of [`ServerStats::monitored`] that comes from `srvr`. A field for it would break users' patterns.
const WRITE_REFUSAL_KEY: &str = "writes_refused_reason";

/// The statistics that one server reports.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServerStats {
    /// `leader`, `follower`, `observer`, `standalone` or `read-only`. Empty if the server is not serving.
    pub mode: String,
    /// The server's version, up to the first comma.
    pub version: String,
    /// The last applied zxid.
    pub zxid: u64,
    /// The number of client connections.
    pub connections: u64,
    /// The number of outstanding requests.
    pub outstanding: u64,
    /// Packets received from clients since the start or the last reset.
    pub received: u64,
    /// The number of znodes.
    pub nodes: u64,
    /// Average and maximum latency since the start or the last reset, in ms.
    pub latency_ms: (f64, u64),
    /// All values from `mntr`, without the `zk_` prefix. While the server refuses writes, `writes_refused_reason` has the
    /// cause and the next step, even without `mntr`.
    pub monitored: BTreeMap<String, String>,
    /// The total size of the snapshots and the log, in bytes.
    pub disk_bytes: Option<u64>,
    /// Why the server accepts no sessions: `draining` or `leaderServes=no`. ZooKeeper does not report this.
    pub refusal: Option<String>,
}

/// The statistics that a server reports for one client connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientConnectionStats {
    /// The client's address.
    pub address: String,
    /// The session id, or 0 if there is no session yet.
    pub session: u64,
    /// Packets received from the client.
    pub received: u64,
    /// The number of outstanding requests.
    pub queued: u64,
    /// The session timeout, in ms.
    pub timeout_ms: u64,
    /// The last operation.
    pub last_op: String,
    /// The maximum latency, in ms.
    pub latency_max_ms: u64,
}

/// Runs `ask` against all servers in parallel, and returns the results in the order of `servers`.
pub async fn survey<T: Send + 'static>(
    servers: &[Address],
    ask: impl Fn(&Address) -> io::Result<T> + Clone + Send + 'static,
) -> Vec<io::Result<T>> {
    let receivers: Vec<_> = servers
        .iter()
        .map(|server| {
            let (sender, receiver) = oneshot::channel();
            let server = server.clone();
            let ask = ask.clone();
            let started = thread::Builder::new()
                .name("ask".to_owned())
                .spawn(move || drop(sender.send(ask(&server))));
            started.map(|_| receiver)
        })
        .collect();
    let mut answers = Vec::new();
    for receiver in receivers {
        answers.push(match receiver {
            Ok(receiver) => receiver
                .await
                .unwrap_or_else(|_| Err(io::Error::other("the query thread exited without a result"))),
            Err(error) => Err(error),
        });
    }
    answers
}

/// Queries one server's statistics.
///
/// # Errors
/// If the server is unreachable, or answers neither `srvr` nor `mntr`.
pub fn server_stats(server: &Address) -> io::Result<ServerStats> {
    let summary = send_command(server, "srvr")?.unwrap_or_default();
    let monitored = send_command(server, "mntr")?.unwrap_or_default();
    if summary.is_empty() && monitored.is_empty() {
        return Err(io::Error::other(
            "the server answers neither srvr nor mntr; check its 4lw.commands.whitelist",
        ));
    }
    let sizes = send_command(server, "dirs")?.unwrap_or_default();
    Ok(ServerStats::read(&summary, &monitored, &sizes))
}

fn number<T: std::str::FromStr + Default>(text: Option<&str>) -> T {
    text.and_then(|text| text.trim().parse().ok()).unwrap_or_default()
}

impl ServerStats {
    /// Parses the output of `srvr`, `mntr` and `dirs`. Any of them may be empty.
    pub fn read(summary: &str, monitored: &str, sizes: &str) -> ServerStats {
        let lines: BTreeMap<&str, &str> = summary.lines().filter_map(|line| line.split_once(": ")).collect();
        let line = |name| lines.get(name).copied();
        let mut monitored: BTreeMap<String, String> = monitored
            .lines()
            .filter_map(|line| line.split_once('\t'))
            .map(|(name, value)| (name.strip_prefix("zk_").unwrap_or(name).to_owned(), value.to_owned()))
            .collect();
        if let Some(reason) = line("Refusing writes") {
            monitored.insert(WRITE_REFUSAL_KEY.to_owned(), reason.to_owned());
        }
        let latency = line("Latency min/avg/max").unwrap_or_default();
        let mut latency = latency.split('/').skip(1);
        let zxid = line("Zxid").and_then(|zxid| u64::from_str_radix(zxid.trim_start_matches("0x"), 16).ok());
        let mut sizes: Vec<u64> = sizes
            .lines()
            .filter_map(|line| line.split_once(": ")?.1.trim().parse().ok())
            .collect();
        // Without a dataLogDir, both sizes are those of the same directory.
        sizes.dedup();
        ServerStats {
            mode: line("Mode").unwrap_or_default().to_owned(),
            version: line("Zookeeper version")
                .unwrap_or_default()
                .split(',')
                .next()
                .unwrap_or_default()
                .to_owned(),
            zxid: zxid.unwrap_or_default(),
            connections: number(line("Connections")),
            outstanding: number(line("Outstanding")),
            received: number(line("Received")),
            nodes: number(line("Node count")),
            latency_ms: (number(latency.next()), number(latency.next())),
            monitored,
            disk_bytes: (!sizes.is_empty()).then(|| sizes.iter().sum()),
            refusal: line("Refusing clients").map(str::to_owned),
        }
    }

    /// Returns why the server refuses writes, and the next step.
    #[doc(hidden)]
    pub fn write_refusal(&self) -> Option<&str> {
        self.monitored.get(WRITE_REFUSAL_KEY).map(String::as_str)
    }

    /// Returns whether the server is being drained.
    pub fn is_draining(&self) -> bool {
        self.refusal.as_deref() == Some("draining")
    }
}

/// Lists a server's client connections.
///
/// # Errors
/// If the server is unreachable, or does not allow `cons`.
pub fn clients(server: &Address) -> io::Result<Vec<ClientConnectionStats>> {
    let answer = send_command(server, "cons")?;
    let answer = answer.ok_or_else(|| io::Error::other("cons is not in the server's 4lw.commands.whitelist"))?;
    Ok(ClientConnectionStats::read_all(&answer))
}

impl ClientConnectionStats {
    /// Parses the output of `cons`.
    pub fn read_all(text: &str) -> Vec<ClientConnectionStats> {
        text.lines().filter_map(client).collect()
    }
}

/// Parses a line such as ` /127.0.0.1:50328[1](queued=0,recved=1,…)`.
fn client(line: &str) -> Option<ClientConnectionStats> {
    let (before, attributes) = line.trim().trim_start_matches('/').split_once('(')?;
    let (address, _) = before.rsplit_once('[')?;
    let attributes: BTreeMap<&str, &str> = attributes
        .trim_end_matches(')')
        .split(',')
        .filter_map(|attribute| attribute.split_once('='))
        .collect();
    let attribute = |name| attributes.get(name).copied();
    let session = attribute("sid").and_then(|sid| u64::from_str_radix(sid.trim_start_matches("0x"), 16).ok());
    Some(ClientConnectionStats {
        address: address.to_owned(),
        session: session.unwrap_or_default(),
        received: number(attribute("recved")),
        queued: number(attribute("queued")),
        timeout_ms: number(attribute("to")),
        last_op: attribute("lop").unwrap_or_default().to_owned(),
        latency_max_ms: number(attribute("maxlat")),
    })
}

/// Parses the response to `srvr members`: the server's id, and its member list.
pub(crate) fn parse_member_list(response: &str) -> Option<(Sid, EnsembleConfig)> {
    let (id, list) = response.strip_prefix("serverId=")?.split_once('\n')?;
    Some((Sid::new(id.parse().ok()?), EnsembleConfig::parse(list).ok()?))
}

/// Fuzz target: parses arbitrary bytes as four-letter command output, which must not panic.
pub fn fuzz_survey(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let attributes = ServerStats::read(&text, &text, &text);
    assert!(
        attributes.monitored.len() <= text.lines().count() + 1,
        "each value needs at least one line"
    );
    text.lines().filter_map(client).for_each(drop);
    drop(parse_member_list(&text));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statistics_are_parsed_from_server_output() {
        let summary = "Zookeeper version: 3.9.5-abc, built on 2024\nLatency min/avg/max: 0/0.7143/18\nReceived: 372\n\
                       Sent: 397\nConnections: 1\nOutstanding: 0\nZxid: 0x2000000ca\nMode: leader\nNode count: 31\n";
        assert_eq!(
            ServerStats::read(summary, "", "datadir_size: 10\nlogdir_size: 10\n").disk_bytes,
            Some(10)
        );
        let attributes = ServerStats::read(
            summary,
            "zk_global_sessions\t4\n",
            "datadir_size: 10\nlogdir_size: 32\n",
        );
        assert_eq!(
            (attributes.mode.as_str(), attributes.version.as_str(), attributes.zxid),
            ("leader", "3.9.5-abc", 0x2_0000_00ca)
        );
        assert_eq!(
            (attributes.latency_ms, attributes.received, attributes.nodes),
            ((0.7143, 18), 372, 31)
        );
        assert_eq!(
            (attributes.monitored["global_sessions"].as_str(), attributes.disk_bytes),
            ("4", Some(42))
        );
        assert_eq!(ServerStats::read("", "", "").mode, "");
    }

    #[test]
    fn clients_are_read_with_and_without_a_session() {
        let known = client(" /127.0.0.1:50328[1](queued=2,recved=7,sent=0,sid=0x1ab,lop=PING,est=5,to=4000,maxlat=3)");
        let expected = ClientConnectionStats {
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
        assert_eq!(
            client(" /10.0.0.1:5[1](queued=0,recved=1,sent=0)").map(|one| one.session),
            Some(0)
        );
        assert_eq!(client(""), None);
    }
}

//! Collects server statistics with four-letter commands, which need no session.
//!
//! [`survey`] queries all servers in parallel, one thread each, and returns a result such as [`ServerStats`] or an
//! error for each.
//!
//! Values are missing if `4lw.commands.whitelist` does not allow their command. By default it allows only `srvr`.

use std::collections::BTreeMap;
use std::io;

use futures_channel::oneshot;
use ids::Sid;
use zab::config::EnsembleConfig;

use crate::connect_string::Address;
use crate::four_letter::send_command;
use crate::threads;

/// The key in [`ServerStats::monitored`] for the reason why a server refuses writes, which `srvr` reports.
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
    /// All values from `mntr`, without the `zk_` prefix. While the server refuses writes, `writes_refused_reason` has
    /// the cause and the next step, even without `mntr`.
    pub monitored: BTreeMap<String, String>,
    /// The total size of the snapshots and the log, in bytes.
    pub disk_bytes: Option<u64>,
    /// Why the server accepts no sessions: `draining` or `leaderServes=no`. ZooKeeper does not report this.
    pub refusal: Option<String>,
    /// What the server warns its operator of, with the next step. ZooKeeper does not report this.
    pub warning: Option<String>,
    /// The members that are connected to this leader, but are not in sync. ZooKeeper does not report this.
    pub lagging_members: Vec<Sid>,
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
    let mut queries = Vec::new();
    for server in servers {
        let (sender, receiver) = oneshot::channel();
        let server = server.clone();
        let ask = ask.clone();
        // The send fails if the survey was cancelled.
        let query = move || drop(sender.send(ask(&server)));
        let started = threads::start("ask", query);
        queries.push(started.map(|()| receiver));
    }

    let mut answers = Vec::new();
    for query in queries {
        let answer = match query {
            Ok(receiver) => receiver
                .await
                .unwrap_or_else(|_| Err(io::Error::other("the query thread exited without a result"))),
            Err(error) => Err(error),
        };
        answers.push(answer);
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

/// Parses a decimal number. A missing or invalid one counts as zero.
fn number<T: std::str::FromStr + Default>(text: Option<&str>) -> T {
    text.and_then(|text| text.trim().parse().ok()).unwrap_or_default()
}

/// Like [`number`], for a hexadecimal number.
fn hex_number(text: Option<&str>) -> u64 {
    let digits = text.unwrap_or_default().trim_start_matches("0x");
    u64::from_str_radix(digits, 16).unwrap_or_default()
}

/// Parses a list such as `2,3`. An invalid id is skipped.
fn member_ids(list: &str) -> Vec<Sid> {
    list.split(',').filter_map(|id| id.parse().ok()).map(Sid::new).collect()
}

/// Adds up the sizes in the output of `dirs`. Returns `None` if it has none.
fn total_size(dirs: &str) -> Option<u64> {
    let values = dirs.lines().filter_map(|line| line.split_once(": "));
    let mut sizes: Vec<u64> = values.filter_map(|(_, size)| size.trim().parse().ok()).collect();
    // Without a dataLogDir, both sizes are those of the same directory.
    sizes.dedup();
    (!sizes.is_empty()).then(|| sizes.iter().sum())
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
        let mut after_minimum = latency.split('/').skip(1);
        let latency_average_ms = number(after_minimum.next());
        let latency_max_ms = number(after_minimum.next());

        let version = line("Zookeeper version").unwrap_or_default();
        let version = version.split(',').next().unwrap_or_default();
        ServerStats {
            mode: line("Mode").unwrap_or_default().to_owned(),
            version: version.to_owned(),
            zxid: hex_number(line("Zxid")),
            connections: number(line("Connections")),
            outstanding: number(line("Outstanding")),
            received: number(line("Received")),
            nodes: number(line("Node count")),
            latency_ms: (latency_average_ms, latency_max_ms),
            monitored,
            disk_bytes: total_size(sizes),
            refusal: line("Refusing clients").map(str::to_owned),
            warning: line("Warning").map(str::to_owned),
            lagging_members: line("Lagging members").map(member_ids).unwrap_or_default(),
        }
    }

    /// Parses the output of `srvr` alone.
    pub(crate) fn from_srvr(srvr: &str) -> ServerStats {
        let no_output = "";
        ServerStats::read(srvr, no_output, no_output)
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
        text.lines().filter_map(parse_connection).collect()
    }
}

/// Parses a line such as ` /127.0.0.1:50328[1](queued=0,recved=1,…)`.
fn parse_connection(line: &str) -> Option<ClientConnectionStats> {
    let (before, attributes) = line.trim().trim_start_matches('/').split_once('(')?;
    let (address, _) = before.rsplit_once('[')?;
    let attributes: BTreeMap<&str, &str> = attributes
        .trim_end_matches(')')
        .split(',')
        .filter_map(|attribute| attribute.split_once('='))
        .collect();
    let attribute = |name| attributes.get(name).copied();
    Some(ClientConnectionStats {
        address: address.to_owned(),
        session: hex_number(attribute("sid")),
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
    let id = Sid::new(id.parse().ok()?);
    let list = EnsembleConfig::parse(list).ok()?;
    Some((id, list))
}

/// Fuzz target: parses arbitrary bytes as four-letter command output, which must not panic.
pub fn fuzz_survey(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let stats = ServerStats::read(&text, &text, &text);
    assert!(
        stats.monitored.len() <= text.lines().count() + 1,
        "each value needs at least one line"
    );
    drop(ClientConnectionStats::read_all(&text));
    drop(parse_member_list(&text));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statistics_are_parsed_from_server_output() {
        let summary = "Zookeeper version: 3.9.5-abc, built on 2024\nLatency min/avg/max: 0/0.7143/18\nReceived: 372\n\
                       Sent: 397\nConnections: 1\nOutstanding: 0\nZxid: 0x2000000ca\nMode: leader\nNode count: 31\n";

        let stats = ServerStats::read(
            summary,
            "zk_global_sessions\t4\n",
            "datadir_size: 10\nlogdir_size: 32\n",
        );
        assert_eq!(stats.mode, "leader");
        assert_eq!(stats.version, "3.9.5-abc");
        assert_eq!(stats.zxid, 0x2_0000_00ca);
        let average_ms = 0.7143;
        let max_ms = 18;
        assert_eq!(stats.latency_ms, (average_ms, max_ms));
        assert_eq!(stats.received, 372);
        assert_eq!(stats.nodes, 31);
        assert_eq!(stats.monitored["global_sessions"], "4");
        assert_eq!(stats.disk_bytes, Some(42));

        let one_directory = ServerStats::read(summary, "", "datadir_size: 10\nlogdir_size: 10\n");
        assert_eq!(one_directory.disk_bytes, Some(10));

        assert_eq!(ServerStats::from_srvr("").mode, "");
    }

    #[test]
    fn clients_are_read_with_and_without_a_session() {
        let known = parse_connection(
            " /127.0.0.1:50328[1](queued=2,recved=7,sent=0,sid=0x1ab,lop=PING,est=5,to=4000,maxlat=3)",
        );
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

        let ipv6 = parse_connection(" /[0:0:0:0:0:0:0:1]:5[1](queued=0,recved=1,sent=0)").unwrap();
        assert_eq!(ipv6.address, "[0:0:0:0:0:0:0:1]:5");

        let without_session = parse_connection(" /10.0.0.1:5[1](queued=0,recved=1,sent=0)").unwrap();
        assert_eq!(without_session.session, 0);

        assert_eq!(parse_connection(""), None);
    }
}

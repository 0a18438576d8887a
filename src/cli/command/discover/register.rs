//! `discover register`: keeps an instance registered while it is healthy.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket};
use std::time::{Duration, SystemTime};

use clap::Args;
use client::connect_string::Address;
use client::handle::Client;
use futures_lite::{StreamExt, future};
use recipe::ephemerals::uuid;
use recipe::group::keep_registered;
use recipe::instance::{Instance, UriSpec, WEIGHT_MAX};
use serde_json::{Value, json};

use super::super::client_arguments::{ClientArguments, CommandError, node_path};
use super::super::health::checks;
use super::super::job::Job;

/// Register an instance of a service until this process is stopped or COMMAND exits.
#[derive(Debug, Args)]
pub(super) struct Register {
    /// Path of the service's znode. The last component is the service name. It is created if it does not exist.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
    /// Port of the instance.
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// TLS port of the instance.
    #[arg(long, value_name = "PORT")]
    ssl_port: Option<u16>,
    /// Host name or IP address at which clients reach the instance. [default: the local address used to reach the
    /// ensemble]
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
    /// Instance id, unique within the service. [default: a random UUID]
    #[arg(long, value_name = "NAME")]
    id: Option<String>,
    /// Load-balancing weight, relative to the other instances.
    #[arg(long, value_name = "N", conflicts_with = "payload", value_parser = clap::value_parser!(u32).range(1..=i64::from(WEIGHT_MAX)))]
    weight: Option<u32>,
    /// Arbitrary JSON to store with the instance.
    #[arg(long, value_name = "JSON", value_parser = |text: &str| serde_json::from_str::<Value>(text))]
    payload: Option<Value>,
    /// URI template, as in {scheme}://{address}:{port}/api.
    #[arg(long, value_name = "TEMPLATE")]
    uri: Option<String>,
    /// Health check, run with sh. The instance is registered only while the check exits with 0.
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// Interval between health checks, in seconds. A check that takes longer than this fails.
    #[arg(long, value_name = "SECONDS", default_value_t = 5, requires = "check", value_parser = clap::value_parser!(u64).range(1..))]
    every: u64,
    /// Command that runs the service, with its arguments.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

pub async fn register(job: &mut Job<'_>, client: &ClientArguments, wish: &Register) -> Result<u8, CommandError> {
    let (name, session) = (wish.path.rsplit_once('/').map_or("", |(_, name)| name), job.client);
    let id = wish.id.clone().unwrap_or_else(|| uuid([session.random(), session.random()]));
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let instance = Instance {
        address: Some(wish.address.clone().unwrap_or_else(|| own_address(&client.server.servers))),
        port: wish.port,
        ssl_port: wish.ssl_port,
        payload: wish.payload.clone().or(wish.weight.map(|weight| json!({ "weight": weight }))).unwrap_or_default(),
        registration_time: i64::try_from(now.as_millis()).unwrap_or_default(),
        uri_spec: wish.uri.as_deref().map(UriSpec::parse),
        ..Instance::new(name, &id)
    };
    let path = format!("{}/{id}", client.path(&wish.path));
    let registered = async {
        let Err(problem) = maintain_registration(session, &path, &instance, wish).await else {
            return future::pending().await;
        };
        Err(problem)
    };
    if wish.command.is_empty() {
        return job.until_signalled(registered).await.unwrap_or_else(Ok);
    }
    // With a health check, the command must start before the registration, because the check tests it.
    let awaited = wish.check.is_none().then_some(&*path);
    job.command_beside(&wish.command, awaited, registered).await
}

/// Keeps the instance registered while it is healthy.
async fn maintain_registration(
    session: &Client,
    path: &str,
    instance: &Instance,
    wish: &Register,
) -> Result<(), CommandError> {
    let data = instance.to_json();
    let address = instance.address().unwrap_or_default();
    let kept = async || {
        let kept = keep_registered(session, path, &data, |_| tracing::info!("registered {address} at {path}")).await;
        kept.map(|never| match never {}).map_err(CommandError::from)
    };
    let Some(check) = &wish.check else { return kept().await };
    let asked = checks(check.clone(), Duration::from_secs(wish.every));
    let mut answers =
        asked.map_err(|error| CommandError::from(format!("cannot start a thread for --check: {error}")))?;
    loop {
        while answers.next().await == Some(false) {}
        let ill = async {
            while answers.next().await == Some(true) {}
            Ok(())
        };
        future::or(ill, kept()).await?;
        tracing::warn!("{address} failed its health check: {path} is deregistered until {check:?} succeeds");
        session.remove(path).await?;
    }
}

/// Returns the local address from which this host reaches a server. No packet is sent.
fn own_address(servers: &[Address]) -> String {
    let reach = |server: &Address| {
        let to = (&*server.host, server.port).to_socket_addrs().ok()?.next()?;
        let any: IpAddr = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect(to).ok()?;
        Some(socket.local_addr().ok()?.ip().to_string())
    };
    servers.iter().find_map(reach).unwrap_or_else(|| Ipv4Addr::LOCALHOST.to_string())
}

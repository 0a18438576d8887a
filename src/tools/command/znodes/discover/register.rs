//! `discover register`: keeps an instance registered while it is healthy.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use clap::Args;
use client::Client;
use client::connect_string::Address;
use futures_lite::{StreamExt, future};
use recipe::ephemerals::{Ephemerals, uuid};
use recipe::group::keep_registered;
use recipe::instance::{Instance, UriSpec, WEIGHT_MAX};
use serde_json::Value;
use time_format::duration::{self, DurationError};

use super::health::checks;
use crate::error::{CommandError, report_exit};
use crate::job::Job;
use crate::options::client::{ClientArguments, node_path};
use crate::options::files::FileOrStream;
use crate::options::recipe::node_name;
use crate::znodes::input::read_value;

/// The shortest interval between health checks. In less time, a check's processes might not even start.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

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
    #[arg(long, value_name = "NAME", value_parser = node_name)]
    id: Option<String>,
    /// Load-balancing weight, relative to the other instances.
    #[arg(long, value_name = "N", conflicts_with = "payload", value_parser = clap::value_parser!(u32).range(1..=i64::from(WEIGHT_MAX)))]
    weight: Option<u32>,
    /// Arbitrary JSON to store with the instance.
    #[arg(long, value_name = "JSON", value_parser = |text: &str| serde_json::from_str::<Value>(text))]
    payload: Option<Value>,
    /// Read the payload from this file, or from standard input if FILE is -.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["payload", "weight"])]
    payload_file: Option<FileOrStream>,
    /// URI template, as in {scheme}://{address}:{port}/api.
    #[arg(long, value_name = "TEMPLATE")]
    uri: Option<String>,
    /// Health check, run with sh. The instance is registered only while the check exits with 0.
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// Interval between health checks, as in 30s or 500ms; a plain number is in seconds. A check that takes longer
    /// than this fails, and its processes are killed.
    #[arg(long, value_name = "DURATION", default_value = "5s", requires = "check", value_parser = interval)]
    every: Duration,
    /// Command that runs the service, with its arguments.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// Why the value of `--every` is invalid.
#[derive(Debug, thiserror::Error)]
enum IntervalError {
    #[error(transparent)]
    Syntax(#[from] DurationError),
    #[error("expected at least {INTERVAL_MIN:?}")]
    TooShort,
}

fn interval(text: &str) -> Result<Duration, IntervalError> {
    let interval = duration::seconds(text)?;
    if interval < INTERVAL_MIN {
        return Err(IntervalError::TooShort);
    }
    Ok(interval)
}

/// Runs `ringkeeper discover register`, and returns its exit code.
pub(crate) fn run(client: &ClientArguments, options: &Register) -> ExitCode {
    // The input may be slow, so it is read before the session starts.
    match payload(options) {
        Ok(payload) => Job::execute(client, None, async |job| register(job, client, options, payload).await),
        Err(error) => report_exit(Err(error)),
    }
}

fn payload(options: &Register) -> Result<Value, CommandError> {
    let Some(file) = &options.payload_file else {
        return Ok(options.payload.clone().unwrap_or_default());
    };
    let bytes = read_value(file)?;
    let text = user_file::text(&bytes).map_err(|error| format!("{}: {error}", file.display()))?;
    serde_json::from_str(&text)
        .map_err(|error| format!("the payload in {} is not JSON: {error}", file.display()).into())
}

/// Keeps the instance registered until a signal arrives, or until the command exits if there is one.
async fn register(
    job: &mut Job<'_>,
    client: &ClientArguments,
    options: &Register,
    payload: Value,
) -> Result<u8, CommandError> {
    let session = job.client;
    let id = match &options.id {
        Some(id) => id.clone(),
        None => uuid([session.random(), session.random()]),
    };
    let instance = describe_instance(options, &id, payload, &client.server.servers);
    instance
        .validate()
        .map_err(|problem| format!("the instance is invalid: {problem}"))?;
    let path = format!("{}/{id}", options.path);
    let registered = async {
        maintain_registration(session, &path, &instance, options).await?;
        future::pending().await
    };
    if options.command.is_empty() {
        return match job.until_signalled(registered).await {
            Ok(outcome) => outcome,
            Err(signal_exit_code) => Ok(signal_exit_code),
        };
    }

    // The command normally waits for the registration. With a health check it must not, because the instance is
    // registered only after the command has passed that check.
    let awaited = options.check.is_none().then_some(&*path);
    job.command_beside(&options.command, awaited, registered).await
}

/// Creates the instance from the options. By default, its address is the one from which this host reaches `servers`.
fn describe_instance(options: &Register, id: &str, payload: Value, servers: &[Address]) -> Instance {
    let service_name = options.path.rsplit_once('/').map_or("", |(_, name)| name);
    let now = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    let address = options.address.clone().unwrap_or_else(|| own_address(servers));
    Instance {
        address: Some(address),
        port: options.port,
        ssl_port: options.ssl_port,
        payload,
        registration_time: i64::try_from(now.as_millis()).unwrap_or_default(),
        uri_spec: options.uri.as_deref().map(UriSpec::parse),
        ..Instance::new(service_name, id)
    }
}

/// Keeps the instance registered while it is healthy.
async fn maintain_registration(
    session: &Client,
    path: &str,
    instance: &Instance,
    options: &Register,
) -> Result<(), CommandError> {
    let data = match options.weight {
        Some(weight) => instance.to_weighted_json(weight),
        None => instance.to_json(),
    };
    let address = instance.address().unwrap_or_default();
    let stay_registered = async || {
        let on_registered = |_: &Ephemerals| tracing::info!("registered {address} at {path}");
        let Err(error) = keep_registered(session, path, &data, on_registered).await;
        Err(CommandError::from(error))
    };

    let Some(check) = &options.check else {
        return stay_registered().await;
    };
    let started = checks(check.clone(), options.every);
    let mut results =
        started.map_err(|error| CommandError::from(format!("cannot start a thread for --check: {error}")))?;

    loop {
        // `any` waits for a check that succeeds, and `all` for one that fails.
        let has_become_healthy = results.any(|is_healthy| is_healthy).await;
        if !has_become_healthy {
            return Err("the thread that runs --check has ended".into());
        }
        let failed = async {
            results.all(|is_healthy| is_healthy).await;
            Ok(())
        };
        future::or(failed, stay_registered()).await?;
        session.remove(path).await?;
        tracing::info!("deregistered {address} at {path}");
    }
}

/// Returns the local address from which this host reaches a server. No packet is sent.
fn own_address(servers: &[Address]) -> String {
    let reach = |server: &Address| {
        let to = (&*server.host, server.port).to_socket_addrs().ok()?.next()?;
        let any: IpAddr = if to.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect(to).ok()?;
        Some(socket.local_addr().ok()?.ip().to_string())
    };

    servers
        .iter()
        .find_map(reach)
        .unwrap_or_else(|| Ipv4Addr::LOCALHOST.to_string())
}

//! `doctor`: collects diagnostics for a support request into one file.
//!
//! Invariant: the report contains no secrets and no znode data. Sections are independent: if one cannot be collected,
//! it states why, and the others are still written.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{fs, io};

use admin::own_address;
use backup::admin_client::{AdminClient, RESPONSE_TIMEOUT, read_body};
use clap::Args;
use client::connect_string::Address;
use client::four_letter::send_command;
use client::survey::survey;
use config::{Config, LoadError, LoadedConfig};
use futures_lite::future;
use hyper::header::HeaderValue;
use jiff::Timestamp;
use output::cause::with_cause;
use output::stdout::print;
use output::{errln, outln};
use tokio::runtime;

use super::tune;
use crate::command::exit::Exit;
use crate::command::options::credentials::Credentials;
use crate::command::options::defines::Defines;
use crate::command::preflight;

/// Write a diagnostic report about a server, its host and its ensemble.
///
/// The report is one text file to attach to a bug report or support request. It contains the settings, the server's
/// metrics and recent warnings, a listing of its files, the status of the other members, and the findings of
/// `ringkeeper tune`.
///
/// It contains no secrets and no znode data, but warnings may include znode paths. The command works whether or not the
/// server is running.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringkeeper doctor /etc/ringkeeper/zoo.cfg
      Write the report to ./ringkeeper-doctor.txt
  ringkeeper doctor --output - /etc/ringkeeper/zoo.cfg | less
      Read the report without saving it")]
pub struct Arguments {
    /// File to write the report to, or - for standard output.
    #[arg(long, value_name = "FILE", default_value = "ringkeeper-doctor.txt")]
    output: PathBuf,
    #[command(flatten)]
    defines: Defines,
    #[command(flatten)]
    credentials: Credentials,
    /// Configuration file of the server.
    #[arg(value_name = "zoo.cfg")]
    path: Option<PathBuf>,
}

pub fn run(arguments: &Arguments) -> ExitCode {
    let text = gather(arguments);
    let written = match arguments.output.as_os_str() == "-" {
        true => print(&text),
        false => fs::write(&arguments.output, text).map_err(|error| format!("{}: {error}", arguments.output.display())),
    };
    match written {
        Ok(()) if arguments.output.as_os_str() == "-" => Exit::Success.into(),
        Ok(()) => {
            outln!("written to {}", arguments.output.display());
            Exit::Success.into()
        }
        Err(error) => {
            errln!("error: {error}");
            Exit::Unexpected.into()
        }
    }
}

fn gather(arguments: &Arguments) -> String {
    let mut text = format!("ringkeeper {}, {:.0}\n", crate::command::version(), Timestamp::now());
    let mut part = |name: &str, body: &str| {
        // Writing into a String cannot fail.
        let _ = write!(text, "\n==== {name}\n\n{}\n", body.trim_end());
    };
    part("host", &host());
    let loaded = config::load(arguments.path.as_deref(), &arguments.defines.properties());
    let lines = |lines: &mut dyn Iterator<Item = String>| lines.collect::<Vec<_>>().join("\n");
    let (plan, loaded) = match loaded.and_then(|loaded| Ok((crate::command::servers::server::plan(&loaded)?, loaded))) {
        Ok(both) => both,
        Err(LoadError { problems, .. }) => {
            part(
                "configuration errors",
                &lines(&mut problems.iter().map(ToString::to_string)),
            );
            return text;
        }
    };
    let LoadedConfig {
        config,
        warnings,
        effective,
    } = &loaded;
    part("settings", &lines(&mut effective.iter().map(ToString::to_string)));
    part(
        "configuration warnings",
        &lines(&mut warnings.iter().map(ToString::to_string)),
    );
    let started =
        preflight::inspect(config).map_or_else(|error| with_cause(&error), |()| "no problems found".to_owned());
    part("data directories", &started);
    for dir in directories(config) {
        part(&format!("files in {}", dir.display()), &files(&dir));
    }
    match config.local.operators.admin {
        Some(address) => {
            for (name, path) in [
                ("server metrics", "/commands/monitor"),
                ("recent warnings (times in ms since 1970)", "/page/warnings"),
            ] {
                part(name, &fetch_admin(address, path, &arguments.credentials));
            }
        }
        None => part("server metrics", "not available, because admin.enableServer=false"),
    }
    part("members (srvr output)", &members(config));
    let unmet = preflight::unmet_requirements(config, &plan);
    part(
        "host check (ringkeeper tune)",
        &tune::host_report(config, &plan, unmet).1,
    );
    text
}

fn host() -> String {
    let name = rustix::system::uname();
    let system = name.sysname().to_string_lossy();
    let release = name.release().to_string_lossy();
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let memory = read("/proc/meminfo")
        .lines()
        .take(3)
        .map(str::to_owned)
        .collect::<Vec<_>>()
        .join("\n");
    format!(
        "{system} {release} {}\nload {}{memory}",
        name.machine().to_string_lossy(),
        read("/proc/loadavg")
    )
}

fn directories(config: &Config) -> Vec<PathBuf> {
    let mut all = vec![config.local.data_dir.clone(), config.local.data_log_dir.clone()];
    all.dedup();
    all
}

/// Lists the size, modification time and path of every file below `dir`.
fn files(dir: &Path) -> String {
    let mut found = Vec::new();
    let mut unseen = vec![dir.to_owned()];
    while let Some(dir) = unseen.pop() {
        let listed = fs::read_dir(&dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = match listed {
            Ok(entries) => entries,
            Err(error) => {
                found.push(format!("{}: {error}", dir.display()));
                continue;
            }
        };
        for entry in entries {
            match entry.metadata() {
                Ok(meta) if meta.is_dir() => unseen.push(entry.path()),
                Ok(meta) => {
                    let time = meta.modified().ok().and_then(|time| Timestamp::try_from(time).ok());
                    let time = time.map_or_else(String::new, |time| format!("{time:.0}"));
                    found.push(format!("{:>14}  {time:<20}  {}", meta.len(), entry.path().display()));
                }
                Err(error) => found.push(format!("{}: {error}", entry.path().display())),
            }
        }
    }
    found.join("\n")
}

fn fetch_admin(address: SocketAddr, path: &str, credentials: &Credentials) -> String {
    let ask = async {
        let mut port = AdminClient::new(&address.to_string());
        if let Some((scheme, proof)) = &credentials.0 {
            let header = HeaderValue::from_bytes(format!("{scheme} {proof}").as_bytes());
            port =
                port.with_authorization(header.map_err(|_| "the credentials contain a control character".to_owned())?);
        }
        let answer = port.get(path, RESPONSE_TIMEOUT).await?;
        read_body(answer)
            .await
            .map(|body| String::from_utf8_lossy(&body).into_owned())
    };
    let runtime = runtime::Builder::new_current_thread().enable_all().build();
    let answer = runtime
        .map_err(|error| error.to_string())
        .and_then(|runtime| runtime.block_on(ask));
    answer.unwrap_or_else(|error| format!("request failed: {error}"))
}

/// Returns the `srvr` output of every member, or of the server itself if it is standalone.
fn members(config: &Config) -> String {
    let local = &config.local;
    let listed = config
        .membership
        .iter()
        .flat_map(|membership| &membership.members)
        .map(|member| {
            let (host, port) = member
                .client
                .as_ref()
                .map_or((None, local.client_port), |(host, port)| (host.clone(), *port));
            Address {
                host: host.unwrap_or_else(|| member.host.clone()),
                port,
            }
        });
    let mut servers: Vec<Address> = listed.collect();
    if servers.is_empty() {
        servers.push(own_address(local));
    }
    let answers = future::block_on(survey(&servers, |server| send_command(server, "srvr")));
    let one = |(server, answer): (&Address, io::Result<Option<String>>)| match answer {
        Ok(answer) => format!("{server}\n{}", answer.unwrap_or_default()),
        Err(error) => format!("{server}: {error}\n"),
    };
    servers.iter().zip(answers).map(one).collect::<Vec<_>>().join("\n")
}

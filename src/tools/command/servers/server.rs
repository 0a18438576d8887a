//! `server`: loads the configuration, plans the layout and claims its cores, checks the host, and runs the server in
//! the foreground.
//!
//! Invariant: no executor starts until the configuration is valid and the host has passed its checks.

mod sys;

use std::env;
use std::io::{self, IsTerminal};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use clap::{Args, value_parser};
use config::auto_limits::Copies;
use config::{Config, ConfigDiagnostic, LoadError, LoadedConfig, LocalSettings};
use data_dir::offline::{migration, owner};
use output::cause::with_cause;
use output::logging;
use process::error::RunError;
use process::reload::Reloader;
use process::signals;
use server::start::{self, Ended, StartOptions};
use tuning::claim::{self, Claims};
use tuning::host::Severity;
use tuning::{Machine, Plan, PlanError, PlanOptions};

use crate::error::log_failure;
use crate::exit::Exit;
use crate::options::defines::Defines;
use crate::options::migrate::{Direction, MigrateOption};
use crate::{huge_pages, preflight};

/// Run a server in the foreground.
///
/// The server logs to standard error, and stops on SIGTERM or SIGINT.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringkeeper server
      Start a standalone server on port 2181, with its data in ./ringkeeper-data
  ringkeeper server -Djute.maxbuffer=4194304 /etc/zookeeper/zoo.cfg
      Start a server with an existing ZooKeeper configuration")]
pub(crate) struct Arguments {
    #[command(flatten)]
    defines: Defines,
    /// Exit code to use instead of 1 after an error that a restart cannot fix, such as a damaged log. A service manager
    /// can then stop restarting the server. With this option, a full or failing disk at startup exits with 1, not 3.
    #[arg(long, value_name = "CODE", env = "RINGKEEPER_PERMANENT_ERROR_CODE", value_parser = value_parser!(u8).range(1..))]
    permanent_error_code: Option<u8>,
    #[command(flatten)]
    migrate: MigrateOption,
    /// Configuration file, in ZooKeeper's format. By default, a standalone server runs with default settings.
    #[arg(value_name = "zoo.cfg")]
    path: Option<PathBuf>,
}

impl Arguments {
    /// Returns the properties that the command line sets or implies.
    fn properties(&self) -> Vec<config::Define> {
        let mut properties = Vec::from_iter(self.migrate.property());
        properties.extend(self.defines.properties());
        properties
    }
}

/// A layout whose cores this server has claimed.
struct Placement {
    plan: Plan,
    claims: Claims,
    /// The copies that the server keeps if no other server has claimed a core. The automatic limits always leave memory
    /// for these. Otherwise the data could grow so large that a restart on free cores runs out of memory.
    copies_max: Copies,
}

impl Placement {
    fn claim(machine: &Machine, options: &PlanOptions) -> Result<Placement, PlanError> {
        let plan_if_alone = tuning::plan(machine, options)?;
        let (plan, claims) = claim::plan_and_claim(machine, options)?;
        Ok(Placement {
            plan,
            claims,
            copies_max: Copies::of(&plan_if_alone),
        })
    }
}

/// Runs the server. The reason for any failure is logged.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    huge_pages::decline();
    if let Err(error) = signals::end_on_early_signals() {
        tracing::warn!("cannot handle signals during the start: {error}");
    }
    for warning in arguments.defines.warnings() {
        tracing::warn!("{warning}");
    }

    // The claims are held until the server has stopped.
    let (placement, loaded) = match load_and_claim(arguments) {
        Ok(planned) => planned,
        Err(error) => {
            log_invalid(&error);
            return Exit::Configuration.into();
        }
    };
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }

    warn_of_contested_cpus(&placement.claims);
    if let Some(warning) = owner::foreign_directory_warning(&loaded.config) {
        tracing::warn!("{warning}");
    }
    if let Err(error) = preflight::check_directories_respond(&loaded.config) {
        return report_failure(&error, arguments.permanent_error_code);
    }
    if let Err(exit) = check_host(&loaded.config, &placement.plan) {
        return exit.into();
    }

    let reloader = create_reloader(arguments, &loaded);
    match serve(loaded, &placement, reloader, arguments.migrate.direction) {
        Ok(exit) => exit,
        Err(error) => report_failure(&error, arguments.permanent_error_code),
    }
}

/// Loads the configuration, plans its layout, and claims the cores of that layout.
fn load_and_claim(arguments: &Arguments) -> Result<(Placement, LoadedConfig), LoadError> {
    let loaded = config::load(arguments.path.as_deref(), &arguments.properties())?;
    let placement = plan_with(&loaded, Placement::claim)?;
    Ok((placement, loaded))
}

/// Logs why a configuration is invalid, after its warnings.
fn log_invalid(error: &LoadError) {
    for warning in &error.warnings {
        tracing::warn!("{warning}");
    }
    for problem in &error.problems {
        log_failure!("{problem}");
    }
}

/// Logs why the server has failed, and returns the exit code.
fn report_failure(error: &RunError, permanent_error_code: Option<u8>) -> ExitCode {
    log_failure!("{}", with_cause(error));
    match (preflight::exit_for_error(error), permanent_error_code) {
        (Exit::Unexpected, Some(code)) if error.is_permanent() => code.into(),
        (Exit::DataDirectory, Some(_)) if !error.is_permanent() => Exit::Unexpected.into(),
        (exit, _) => exit.into(),
    }
}

/// Creates the reloader, which reads the configuration file again on SIGHUP. Returns `None` without a file, and on a
/// terminal, where SIGHUP means that the terminal was closed and stops the server.
fn create_reloader(arguments: &Arguments, loaded: &LoadedConfig) -> Option<Reloader> {
    if io::stdin().is_terminal() || io::stderr().is_terminal() {
        return None;
    }
    let path = arguments.path.clone()?;
    // Use an absolute path, in case the working directory changes.
    let path = std::path::absolute(&path).unwrap_or(path);
    let defines = arguments.properties();
    Some(Reloader::new(loaded, move || config::load(Some(&path), &defines)))
}

/// Loads a configuration, and plans its layout. This is for commands that do not run the server.
pub(crate) fn load_and_plan(path: Option<&Path>, defines: &Defines) -> Result<(Plan, LoadedConfig), LoadError> {
    let loaded = config::load(path, &defines.properties())?;
    let plan = plan(&loaded)?;
    Ok((plan, loaded))
}

/// Plans the executor layout for this machine, as if no other server ran on it. Nothing is claimed. An impossible
/// layout is reported like any other invalid setting.
fn plan(loaded: &LoadedConfig) -> Result<Plan, LoadError> {
    plan_with(loaded, tuning::plan)
}

/// Calls `planner` with this machine and the configured options.
fn plan_with<T>(
    loaded: &LoadedConfig,
    planner: impl FnOnce(&Machine, &PlanOptions) -> Result<T, PlanError>,
) -> Result<T, LoadError> {
    let local = &loaded.config.local;
    let machine = Machine::read();
    let options = PlanOptions {
        has_peers: loaded.config.membership.is_some(),
        layout: local.layout.clone(),
        spin_us: local.spin_us,
        serving_cores: local.serving_cores,
        neighbors: claim::neighbors(&machine),
    };
    planner(&machine, &options).map_err(|error| {
        let key = match error {
            PlanError::ServingCoresOutOfRange { .. } | PlanError::ServingCoresConflict { .. } => {
                "ringkeeper.servingCores"
            }
            _ => "ringkeeper.layout",
        };
        let setting = loaded.effective.iter().find(|setting| setting.key == key);
        let setting = setting.expect("a setting that causes an error is set or has a default");
        let problem = ConfigDiagnostic::new(&setting.origin, &setting.key, error.to_string());
        LoadError {
            problems: vec![problem],
            warnings: loaded.warnings.clone(),
        }
    })
}

fn warn_of_contested_cpus(claims: &Claims) {
    let cpus: Vec<String> = claims.contested_cpus().iter().map(usize::to_string).collect();
    if !cpus.is_empty() {
        tracing::warn!(
            "ringkeeper.layout pins this server to CPUs that another server has claimed ({}), which slows down both; \
             assign other CPUs, or use auto",
            cpus.join(",")
        );
    }
}

/// Logs the requirements that the host does not meet. Returns the exit code if any of them prevents a start.
pub(crate) fn check_host(config: &Config, plan: &Plan) -> Result<(), Exit> {
    let findings = preflight::unmet_requirements(config, plan);
    for finding in &findings {
        match finding.severity {
            Severity::Fatal => log_failure!("{finding}"),
            Severity::Warning => tracing::warn!("{finding}"),
            Severity::Advice => tracing::info!("{finding}"),
        }
    }
    preflight::exit_for(&findings).map_or(Ok(()), Err)
}

/// Runs the server until it stops. After a restore, the process restarts itself.
fn serve(
    loaded: LoadedConfig,
    placement: &Placement,
    reloader: Option<Reloader>,
    direction: Direction,
) -> Result<ExitCode, RunError> {
    let LoadedConfig { config, effective, .. } = loaded;
    let plan = &placement.plan;
    log_startup(&config.local);
    for line in plan.to_string().lines() {
        tracing::info!("layout: {}", line.trim_start());
    }

    let options = StartOptions {
        greeting: config.local.file.is_none().then(|| greeting(&config, plan)),
        reloader,
        copies: Some(placement.copies_max),
    };
    let run = || start::run_with(config.clone(), effective, plan, options);
    let ended = match direction {
        Direction::Off => run()?,
        Direction::FromZookeeper | Direction::ToZookeeper => replace_zookeeper(&config, run)?,
    };
    if ended == Ended::Restored {
        return Ok(restart());
    }
    if direction == Direction::ToZookeeper {
        runtime::run_with_files(migration::hand_back(&config))??;
    }
    Ok(Exit::Success.into())
}

/// Takes the data over from ZooKeeper, and calls `run`. After a failure, ZooKeeper may return if it has all the data.
fn replace_zookeeper(config: &Config, run: impl FnOnce() -> Result<Ended, RunError>) -> Result<Ended, RunError> {
    let take_over_and_run = || {
        runtime::run_with_files(start::check_client_ports(config))??;
        runtime::run_with_files(migration::take_over(config))??;
        run()
    };
    let result = take_over_and_run();
    if let Err(error) = &result
        && let Ok(Err(second)) = runtime::run_with_files(migration::withdraw(config, error))
    {
        tracing::warn!("cannot prepare ZooKeeper's return: {}", with_cause(&second));
    }
    result
}

/// Restarts the server with `exec`, so that a service manager sees no exit.
fn restart() -> ExitCode {
    let mut words = env::args_os();
    let name = words.next().unwrap_or_else(|| "ringkeeper".into());
    // If an upgrade has replaced the binary, run the old one again. Starting the new version is the operator's
    // decision.
    let program = env::current_exe()
        .ok()
        .filter(|path| path.exists())
        .unwrap_or_else(|| "/proc/self/exe".into());
    logging::flush();
    // `exec` resets a signal that has a handler, so the new server would no longer know that it runs under nohup.
    if signals::is_under_nohup() {
        sys::ignore_hangups();
    }
    let error = Command::new(program).arg0(name).args(words).exec();
    log_failure!("cannot restart the server: {error}");
    Exit::Unexpected.into()
}

/// Logs the version, configuration file, client addresses and data directories at startup.
fn log_startup(local: &LocalSettings) {
    let configuration = local.file.as_ref().map_or("none".into(), |path| path.to_string_lossy());
    let data_dir = local.data_dir.display();
    let log_dir = local.data_log_dir.display();
    let version = env!("CARGO_PKG_VERSION");
    let clients = listen_addresses(local);
    tracing::info!(%configuration, clients, %data_dir, %log_dir, "ringkeeper {version} starts");
}

/// Formats the addresses on which the server accepts clients.
fn listen_addresses(local: &LocalSettings) -> String {
    let secure = local.tls.as_ref().and_then(|tls| tls.port.as_ref());
    let mut ports = Vec::new();
    if local.client_port != 0 || secure.is_none() {
        ports.push(format_port(&local.client_addresses, local.client_port));
    }
    if let Some((addresses, port)) = secure {
        ports.push(format!("{} (TLS)", format_port(addresses, *port)));
    }
    if let Some((addresses, port)) = local.proxy_protocol_port() {
        ports.push(format!("{} (PROXY protocol)", format_port(addresses, port)));
    }
    ports.join("; ")
}

fn format_port(addresses: &[IpAddr], port: u16) -> String {
    if addresses.is_empty() {
        return format!("port {port}, every address");
    }
    let sockets: Vec<String> = addresses
        .iter()
        .map(|address| SocketAddr::new(*address, port).to_string())
        .collect();
    sockets.join(", ")
}

/// Returns the startup banner, which is printed when the server runs without a configuration file.
fn greeting(config: &Config, plan: &Plan) -> String {
    let local = &config.local;
    let port = local.client_port;
    let host = match local.client_addresses.first() {
        None => "127.0.0.1".to_owned(),
        Some(address) if address.is_ipv6() => format!("[{address}]"),
        Some(address) => address.to_string(),
    };

    format!(
        "ringkeeper {version}, standalone\n  \
         listens   {listens}\n  \
         data      {data}\n  \
         layout    {layout}\n  \
         try next  zkCli.sh -server {host}:{port}    or    echo srvr | nc {bare} {port}",
        version = env!("CARGO_PKG_VERSION"),
        listens = listen_addresses(local),
        data = local.data_dir.display(),
        layout = plan.to_string().replace('\n', "\n          "),
        bare = host.trim_matches(['[', ']']),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_banner_fits_one_screen_and_suggests_a_next_command() {
        let loaded = config::load(None, &[]).unwrap();
        let plan = tuning::plan(&Machine::uniform(64), &PlanOptions::default()).unwrap();
        let text = greeting(&loaded.config, &plan);
        let half_screen_lines = 12;
        assert!(text.lines().count() <= half_screen_lines, "{text}");
        for part in [
            "port 2181",
            "ringkeeper-data",
            "64 CPUs",
            "echo srvr | nc 127.0.0.1 2181",
        ] {
            assert!(text.contains(part), "{part} is missing in\n{text}");
        }
    }

    #[test]
    fn the_banner_lists_every_address_and_suggests_the_first() {
        let plan = tuning::plan(&Machine::uniform(64), &PlanOptions::default()).unwrap();
        let mut config = config::load(None, &[]).unwrap().config;
        config.local.client_addresses = vec![[127, 0, 0, 1].into(), std::net::Ipv6Addr::LOCALHOST.into()];
        let text = greeting(&config, &plan);
        assert!(text.contains("listens   127.0.0.1:2181, [::1]:2181\n"), "{text}");
        assert!(text.contains("nc 127.0.0.1 2181"), "{text}");
    }

    #[test]
    fn a_server_that_finds_its_cores_claimed_keeps_one_tree_and_room_for_two() {
        // No real server, and no other run of this test, claims cores with these numbers.
        let first_core = 10_000 * std::process::id() as usize;
        let cpus = (0..4).map(|id| tuning::Cpu {
            id,
            core: first_core + id,
            cache: 0,
            node: 0,
        });
        let machine = Machine::new(cpus.collect(), None);

        let first = Placement::claim(&machine, &PlanOptions::default()).unwrap();
        let second = Placement::claim(&machine, &PlanOptions::default()).unwrap();

        assert_eq!(Copies::of(&first.plan).trees, 2);
        assert_eq!(Copies::of(&second.plan).trees, 1);
        assert_eq!(second.copies_max, Copies::of(&first.plan));
    }

    #[test]
    fn an_impossible_layout_is_an_invalid_setting() {
        let define = config::Define::parse("ringkeeper.layout=replica+link+log+serve=1023");
        let loaded = config::load(None, &[define]).unwrap();

        let error = plan(&loaded).unwrap_err().to_string();

        assert!(
            error.starts_with("-Dringkeeper.layout: CPU 1023 does not exist"),
            "{error}"
        );
    }

    #[test]
    fn too_many_serving_cores_are_an_invalid_setting() {
        let define = config::Define::parse("ringkeeper.servingCores=1024");
        let loaded = config::load(None, &[define]).unwrap();

        let error = plan(&loaded).unwrap_err().to_string();

        assert!(
            error.starts_with("-Dringkeeper.servingCores: found 1024; allowed: "),
            "{error}"
        );
    }
}

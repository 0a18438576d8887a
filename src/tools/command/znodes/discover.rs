//! `discover`: service registration and discovery.

pub(crate) mod health;
mod pick;
mod register;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use client::Client;
use comfy_table::Table;
use comfy_table::presets::NOTHING;
use output::stdout::{is_pipe_closed, print_json};
use output::terminal::escape_field;
use output::{errln, outln};
use proto::record::NO_WATCH;
use recipe::Cache;
use recipe::instance::Instance;
use recipe::services::{ServiceListing, list};
use recipe::view::Depth;
use serde_json::json;

use super::change::Change;
use crate::error::CommandError;
use crate::options::client::node_path;
use crate::options::recipe::RecipeArguments;

/// Register and discover the instances of a service.
#[derive(Debug, Args)]
#[command(
    after_help = "Instances are stored in the format of Curator's x-discovery, which Spring Cloud also uses. Serverset and nerve entries can be read too.

Examples:
  ringkeeper discover register /services/web --port 8080 --check 'curl -fs localhost:8080/health' -- ./web
      Run a service, and keep it registered while its health check passes
  ringkeeper discover list /services/web
      List the registered instances
  ringkeeper discover pick /services/web --by crc32 --key user42
      Print one instance's address; a key maps to the same instance while that is registered"
)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    client: RecipeArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    Register(register::Register),
    /// List the instances of a service, or the services below a znode. A path that does not exist has none, and causes
    /// a warning.
    List {
        #[command(flatten)]
        service: ServicePath,
        /// Print each instance as one line of JSON, with all its fields.
        #[arg(long)]
        json: bool,
    },
    /// List the instances of a service, then print each change: + added, ~ changed, - removed.
    Watch {
        #[command(flatten)]
        service: ServicePath,
        /// Print each change as one line of JSON, with the fields change (added, changed or removed) and instance.
        #[arg(long)]
        json: bool,
    },
    Pick(pick::Pick),
}

#[derive(Debug, Args)]
struct ServicePath {
    /// Path of the service's znode. The last component is the service name.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
}

/// Runs `ringkeeper discover`, and returns its exit code.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let client = &arguments.client;
    match &arguments.action {
        Action::Register(options) => register::run(client, options),
        Action::List { service, json } => client.run(async |session| list_once(session, &service.path, *json).await),
        Action::Watch { service, json } => {
            client.run_until_signalled(async |session| watch(session, &service.path, *json).await)
        }
        Action::Pick(options) => pick::run(client, options),
    }
}

async fn list_once(client: &Client, path: &str, as_json: bool) -> Result<ExitCode, CommandError> {
    // The server deletes the znode of a service without instances, so this is no error.
    if client.exists(path, NO_WATCH).await?.is_none() {
        errln!("warning: {path} does not exist: no instance is registered, or the path is wrong");
    }
    let listing = list(client, path, NO_WATCH).await?;
    show(&listing, as_json);
    Ok(ExitCode::SUCCESS)
}

/// Prints the instances and then their changes, until stdout is closed.
async fn watch(client: &Client, path: &str, as_json: bool) -> Result<ExitCode, CommandError> {
    let cache = Cache::start(client, path, Depth::One).await?;
    let mut before = ServiceListing::default();
    loop {
        let current = ServiceListing::from_snapshot(&cache.snapshot())?;
        show_changes(&before, &current, as_json);
        before = current;
        if is_pipe_closed() {
            return Ok(ExitCode::SUCCESS);
        }
        cache.changed().await?;
    }
}

fn show(listing: &ServiceListing, as_json: bool) {
    for (name, problem) in &listing.unreadable {
        warn_of_invalid(name, problem);
    }
    if as_json {
        for instance in listing.instances.values() {
            print_json(&String::from_utf8_lossy(&instance.to_json()));
        }
        return;
    }

    for service in &listing.services {
        outln!("{}", escape_field(service));
    }
    let mut table = Table::new();
    table.load_style(NOTHING);
    table.add_rows(listing.instances.iter().map(|(name, instance)| row(name, instance)));
    if !table.is_empty() {
        outln!("{}", table.trim_fmt());
    }
}

fn warn_of_invalid(name: &str, problem: &str) {
    errln!("warning: {name} is not a valid instance: {problem}");
}

fn row(name: &str, instance: &Instance) -> [String; 3] {
    let state = if instance.enabled { "" } else { "disabled" };
    [
        escape_field(name),
        instance.address().unwrap_or_default(),
        state.to_owned(),
    ]
}

fn show_changes(before: &ServiceListing, current: &ServiceListing, as_json: bool) {
    let print = |change: Change, name: &str, instance: &Instance| {
        if as_json {
            print_json(&json!({ "change": change.name(), "instance": instance }));
        } else {
            let line = format!("{} {}", change.sign(), row(name, instance).join(" "));
            outln!("{}", line.trim_end());
        }
    };

    for (name, problem) in &current.unreadable {
        if !before.unreadable.contains_key(name) {
            warn_of_invalid(name, problem);
        }
    }
    for (name, instance) in &current.instances {
        match before.instances.get(name) {
            None => print(Change::Added, name, instance),
            Some(old) if old != instance => print(Change::Changed, name, instance),
            Some(_) => {}
        }
    }
    for (name, instance) in &before.instances {
        if !current.instances.contains_key(name) {
            print(Change::Removed, name, instance);
        }
    }
}

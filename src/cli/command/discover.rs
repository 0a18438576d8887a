//! `discover`: where the instances of a service are.

mod pick;
mod register;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use comfy_table::Table;
use comfy_table::presets::NOTHING;
use output::{errln, outln};
use recipe::instance::Instance;
use recipe::services::{Known, look};

use super::client_arguments::node_path;
use super::job::Job;
use super::recipe_arguments::RecipeArguments;

/// Registers instances of a service, and finds them.
#[derive(Debug, Args)]
#[command(
    after_help = "Instances are kept as Curator's x-discovery does, which Spring Cloud uses, too. Serversets and nerve's nodes are read.

Examples:
  ringkeeper discover register /services/web --port 8080 --check 'curl -fs localhost:8080/health' -- ./web
      runs a service, and is registered while the check succeeds
  ringkeeper discover list /services/web
  ringkeeper discover pick /services/web --by crc32 --key user42
      one address, always the same for a key as long as it is there"
)]
pub struct Arguments {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    client: RecipeArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    Register(register::Register),
    /// Shows the instances of a service, or the services below a node.
    List {
        #[command(flatten)]
        place: Place,
        /// As JSON, one instance a line, with everything that is known of it.
        #[arg(long)]
        json: bool,
    },
    /// Shows the instances of a service, and from then on what changes: + comes, ~ is otherwise, - goes.
    Watch(Place),
    Pick(pick::Pick),
}

#[derive(Debug, Args)]
struct Place {
    /// The service's node: its name is the last part.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
}

pub fn run(arguments: &Arguments) -> ExitCode {
    let client = &arguments.client;
    match &arguments.action {
        Action::Register(wish) => Job::run(client, None, async |job| register::register(job, client, wish).await),
        Action::List { place, json } => client.run(async |session| {
            show(&look(session, &client.path(&place.path), false).await?, *json);
            Ok(ExitCode::SUCCESS)
        }),
        Action::Watch(place) => {
            let mut before = Known::default();
            client.follow(async |session| {
                let now = look(session, &client.path(&place.path), true).await?;
                show_changes(&before, &now);
                before = now;
                Ok(())
            })
        }
        Action::Pick(wish) => pick::run(client, wish),
    }
}

fn show(known: &Known, as_json: bool) {
    for (name, problem) in &known.unreadable {
        errln!("warning: {name} is no instance: {problem}");
    }
    if as_json {
        known.instances.values().for_each(|instance| outln!("{}", String::from_utf8_lossy(&instance.to_json())));
        return;
    }
    known.services.iter().for_each(|service| outln!("{service}"));
    let mut table = Table::new();
    table.load_style(NOTHING);
    table.add_rows(known.instances.iter().map(|(name, instance)| row(name, instance)));
    if !table.is_empty() {
        outln!("{}", table.trim_fmt());
    }
}

fn row(name: &str, instance: &Instance) -> [String; 3] {
    let state = if instance.enabled { "" } else { "disabled" };
    [name.to_owned(), instance.address().unwrap_or_default(), state.to_owned()]
}

fn show_changes(before: &Known, now: &Known) {
    let line =
        |sign, name: &str, instance| outln!("{}", format!("{sign} {}", row(name, instance).join(" ")).trim_end());
    for (name, instance) in &now.instances {
        match before.instances.get(name) {
            None => line("+", name, instance),
            Some(old) if old != instance => line("~", name, instance),
            Some(_) => {}
        }
    }
    let gone = before.instances.iter().filter(|(name, _)| !now.instances.contains_key(*name));
    gone.for_each(|(name, instance)| line("-", name, instance));
}

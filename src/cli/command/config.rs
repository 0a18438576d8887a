//! `config`: settings that many processes share, and files made of them.

mod render;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use client::error::ClientError;
use client::handle::Client;
use output::outln;
use recipe::config::{Settings, read, write};

use super::client_arguments::{ClientArguments, Problem, node_path};
use super::job::Job;
use super::recipe_arguments::RecipeArguments;

/// Reads and changes shared settings, and makes files of them.
///
/// Settings are nodes: db.url is the node db/url. What is changed together is seen together.
#[derive(Debug, Args)]
#[command(after_help = "Spring Cloud Zookeeper Config and Archaius read the same tree.

Examples:
  ringkeeper config set /config/shop db.url=postgres://one/shop db.pool=20
  ringkeeper config get /config/shop db.url
  ringkeeper config get /config/shop --defaults /config/application
  ringkeeper config render /config/shop app.conf.template --to app.conf --watch -- systemctl reload shop
      writes the file, and again when settings have changed")]
pub struct Arguments {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    client: RecipeArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Prints all settings, or the value of one.
    Get {
        #[command(flatten)]
        place: Place,
        /// Which.
        #[arg(value_name = "KEY")]
        key: Option<String>,
        /// As a JSON object.
        #[arg(long, conflicts_with = "key")]
        json: bool,
    },
    /// Changes settings, all together.
    Set {
        /// Their root. It is made when it is missing.
        #[arg(value_name = "PATH", value_parser = node_path)]
        path: String,
        /// The new values.
        #[arg(value_name = "KEY=VALUE", value_parser = key_and_value, required_unless_present = "unset")]
        settings: Vec<(String, String)>,
        /// Takes a setting out. May be repeated.
        #[arg(long, value_name = "KEY", value_parser = key)]
        unset: Vec<String>,
    },
    /// Prints all settings, and from then on what changes: + comes, ~ is otherwise, - goes.
    Watch(Place),
    Render(render::Render),
}

/// Where settings are.
#[derive(Debug, Args)]
struct Place {
    /// Their root.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
    /// Another root, whose settings count where PATH has none. May be repeated: later ones come before earlier ones.
    #[arg(long, value_name = "PATH", value_parser = node_path)]
    defaults: Vec<String>,
}

fn key(text: &str) -> Result<String, &'static str> {
    let path = format!("/{}", text.replace('.', "/"));
    let is_key = !text.contains('/') && text != "." && tree::path::validate(&path).is_ok() && path != "/";
    is_key.then(|| text.to_owned()).ok_or("expected a key, as in db.url")
}

fn key_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key(name)?, value.to_owned()))
}

impl Place {
    async fn read(&self, arguments: &ClientArguments, client: &Client, watch: bool) -> Result<Settings, ClientError> {
        let mut settings = Settings::new();
        for path in self.defaults.iter().chain([&self.path]) {
            settings.extend(read(client, &arguments.path(path), watch).await?);
        }
        Ok(settings)
    }
}

pub fn run(arguments: &Arguments) -> ExitCode {
    let client = &arguments.client;
    match &arguments.action {
        Action::Get { place, key, json } => client.run(async |session| {
            let settings = place.read(client, session, false).await?;
            match key {
                Some(key) => {
                    let value = settings.get(key);
                    outln!("{}", value.ok_or_else(|| Problem::from(format!("{} has no {key}", place.path)))?);
                }
                None if *json => outln!("{}", serde_json::to_string(&settings).expect("texts can be written")),
                None => settings.iter().for_each(|(key, value)| outln!("{key}={value}")),
            }
            Ok(ExitCode::SUCCESS)
        }),
        Action::Set { path, settings, unset } => client.run(async |session| {
            write(session, &client.path(path), settings, unset).await?;
            Ok(ExitCode::SUCCESS)
        }),
        Action::Watch(place) => {
            let mut before = Settings::new();
            client.follow(async |session| {
                let now = place.read(client, session, true).await?;
                show_changes(&before, &now);
                before = now;
                Ok(())
            })
        }
        Action::Render(wish) => Job::run(client, None, async |job| render::run(job, client, wish).await),
    }
}

fn show_changes(before: &Settings, now: &Settings) {
    for (key, value) in now {
        match before.get(key) {
            None => outln!("+ {key}={value}"),
            Some(old) if old != value => outln!("~ {key}={value}"),
            Some(_) => {}
        }
    }
    before.keys().filter(|key| !now.contains_key(*key)).for_each(|key| outln!("- {key}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_paths_with_dots() {
        assert_eq!(key_and_value("db.url=a=b"), Ok(("db.url".to_owned(), "a=b".to_owned())));
        for wrong in ["db.url", "=x", "a..b=x", "a/b=x", ".a=x", ".=x"] {
            assert!(key_and_value(wrong).is_err(), "{wrong}");
        }
    }
}

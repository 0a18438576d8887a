//! `counter`: a number that many change.

use std::process::ExitCode;

use clap::{Args, Subcommand, ValueEnum};
use output::outln;
use recipe::counter::{Counter, Form};

use super::client_arguments::node_path;
use super::recipe_arguments::RecipeArguments;

/// Reads and changes a number that many processes share.
///
/// Each change counts once, also when its answer is lost.
#[derive(Debug, Args)]
#[command(
    after_help = "Others may use the same number with Curator (DistributedAtomicLong, DistributedAtomicInteger, SharedCount) or kazoo
(Counter). A new one is kept as DistributedAtomicLong does, unless --form says otherwise.

Examples:
  ringkeeper counter add /invoices/last
      prints the next number, which nobody else gets
  ringkeeper counter add /stock/4711 -3
  ringkeeper counter get /stock/4711"
)]
pub struct Arguments {
    #[command(subcommand)]
    action: Action,
    /// How the number is kept, where that is not clear.
    #[arg(long, global = true, value_name = "FORM")]
    form: Option<FormName>,
    #[command(flatten)]
    client: RecipeArguments,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FormName {
    /// 8 bytes: Curator's DistributedAtomicLong.
    Long,
    /// 4 bytes: Curator's DistributedAtomicInteger and SharedCount.
    Int,
    /// Text: kazoo's Counter.
    Text,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Prints the number; 0 where there is none.
    Get {
        /// Its node.
        #[arg(value_name = "PATH", value_parser = node_path)]
        path: String,
    },
    /// Adds to it, and prints the new one.
    Add {
        /// Its node. It is made when it is missing.
        #[arg(value_name = "PATH", value_parser = node_path)]
        path: String,
        /// How much.
        #[arg(value_name = "N", default_value_t = 1, allow_negative_numbers = true)]
        number: i64,
    },
    /// Sets it.
    Set {
        /// Its node. It is made when it is missing.
        #[arg(value_name = "PATH", value_parser = node_path)]
        path: String,
        /// To what.
        #[arg(value_name = "N", allow_negative_numbers = true)]
        number: i64,
    },
}

pub fn run(arguments: &Arguments) -> ExitCode {
    let form = arguments.form.map(|form| match form {
        FormName::Long => Form::Long,
        FormName::Int => Form::Int,
        FormName::Text => Form::Text,
    });
    arguments.client.run(async |client| {
        let counter = |path: &str| Counter::new(client, &arguments.client.path(path), form);
        let number = match &arguments.action {
            Action::Get { path } => counter(path).get().await?,
            Action::Add { path, number } => counter(path).change(|now| now.checked_add(*number)).await?,
            Action::Set { path, number } => counter(path).change(|_| Some(*number)).await?,
        };
        outln!("{number}");
        Ok(ExitCode::SUCCESS)
    })
}

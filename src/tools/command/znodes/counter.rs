//! `counter`: a shared atomic counter.

use std::process::ExitCode;

use clap::{Args, Subcommand, ValueEnum};
use client::ClientError;
use output::outln;
use recipe::counter::{Counter, Form, FormError};

use crate::error::CommandError;
use crate::options::client::node_path;
use crate::options::recipe::RecipeArguments;

/// Read and atomically update a shared counter.
///
/// Each update is applied exactly once, even if the connection is lost before the response arrives.
#[derive(Debug, Args)]
#[command(
    after_help = "Counters are compatible with Curator (DistributedAtomicLong, DistributedAtomicInteger, SharedCount) and kazoo (Counter).

Examples:
  ringkeeper counter add /invoices/last
      Increment the counter, and print a number that no other caller gets
  ringkeeper counter add /stock/4711 -3
      Subtract 3
  ringkeeper counter get /stock/4711
      Print the current value"
)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
    /// Encoding of the counter. By default, it is detected from the existing value, and a new counter uses long. A
    /// value of 4 or 8 bytes that looks like text needs this option.
    #[arg(long, global = true, value_name = "ENCODING")]
    form: Option<EncodingName>,
    #[command(flatten)]
    client: RecipeArguments,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum EncodingName {
    /// 8 bytes, as in Curator's DistributedAtomicLong.
    Long,
    /// 4 bytes, as in Curator's DistributedAtomicInteger and SharedCount.
    Int,
    /// Decimal text, as in kazoo's Counter.
    Text,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Print the counter's value, or 0 if it does not exist.
    Get {
        /// Path of the counter's znode.
        #[arg(value_name = "PATH", value_parser = node_path)]
        path: String,
    },
    /// Add to the counter, and print the new value.
    Add {
        /// Path of the counter's znode. It is created if it does not exist.
        #[arg(value_name = "PATH", value_parser = node_path)]
        path: String,
        /// Amount to add. May be negative.
        #[arg(value_name = "N", default_value_t = 1, allow_negative_numbers = true)]
        number: i64,
    },
    /// Set the counter, and print the new value.
    Set {
        /// Path of the counter's znode. It is created if it does not exist.
        #[arg(value_name = "PATH", value_parser = node_path)]
        path: String,
        /// New value.
        #[arg(value_name = "N", allow_negative_numbers = true)]
        number: i64,
    },
}

/// Runs `ringkeeper counter`, and returns its exit code.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let form = arguments.form.map(|form| match form {
        EncodingName::Long => Form::Long,
        EncodingName::Int => Form::Int,
        EncodingName::Text => Form::Text,
    });
    arguments.client.run(async |client| {
        let counter = |path: &str| Counter::new(client, path, form);
        let number = match &arguments.action {
            Action::Get { path } => counter(path).get().await,
            Action::Add { path, number } => counter(path).change(|current| current.checked_add(*number)).await,
            Action::Set { path, number } => counter(path).change(|_| Some(*number)).await,
        };
        outln!("{}", number.map_err(with_advice)?);
        Ok(ExitCode::SUCCESS)
    })
}

/// Adds the option that resolves an ambiguous value to the error for it.
fn with_advice(error: ClientError) -> CommandError {
    // A `ClientError` carries a `FormError` only as its message.
    let ambiguous = FormError::Ambiguous.to_string();
    let is_ambiguous = error.as_invalid_data().is_some_and(|(_, problem)| problem == ambiguous);
    if !is_ambiguous {
        return error.into();
    }
    format!("{error}; if it is a counter, choose its encoding with --form, as in --form text for decimal digits").into()
}

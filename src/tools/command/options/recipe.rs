//! The options of commands that create znodes for a recipe: the common client options, plus `--acl`.

use std::ops::Deref;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use client::internal::owned_acl;
use proto::record::Acl;
use shell::show::{AclError, parse_acl};
use tree::path::BrokenRule;

use super::client::ClientArguments;

/// [`ClientArguments`] whose `acl` comes from the command line.
#[derive(Debug)]
pub(crate) struct RecipeArguments(ClientArguments);

/// An alias that makes clap treat the list as a single value.
type AclList = Vec<Acl<'static>>;

#[derive(Args)]
struct RecipeOptions {
    #[command(flatten)]
    client: ClientArguments,
    /// ACL for every znode that the command creates, including parents. auth::cdrwa allows only the identity given with
    /// --auth. [default: the ACL of PATH. A new PATH gets that of an ancestor that restricts creating, or else
    /// world:anyone:cdrwa]
    #[arg(long, global = true, value_name = "SCHEME:ID:PERMISSIONS[,…]", value_parser = acl_list)]
    acl: Option<AclList>,
}

fn acl_list(text: &str) -> Result<AclList, AclError> {
    Ok(parse_acl(text)?.into_iter().map(owned_acl).collect())
}

/// Parses a name that becomes the last component of a path.
pub(crate) fn node_name(text: &str) -> Result<String, String> {
    match tree::path::broken_rule(&format!("/{text}")) {
        None if !text.is_empty() && !text.contains('/') => Ok(text.to_owned()),
        Some(rule @ BrokenRule::Character(_)) => Err(format!("expected a znode name: {rule}")),
        _ => Err("expected a znode name, without a slash, and not empty, . or ..".to_owned()),
    }
}

impl Args for RecipeArguments {
    fn augment_args(command: Command) -> Command {
        RecipeOptions::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        RecipeOptions::augment_args_for_update(command)
    }
}

impl FromArgMatches for RecipeArguments {
    fn from_arg_matches(matches: &ArgMatches) -> Result<RecipeArguments, clap::Error> {
        let RecipeOptions { client, acl } = RecipeOptions::from_arg_matches(matches)?;
        Ok(RecipeArguments(ClientArguments { acl, ..client }))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = RecipeArguments::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Deref for RecipeArguments {
    type Target = ClientArguments;

    fn deref(&self) -> &ClientArguments {
        &self.0
    }
}

//! The options of commands that create znodes for a recipe: the common client options, plus `--acl`.
//!
//! A znode's ACL does not prevent its deletion, because servers check the parent's ACL for that. Existing znodes are
//! never changed, so the command warns if a parent leaves the new znodes unprotected.

use std::ops::Deref;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use client::handle::Client;
use client::znodes::{decoded, parent};
use output::errln;
use proto::record::{Acl, GetAclRequest, GetAclResponse, Request};
use tree::acl::perms;

use super::client_arguments::ClientArguments;
use crate::show::parse_acl;
use crate::walk::owned_acl;

/// [`ClientArguments`] whose `acl` comes from the command line.
#[derive(Debug)]
pub(super) struct RecipeArguments(ClientArguments);

/// An alias that makes clap treat the list as a single value.
type AclList = Vec<Acl<'static>>;

#[derive(Args)]
struct RecipeOptions {
    #[command(flatten)]
    client: ClientArguments,
    /// ACL for every znode that the command creates, including parents. auth::cdrwa allows only the identity given with
    /// --auth. [default: world:anyone:cdrwa]
    #[arg(long, global = true, value_name = "SCHEME:ID:PERMISSIONS[,…]", value_parser = acl_list)]
    acl: Option<AclList>,
}

fn acl_list(text: &str) -> Result<AclList, String> {
    Ok(parse_acl(text)?.into_iter().map(owned_acl).collect())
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
        RecipeArguments::from_arg_matches(matches).map(|new| *self = new)
    }
}

impl Deref for RecipeArguments {
    type Target = ClientArguments;

    fn deref(&self) -> &ClientArguments {
        &self.0
    }
}

/// Waits for the first node that the session creates, and warns if it is less protected than the options suggest.
pub async fn warn_if_unprotected(arguments: &ClientArguments, client: &Client) {
    let created = client.until_created().await;
    let parent = Some(parent(&created)).filter(|parent| !parent.is_empty()).unwrap_or("/");
    match &arguments.acl {
        None if arguments.credentials.0.is_some() => errln!(
            "warning: the nodes created in {parent} are open to all clients; add --acl auth::cdrwa to protect them, or \
             --acl world:anyone:cdrwa to keep them open"
        ),
        Some(acl) if !lets_anyone_delete(acl) && is_unprotected(client, parent).await => errln!(
            "warning: any client can delete the nodes in {parent}, because --acl does not change existing nodes; restrict its \
             ACL with `ringkeeper cli setAcl`"
        ),
        _ => {}
    }
}

/// Returns whether any client can delete the children of `path`. Returns false if the ACL cannot be read.
async fn is_unprotected(client: &Client, path: &str) -> bool {
    let request = Request::GetAcl(GetAclRequest { path: path.into() });
    let Ok(Some(reply)) = client.read(&request, path).await else { return false };
    decoded::<GetAclResponse<'_>>(&reply.record, path).is_ok_and(|response| lets_anyone_delete(&response.acl))
}

/// The admin permission is included, because a client that may change the ACL can grant itself the delete permission.
fn lets_anyone_delete(acl: &[Acl<'_>]) -> bool {
    acl.iter().any(|entry| entry.id == Acl::open().id && entry.perms & (perms::DELETE | perms::ADMIN) != 0)
}

//! Creates the missing parents of a command's target.
//!
//! The permission to delete a znode comes from its parent, so an open parent below a protected znode would let any
//! client replace the target. Parents therefore inherit their ACL, as the root of a recipe does.
//!
//! No ACL is read unless a parent is missing, so a user who may not read it can still write below existing parents.

use client::path::parent;
use client::{Client, ClientError, CreateMode};
use proto::record::{MultiOp, NO_WATCH};
use tree::code::Code;

use crate::failure::CliError;

/// The znodes that must be created before a target can be.
pub(crate) struct MissingParents<'p> {
    /// The absolute paths, from the top down.
    paths: Vec<&'p str>,
    /// The handle that gives them their ACL.
    creator: Client,
}

impl<'p> MissingParents<'p> {
    /// Finds the missing znodes among `deepest` and its ancestors. `deepest` is absolute, or empty for the root.
    pub(crate) async fn find(client: &Client, deepest: &'p str) -> Result<MissingParents<'p>, CliError> {
        let mut paths = Vec::new();
        let mut path = deepest;
        while !path.is_empty() {
            match client.exists(path, NO_WATCH).await {
                Ok(None) => paths.push(path),
                // `exists` is refused only for a znode that exists, so a refusal also ends the search.
                Ok(Some(_)) | Err(ClientError::Refused { .. }) => break,
                Err(error) => return Err(CliError::about(error, path)),
            }
            path = parent(path);
        }
        paths.reverse();

        let creator = match paths.first() {
            Some(top) => creator_of(client, top).await?,
            None => client.clone(),
        };
        Ok(MissingParents { paths, creator })
    }

    /// Returns the absolute paths, from the top down.
    pub(crate) fn paths(&self) -> &[&'p str] {
        &self.paths
    }

    /// Returns the operations that create the parents in a transaction.
    pub(crate) fn ops(&self) -> impl Iterator<Item = MultiOp<'p>> {
        self.paths
            .iter()
            .map(|path| self.creator.create_op(*path, &[], CreateMode::Persistent))
    }
}

/// Creates `deepest` and its ancestors, as far as they are missing. `deepest` is absolute, or empty for the root.
pub(crate) async fn create_parents(client: &Client, deepest: &str) -> Result<(), CliError> {
    let missing = MissingParents::find(client, deepest).await?;
    if missing.paths.is_empty() {
        return Ok(());
    }
    let created = missing.creator.ensure(deepest, CreateMode::Persistent).await;
    created.map_err(|error| CliError::about(error, deepest))
}

/// Returns the handle with which to create the missing znode `path` and its missing ancestors.
pub(crate) async fn creator_of(client: &Client, path: &str) -> Result<Client, CliError> {
    let advice = format!(
        "{path} would get the ACL of its nearest ancestor. Reading that ACL needs the read permission, or the admin \
         permission if it has digests. Authenticate as a user who has that, or first create each missing parent \
         with an ACL"
    );
    let found = Box::pin(recipe::creator_of_parents(client, path)).await;
    found.map_err(|error| {
        if error.is(Code::NoAuth) || error.as_invalid_data().is_some() {
            CliError::refused(Code::NoAuth, path).followed_by(&advice)
        } else {
            CliError::about(error, path)
        }
    })
}

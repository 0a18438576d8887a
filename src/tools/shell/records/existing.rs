//! Reads the znodes that records would overwrite, a whole batch in two round trips.
//!
//! Data is read only if it has the length of the record's, so the values in the target cannot exceed a batch's memory.

use client::internal::{Reply, StatAndKind, decoded, owned_acl, reported_kind};
use client::{Client, ClientError};
use futures_lite::future;
use proto::record::{Acl, GetAclRequest, GetAclResponse, GetDataRequest, GetDataResponse, NO_WATCH, Request, Stat};
use tree::acl::perms;
use tree::code::Code;

use super::{ZnodeKind, is_staged};

/// The result of a read. It is `None` if the znode does not exist.
pub(super) type Found<T> = Result<Option<T>, ClientError>;

/// A znode at a record's path, as it was before it is overwritten.
#[derive(Clone, Default)]
pub(super) struct ExistingZnode {
    pub stat: Stat,
    /// `None` if the server does not report it.
    pub kind: Option<ZnodeKind>,
    pub acl: Vec<Acl<'static>>,
    pub data: ExistingData,
}

/// How a znode's data compares with the record's.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ExistingData {
    #[default]
    Same,
    Different,
    /// The ACL lets no one read it. An interrupted overwrite can leave a znode in this state.
    Unreadable,
}

/// Reads the znode at each of `paths` after a `sync`, and compares its data with the corresponding item of `wanted`.
pub(super) async fn read_existing(client: &Client, paths: &[String], wanted: &[&[u8]]) -> Vec<Found<ExistingZnode>> {
    let (synced, stats) = future::zip(client.sync("/"), client.stats_and_kinds(paths)).await;
    if let Err(error) = synced {
        return vec![Err(error); paths.len()];
    }

    let mut acl_paths = Vec::new();
    let mut data_paths = Vec::new();
    for ((path, wanted), found) in paths.iter().zip(wanted).zip(&stats) {
        if needs_acl(found) {
            acl_paths.push(path.clone());
        }
        if needs_data(found, wanted) {
            data_paths.push(path.clone());
        }
    }
    let acl_requests: Vec<_> = acl_paths.iter().map(String::as_str).map(get_acl).collect();
    let data_requests: Vec<_> = data_paths.iter().map(String::as_str).map(get_data).collect();
    let acls = client.read_all(&acl_requests, &acl_paths);
    let values = client.read_all(&data_requests, &data_paths);
    let (acls, values) = future::zip(acls, values).await;

    let mut acls = acls.into_iter();
    let mut values = values.into_iter();
    let mut znodes = Vec::new();
    for ((path, wanted), found) in paths.iter().zip(wanted).zip(stats) {
        let acl = needs_acl(&found).then(|| acls.next()).flatten();
        let value = needs_data(&found, wanted).then(|| values.next()).flatten();
        znodes.push(match acl {
            Some(acl) => Replies {
                stat: found,
                acl,
                value,
            }
            .compare(path, wanted),
            None => found.map(|_| None),
        });
    }
    znodes
}

fn needs_acl(found: &Found<StatAndKind>) -> bool {
    match found {
        Ok(found) => found.is_some(),
        Err(error) => error.is(Code::NoAuth),
    }
}

/// Returns whether only the data itself can show a difference.
fn needs_data(found: &Found<StatAndKind>, wanted: &[u8]) -> bool {
    let Ok(Some(found)) = found else { return false };
    !wanted.is_empty() && usize::try_from(found.stat.data_length) == Ok(wanted.len())
}

fn get_acl(path: &str) -> Request<'_> {
    Request::GetAcl(GetAclRequest { path: path.into() })
}

fn get_data(path: &str) -> Request<'_> {
    Request::GetData(GetDataRequest {
        path: path.into(),
        watch: NO_WATCH,
    })
}

/// The replies about one znode.
struct Replies {
    stat: Found<StatAndKind>,
    acl: Found<Reply>,
    /// `None` if the data was not requested.
    value: Option<Found<Reply>>,
}

impl Replies {
    fn compare(self, path: &str, wanted: &[u8]) -> Found<ExistingZnode> {
        let Some(reply) = self.acl? else { return Ok(None) };
        let GetAclResponse { acl, stat } = decoded(&reply.record, path)?;
        let mut znode = ExistingZnode {
            stat,
            acl: acl.into_iter().map(owned_acl).collect(),
            ..ExistingZnode::default()
        };

        match (self.stat, self.value.transpose()) {
            (Err(error), _) | (_, Err(error)) => {
                let grants_read = |entry: &Acl<'_>| entry.perms & perms::READ != 0 && !is_staged(entry);
                if !error.is(Code::NoAuth) || znode.acl.iter().any(grants_read) {
                    return Err(error);
                }
                znode.data = ExistingData::Unreadable;
            }
            (Ok(None), _) | (_, Ok(Some(None))) => return Ok(None),
            (Ok(Some(found)), Ok(value)) => {
                znode.kind = reported_kind(&found).and_then(ZnodeKind::from_owner);
                let is_same = match value.flatten() {
                    Some(reply) => {
                        let response: GetDataResponse<'_> = decoded(&reply.record, path)?;
                        response.data.unwrap_or_default() == wanted
                    }
                    None => wanted.is_empty() && found.stat.data_length == 0,
                };
                if !is_same {
                    znode.data = ExistingData::Different;
                }
            }
        }
        Ok(Some(znode))
    }
}

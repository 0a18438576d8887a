//! Sends the requests of one round of a walk, and stores their replies.

use futures_lite::future;
use proto::record::{
    ExistsRequest, GetAclRequest, GetAclResponse, GetChildrenRequest, GetDataRequest, GetDataResponse, KIND_MARKER,
    NO_WATCH, Request,
};

use super::entry::{Entry, Stage};
use super::plan::{Plan, Read, WalkDetail};
use super::visit::Visit;
use crate::core::Reply;
use crate::error::ClientError;
use crate::handle::Client;
use crate::kinds::{StatAndKind, reported_kind};
use crate::pages::{Page, short_first_page};
use crate::znodes::{decoded, owned_acl};

/// The replies of one round.
pub(super) struct Replies {
    detail: WalkDetail,
    answers: [Vec<Answer>; 4],
}

/// The outcome of one request.
struct Answer {
    /// The znode's position among the entries of the round.
    index: usize,
    read: Read,
    path: String,
    /// The reply, or `None` if the znode does not exist.
    reply: Result<Option<Reply>, ClientError>,
}

/// Sends the next requests of all `entries` at once, and retries each until it gets a reply.
pub(super) async fn send(client: &Client, plan: &Plan, entries: Vec<&Entry>) -> Replies {
    let send = |read| send_each(client, plan, &entries, read);
    let stats_and_data = future::zip(send(Read::Stat), send(Read::Data));
    let acls_and_lists = future::zip(send(Read::Acl), send(Read::Children));
    let ((stats, data), (acls, lists)) = future::zip(stats_and_data, acls_and_lists).await;
    Replies {
        detail: plan.detail,
        answers: [stats, data, acls, lists],
    }
}

/// Sends one kind of request for the entries that need it.
async fn send_each(client: &Client, plan: &Plan, entries: &[&Entry], read: Read) -> Vec<Answer> {
    let mut indexes = Vec::new();
    let mut paths = Vec::new();
    for (index, entry) in entries.iter().enumerate() {
        if entry.reads(plan).contains(&read) {
            indexes.push(index);
            paths.push(plan.absolute(&entry.visit.path));
        }
    }

    let requests: Vec<Request<'_>> = paths.iter().map(|path| request(read, path, plan)).collect();
    let suffix = match read {
        Read::Stat => KIND_MARKER.to_vec(),
        Read::Children if plan.bounds_memory() => short_first_page(),
        Read::Children | Read::Data | Read::Acl => Vec::new(),
    };
    let replies = client.read_all_with(&requests, &suffix, &paths).await;

    let mut answers = Vec::with_capacity(replies.len());
    for ((index, path), reply) in indexes.into_iter().zip(paths).zip(replies) {
        answers.push(Answer {
            index,
            read,
            path,
            reply,
        });
    }
    answers
}

fn request<'a>(read: Read, path: &'a str, plan: &Plan) -> Request<'a> {
    let path = path.into();
    let watch = plan.watches;
    match read {
        Read::Stat => Request::Exists(ExistsRequest { path, watch: NO_WATCH }),
        Read::Data => Request::GetData(GetDataRequest { path, watch }),
        Read::Acl => Request::GetAcl(GetAclRequest { path }),
        Read::Children => Request::GetChildren(GetChildrenRequest { path, watch }),
    }
}

impl Replies {
    /// Adds the replies to the entries for which they were requested. An entry keeps its first failure.
    pub(super) fn store(self, entries: &mut [&mut Entry]) {
        for answer in self.answers.into_iter().flatten() {
            let entry = &mut *entries[answer.index];
            if !entry.needs_round() {
                continue;
            }
            match answer.store(&mut entry.visit, self.detail) {
                Ok(true) => {}
                Ok(false) => entry.stage = Stage::Gone,
                Err(error) => entry.stage = Stage::Failed(error),
            }
        }
    }
}

impl Answer {
    /// Decodes the reply into `visit`. Returns whether the znode exists.
    fn store(self, visit: &mut Visit, detail: WalkDetail) -> Result<bool, ClientError> {
        let Some(Reply { record, .. }) = self.reply? else {
            return Ok(false);
        };
        match self.read {
            Read::Stat => {
                let found = StatAndKind::decode(&record, &self.path)?;
                visit.kind = reported_kind(&found);
                visit.stat = found.stat;
            }
            Read::Data => {
                let response: GetDataResponse<'_> = decoded(&record, &self.path)?;
                visit.data = response.data.map(<[u8]>::to_vec);
                if detail == WalkDetail::Contents {
                    visit.stat = response.stat;
                }
            }
            Read::Acl => {
                let response: GetAclResponse<'_> = decoded(&record, &self.path)?;
                visit.acl = response.acl.into_iter().map(owned_acl).collect();
            }
            Read::Children => visit.add_page(Page::decode_first(&record, &self.path)?),
        }
        Ok(true)
    }
}

//! `GET /log/start`: returns a past state that the log continues, as a ZooKeeper snapshot.
//!
//! ```text
//! time_ms=1797858000000   the newest retained state at or before this time, or else the oldest one
//! zxid=0x5                the same for a zxid
//! streaming=false         return only the headers `last_zxid` and `time_ms`, which describe the state
//! backup=7                identifies the caller; the log from that state on is retained for it
//! purge=pause             pause purging, so that the state and its log remain
//! ```
//!
//! No snapshot is written, because the purge after it would remove the oldest one. Each piece of a download pauses
//! purging too.

use std::io;

use codec::java_file::{RecordedDigest, SnapshotFile};
use data_dir::snapshot::SnapshotBody;
use http_body_util::BodyExt as _;
use hyper::StatusCode;
use ids::Zxid;
use output::cause::with_cause;
use runtime::clock::Now;
use shared::channels::{BackupPosition, BackupStart, StartLimit, StartQuery};
use tokio::time::timeout;
use tree::owner::OwnerRules;
use tree::tree::{Tree, TreeOptions};

use crate::log::{READ_TIMEOUT, backup_id, last_applied, pause_purging_if_asked};
use crate::query::{has_value, parameter, zxid_parameter};
use crate::{AdminResponse, AdminState, BYTES, not_responding, snapshot};

/// Handles an authorized request.
pub(super) async fn answer(admin: &AdminState, query: &str) -> AdminResponse {
    let response = timeout(READ_TIMEOUT, respond(admin, query)).await;
    match response {
        Ok(Ok(response) | Err(response)) => response,
        Err(_) => not_responding(),
    }
}

/// Builds the response. An error is the response to send instead.
async fn respond(admin: &AdminState, query: &str) -> Result<AdminResponse, AdminResponse> {
    let Some(limit) = parse_limit(query) else {
        let usage = "pass a zxid or a time, as in /log/start?zxid=0x5 or /log/start?time_ms=1797858000000";
        return Err(AdminResponse::text(StatusCode::BAD_REQUEST, usage));
    };
    let upto = last_applied(admin).await?;

    pause_purging_if_asked(admin, query);
    let found = admin.backups.starts.request(StartQuery { limit, upto }).await;
    let start = found.ok_or_else(not_responding)?.map_err(|reason| failure(&reason))?;

    let response = if has_value(query, "streaming", "false") {
        AdminResponse::new(StatusCode::OK, BYTES, "")
    } else {
        let position = BackupPosition {
            backup: backup_id(query),
            after: start.zxid,
        };
        let recorded = admin.backups.positions.request(position).await;
        recorded.ok_or_else(not_responding)?;
        download(admin, &start).map_err(|reason| failure(&reason))?
    };
    Ok(response
        .with_header("last_zxid", format!("0x{:x}", start.zxid.to_u64()))
        .with_header("time_ms", start.time_ms.to_string()))
}

fn parse_limit(query: &str) -> Option<StartLimit> {
    match parameter(query, "time_ms") {
        Some(time_ms) => time_ms.parse().ok().map(StartLimit::TimeMs),
        None => zxid_parameter(query, "zxid").map(StartLimit::Zxid),
    }
}

/// Returns a response whose body is the snapshot of `start`.
fn download(admin: &AdminState, start: &BackupStart) -> Result<AdminResponse, String> {
    let Some(path) = &start.snapshot else {
        let file = empty_snapshot().expect("writing to a Vec cannot fail");
        return Ok(AdminResponse::new(StatusCode::OK, BYTES, file));
    };
    let download = snapshot::open(path).map_err(|error| with_cause(&error))?;
    let purge_pause = admin.backups.purge_pause.clone();
    let body = download.body().map_frame(move |piece| {
        purge_pause.renew(Now::read().instant);
        piece
    });
    Ok(AdminResponse {
        status: StatusCode::OK,
        content_type: BYTES,
        headers: Vec::new(),
        body: body.boxed_unsync(),
    })
}

/// Returns a snapshot of the tree that precedes the first transaction.
fn empty_snapshot() -> io::Result<Vec<u8>> {
    let options = TreeOptions {
        owners: OwnerRules::default(),
        digest: true,
    };
    // The seed only protects a tree against paths that clients choose.
    let seed = 0;
    let mut tree = Tree::new(seed, options);
    let (head, mut body) = SnapshotBody::begin(&mut tree);
    let mut file = SnapshotFile::begin(Vec::new())?;
    while let Some(slice) = body.next_slice() {
        file.write(slice)?;
    }
    file.finish_with_zxid(RecordedDigest::of(Zxid::ZERO, head.digest), Zxid::ZERO)
}

fn failure(reason: &str) -> AdminResponse {
    tracing::warn!("admin port: cannot provide a past state: {reason}");
    AdminResponse::text(
        StatusCode::INTERNAL_SERVER_ERROR,
        &format!("cannot provide a past state: {reason}"),
    )
}

//! `GET /log?after=ZXID`: returns committed transactions as a ZooKeeper log file.
//!
//! ```text
//! after=0x5      the last transaction that the caller has
//! sync=true      sync with the leader first. The response has `synced_at`: every write acknowledged before that time (ms since
//!                1970) is at or below `last_zxid`
//! backup=7       identifies the caller; the log from `after` on is retained for it
//! ```
//!
//! A response is limited to the size of a learner's batch. The caller repeats the request until it has reached
//! `last_zxid`. If the caller is ahead, a member adds its current `epoch`, which reveals a restore that no write has
//! followed yet.
//!
//! Invariant: a member without a leader returns 503, because its log is stale and may end with uncommitted
//! transactions.

use std::time::Duration;

use codec::java_file::{log_header, push_log_entry};
use hyper::StatusCode;
use ids::Zxid;
use process::channels::{BackupPosition, LogRange};
use runtime::clock::Now;
use status::command::FourLetterCommand;
use status::roles::Mode;
use tokio::time::timeout;

use crate::{AdminResponse, AdminState, BYTES, not_responding, query_status};

/// Timeout of a sync, unless a tick is longer. A leader hears from an idle Java follower only twice per tick.
const SYNC_TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// Timeout for reading a part of the log.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Handles an authorized request.
pub(super) async fn answer(admin: &AdminState, query: &str) -> AdminResponse {
    respond(admin, query).await.unwrap_or_else(|refusal| refusal)
}

async fn respond(admin: &AdminState, query: &str) -> Result<AdminResponse, AdminResponse> {
    let parameter = |prefix| query.split('&').find_map(|pair| pair.strip_prefix(prefix));
    let after = parameter("after=0x")
        .and_then(|zxid| u64::from_str_radix(zxid, 16).ok())
        .map(Zxid::from_u64);
    let usage = "the parameter after must be a zxid, as in /log?after=0x5";
    let after = after.ok_or_else(|| AdminResponse::text(StatusCode::BAD_REQUEST, usage))?;
    let synced_at = (parameter("sync=") == Some("true")).then(|| Now::read().wall.to_i64());
    let upto = if synced_at.is_some() {
        sync(admin).await?
    } else {
        last_applied(admin).await?
    };
    let backup = parameter("backup=").and_then(|id| id.parse().ok()).unwrap_or(0);
    let read = async {
        admin
            .backups
            .positions
            .request(BackupPosition {
                backup,
                after: after.min(upto),
            })
            .await?;
        if after < upto {
            admin.backups.log.request(LogRange { after, upto }).await
        } else {
            Some(Some(Vec::new()))
        }
    };
    let entries = timeout(READ_TIMEOUT, read)
        .await
        .ok()
        .flatten()
        .ok_or_else(not_responding)?;
    let entries = entries.ok_or_else(|| {
        AdminResponse::text(
            StatusCode::GONE,
            "the log no longer contains the transactions after this zxid",
        )
    })?;
    let mut body = log_header().to_vec();
    for (_, entry) in entries.iter() {
        push_log_entry(entry, &mut body);
    }
    let mut headers = vec![("last_zxid", format!("0x{:x}", upto.to_u64()))];
    headers.extend(synced_at.map(|time| ("synced_at", time.to_string())));
    if after > upto {
        let report = query_status(admin, FourLetterCommand::Mntr)
            .await
            .ok_or_else(not_responding)?;
        headers.extend(
            report
                .replica
                .ensemble
                .as_ref()
                .map(|ensemble| ("epoch", ensemble.epoch.to_string())),
        );
    }
    Ok(AdminResponse {
        headers,
        ..AdminResponse::new(StatusCode::OK, BYTES, body)
    })
}

async fn last_applied(admin: &AdminState) -> Result<Zxid, AdminResponse> {
    let report = query_status(admin, FourLetterCommand::Srvr)
        .await
        .ok_or_else(not_responding)?;
    if matches!(report.mode, Mode::Idle | Mode::ReadOnly) {
        Err(no_quorum())
    } else {
        Ok(report.summary.zxid)
    }
}

async fn sync(admin: &AdminState) -> Result<Zxid, AdminResponse> {
    let limit = SYNC_TIMEOUT_MIN.max(Duration::from_millis(admin.config.ensemble.tick_time_ms.into()));
    timeout(limit, admin.backups.barriers.request(()))
        .await
        .ok()
        .flatten()
        .ok_or_else(no_quorum)
}

fn no_quorum() -> AdminResponse {
    AdminResponse::text(
        StatusCode::SERVICE_UNAVAILABLE,
        "this member cannot reach a leader with a quorum: use another member",
    )
}

//! `GET /commands/snapshot`: takes a snapshot, and streams it in the format of ZooKeeper 3.9.

use std::path::Path;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use codec::java_file::{LAST_ZXID_SECTION_LEN, RecordedDigest, SnapshotFile, snapshot_file_len};
use data_dir::snapshot::parse_metadata;
use futures_lite::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::StatusCode;
use hyper::body::{Bytes, Frame};
use ids::Zxid;
use metrics::Counter;
use output::cause::with_cause;
use serde_json::json;
use status::command::FourLetterCommand;
use status::roles::Mode;
use storage::{OsDisk, SnapshotError, SnapshotReader};

use crate::{AdminResponse, AdminState, BYTES, commands, query_status};

const COMMAND: &str = "snapshot";

/// Handles an authorized request.
pub(super) async fn answer(admin: &AdminState, query: &str) -> AdminResponse {
    if query_status(admin, FourLetterCommand::Ruok)
        .await
        .is_none_or(|report| matches!(report.mode, Mode::Idle | Mode::ReadOnly))
    {
        let reason = "this member has no leader, so its data may be stale or uncommitted: ask another member, or stop this \
                      one and run `ringkeeper export`";
        return commands::failure(COMMAND, StatusCode::SERVICE_UNAVAILABLE, reason);
    }
    if is_rate_limited(admin) {
        admin.shared.count_admin(Counter::SnapshotsLimited);
        let reason = "another snapshot was just taken: try again, or lower admin.rateLimiterIntervalInMS";
        return commands::failure(COMMAND, StatusCode::TOO_MANY_REQUESTS, reason);
    }
    let opened = match admin.backups.snapshots.request(()).await.flatten() {
        Some(path) => open(&path).map_err(|error| format!("cannot read the snapshot: {}", with_cause(&error))),
        None => Err("cannot write a snapshot: see the server's log".to_owned()),
    };
    match opened {
        Ok(copy) => {
            let zxid = format!("0x{:x}", copy.reader.seq());
            let len = copy.len.to_string();
            let answer = match query
                .split('&')
                .any(|pair| pair.eq_ignore_ascii_case("streaming=false"))
            {
                true => commands::success(COMMAND, json!({})),
                false => AdminResponse {
                    status: StatusCode::OK,
                    kind: BYTES,
                    headers: Vec::new(),
                    body: copy.body(),
                },
            };
            answer.with_header("last_zxid", zxid).with_header("snapshot_size", len)
        }
        Err(reason) => {
            admin.shared.count_admin(Counter::SnapshotErrors);
            tracing::warn!("admin port: {reason}");
            commands::failure(COMMAND, StatusCode::INTERNAL_SERVER_ERROR, &reason)
        }
    }
}

fn is_rate_limited(admin: &AdminState) -> bool {
    let pause = Duration::from_micros(admin.config.local.operators.copy_pause.into());
    let mut last = admin.last_snapshot.lock().unwrap_or_else(PoisonError::into_inner);
    let is_limited = last.is_some_and(|last| last.elapsed() < pause);
    if !is_limited {
        *last = Some(Instant::now());
    }
    is_limited
}

/// A snapshot that is being sent.
struct SnapshotDownload {
    reader: SnapshotReader<<OsDisk as storage::Disk>::Map>,
    noted: Option<RecordedDigest>,
    /// Length of the converted file.
    len: u64,
}

fn open(path: &Path) -> Result<SnapshotDownload, SnapshotError> {
    let reader = SnapshotReader::open(&OsDisk::new(), path)?;
    let digest = parse_metadata(reader.metadata()).map_or(0, |(digest, _)| digest);
    let noted = RecordedDigest::of(Zxid::from_u64(reader.seq()), digest);
    let len = snapshot_file_len(reader.payload_len(), noted.is_some()) + LAST_ZXID_SECTION_LEN as u64;
    Ok(SnapshotDownload { len, reader, noted })
}

impl SnapshotDownload {
    /// Converts the file chunk by chunk, as the caller reads it.
    fn body(self) -> super::Body {
        let file = SnapshotFile::begin(Vec::new()).expect("writing to a Vec cannot fail");
        let pieces = stream::try_unfold((self, Some(file)), |(mut copy, file)| async move {
            let Some(mut file) = file else { return Ok(None) };
            let next = copy.reader.next_chunk()?.map(|chunk| file.write(chunk));
            copy.reader.confirm()?;
            let (bytes, file) = match next {
                Some(written) => {
                    written?;
                    (std::mem::take(file.target()), Some(file))
                }
                None => (
                    file.finish_with_zxid(copy.noted, Zxid::from_u64(copy.reader.seq()))?,
                    None,
                ),
            };
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(Some((Frame::data(Bytes::from(bytes)), (copy, file))))
        });
        StreamBody::new(pieces).boxed_unsync()
    }
}

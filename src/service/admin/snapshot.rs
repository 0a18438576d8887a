//! `GET /commands/snapshot`: takes a snapshot, and streams it in the format of ZooKeeper 3.9.

use std::error::Error;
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

use crate::query::has_value;
use crate::{AdminResponse, AdminState, BYTES, commands, query_current_status};

const COMMAND: &str = "snapshot";

/// A snapshot in ZooKeeper's format. Its buffer holds the bytes that have not been sent yet.
type ConvertedFile = SnapshotFile<Vec<u8>>;
type BodyError = Box<dyn Error + Send + Sync>;

/// Why a snapshot cannot be sent.
#[derive(Debug, thiserror::Error)]
enum DownloadError {
    #[error("cannot write a snapshot: see the server's log")]
    Write,
    #[error("cannot read the snapshot: {}", with_cause(.0))]
    Read(SnapshotError),
}

/// Handles an authorized request.
pub(super) async fn answer(admin: &AdminState, query: &str) -> AdminResponse {
    let Some(report) = query_current_status(admin, FourLetterCommand::Ruok).await else {
        let reason = "this member is not responding, or lacks the latest writes: try again, or ask another member";
        return commands::failure(COMMAND, StatusCode::SERVICE_UNAVAILABLE, reason);
    };
    if matches!(report.mode, Mode::Idle | Mode::ReadOnly) {
        let reason = "this member has no leader, so its data may be stale or uncommitted: ask another member, or stop \
                      this one and run `ringkeeper export`";
        return commands::failure(COMMAND, StatusCode::SERVICE_UNAVAILABLE, reason);
    }
    let is_admitted = try_admit(admin);
    if !is_admitted {
        admin.shared.counters.count_admin(Counter::SnapshotsLimited);
        let reason = "another snapshot was just taken: try again, or lower admin.rateLimiterIntervalInMS";
        return commands::failure(COMMAND, StatusCode::TOO_MANY_REQUESTS, reason);
    }

    let download = match take_snapshot(admin).await {
        Ok(download) => download,
        Err(error) => {
            admin.shared.counters.count_admin(Counter::SnapshotErrors);
            tracing::warn!("admin port: {error}");
            return commands::failure(COMMAND, StatusCode::INTERNAL_SERVER_ERROR, &error.to_string());
        }
    };

    let zxid = format!("0x{:x}", download.reader.seq());
    let len = download.len.to_string();
    let omits_file = has_value(query, "streaming", "false");
    let response = if omits_file {
        commands::success(COMMAND, json!({}))
    } else {
        AdminResponse {
            status: StatusCode::OK,
            content_type: BYTES,
            headers: Vec::new(),
            body: download.body(),
        }
    };
    response
        .with_header("last_zxid", zxid)
        .with_header("snapshot_size", len)
}

async fn take_snapshot(admin: &AdminState) -> Result<SnapshotDownload, DownloadError> {
    let path = admin.backups.snapshots.request(()).await.flatten();
    let path = path.ok_or(DownloadError::Write)?;
    open(&path).map_err(DownloadError::Read)
}

/// Returns whether the rate limit allows a snapshot now. If it does, the next pause starts.
fn try_admit(admin: &AdminState) -> bool {
    // The setting is named in ms, but ZooKeeper 3.9 reads it as microseconds for snapshots.
    let pause = Duration::from_micros(admin.config.local.admin.copy_pause.into());
    let mut last = admin.last_snapshot.lock().unwrap_or_else(PoisonError::into_inner);
    if last.is_some_and(|last| last.elapsed() < pause) {
        return false;
    }
    *last = Some(Instant::now());
    true
}

/// A snapshot that is being sent.
pub(super) struct SnapshotDownload {
    reader: SnapshotReader<<OsDisk as storage::Disk>::Map>,
    digest: Option<RecordedDigest>,
    /// Length of the converted file.
    len: u64,
}

/// Opens a snapshot of this server, to send it.
pub(super) fn open(path: &Path) -> Result<SnapshotDownload, SnapshotError> {
    let reader = SnapshotReader::open(&OsDisk::new(), path)?;
    let digest = parse_metadata(reader.metadata()).map_or(0, |(digest, _)| digest);
    let digest = RecordedDigest::of(Zxid::from_u64(reader.seq()), digest);
    let len = snapshot_file_len(reader.payload_len(), digest.is_some()) + LAST_ZXID_SECTION_LEN as u64;
    Ok(SnapshotDownload { len, reader, digest })
}

impl SnapshotDownload {
    /// Converts the file chunk by chunk, as the caller reads it.
    pub(super) fn body(self) -> super::Body {
        let file = SnapshotFile::begin(Vec::new()).expect("writing to a Vec cannot fail");
        // The file is `None` after its last piece.
        let pieces = stream::try_unfold((self, Some(file)), |(mut download, file)| async move {
            let Some(file) = file else { return Ok(None) };
            let (piece, file) = download.next_piece(file)?;
            let frame = Frame::data(Bytes::from(piece));
            Ok::<_, BodyError>(Some((frame, (download, file))))
        });
        StreamBody::new(pieces).boxed_unsync()
    }

    /// Converts the next chunk. Returns its bytes, and `file` unless it is complete.
    fn next_piece(&mut self, mut file: ConvertedFile) -> Result<(Vec<u8>, Option<ConvertedFile>), BodyError> {
        let written = self.reader.next_chunk()?.map(|chunk| file.write(chunk));
        // The disk may have lost a page while the chunk was being converted. `confirm` detects that, and its error
        // takes precedence over an error from the conversion.
        self.reader.confirm()?;

        let Some(written) = written else {
            let end = file.finish_with_zxid(self.digest, Zxid::from_u64(self.reader.seq()))?;
            return Ok((end, None));
        };
        written?;
        let piece = std::mem::take(file.target());
        Ok((piece, Some(file)))
    }
}

//! Tests of a standalone replica with a log on a real disk.

use std::time::Instant;

use data_dir::server_log::ServerLog;
use ids::Xid;
use proto::opcode::OpCode;
use runtime::Executor;
use storage::{Log, LogOptions, OsDisk};
use tree::tree::TreeOptions;

use super::*;
use crate::mailbox::messages::{ClientConn, ConnId, ReplyTo, Resume, Write};
use crate::mailbox::{Inlet, near};

const RECORD_LEN_MAX: usize = 64 << 10;

fn now(wall_ms: i64, monotonic_ms: i64) -> Now {
    Now {
        wall: Millis::new(wall_ms),
        monotonic: Millis::new(monotonic_ms),
        instant: Instant::now(),
    }
}

async fn replica(dir: &std::path::Path) -> (Replica, Inlet<ToFrontend>) {
    let options = LogOptions {
        record_len_max: RECORD_LEN_MAX,
        ..LogOptions::new(dir, 7)
    }
    .with_segment_len(1 << 20);
    let (log, _) = Log::open(OsDisk::new(), options, 0, |_, _| Ok(()), |_, _| ())
        .await
        .expect("a new log");
    let (serve, to_frontends) = near(Rc::default());
    let (to_log, _) = near(Rc::default());
    let shared = Arc::new(Shared::new(1, 0));
    let parts = ReplicaParts {
        tree: Rc::new(RefCell::new(Tree::new(7, TreeOptions::default()))),
        applies: true,
        log: Rc::new(LogPort::new(
            to_log,
            Some(Rc::new(ServerLog::new(log))),
            Arc::clone(&shared),
            RECORD_LEN_MAX,
        )),
        frontends: vec![serve],
        shared,
        settings: PrepSettings::default(),
        force_sync: true,
        behind_bytes: 1 << 20,
        first_session: SessionId::new(1),
        tick_ms: 2_000,
        snapshot_dir: PathBuf::new(),
        member: None,
    };
    (Replica::new(parts, Millis::new(0)), to_frontends)
}

#[test]
fn a_wall_clock_jump_expires_no_session() {
    const TODAY: i64 = 1_800_000_000_000;
    const YEAR: i64 = 365 * 24 * 3_600_000;
    let dir = tempfile::tempdir().expect("a directory");
    Executor::new(None).unwrap().run(async move {
        let (mut replica, _) = replica(dir.path()).await;
        let origin = ClientConn {
            frontend: 0,
            conn: ConnId { slot: 0, generation: 0 },
        };
        let reply_to = ReplyTo { origin, request_id: 1 };
        replica.handle(
            ToReplica::Open {
                reply_to,
                timeout_ms: 10_000,
                seen: Zxid::ZERO,
            },
            now(TODAY, 1_000),
        );
        assert_eq!(replica.outstanding(), 1, "the session's transaction");
        for (wall, monotonic) in [(TODAY + YEAR, 2_000), (TODAY - YEAR, 3_000), (0, 4_000), (TODAY, 9_000)] {
            replica.expire(now(wall, monotonic));
            assert_eq!(replica.outstanding(), 1, "expired at {wall}, {monotonic}");
        }
        replica.expire(now(TODAY - YEAR, 14_000));
        assert_eq!(replica.outstanding(), 2, "the session expires by the monotonic clock");
    });
}

/// Regression: a client could reconnect, sync and read while a write of its previous connection still waited for the disk.
/// A proxy would then send that write a second time.
#[test]
fn a_session_is_resumed_only_after_the_writes_of_its_previous_connection() {
    let dir = tempfile::tempdir().expect("a directory");
    Executor::new(None).unwrap().run(async move {
        let (mut replica, to_frontends) = replica(dir.path()).await;
        let [old, new] = [0, 1].map(|slot| ClientConn {
            frontend: 0,
            conn: ConnId { slot, generation: 0 },
        });
        let session = SessionId::new(1);
        let timeout_ms = 10_000;
        let seen = Zxid::ZERO;
        let now = now(0, 0);
        let commit = |replica: &mut Replica| {
            replica.db.commit(replica.db.prepared());
            replica.announce(now);
            std::iter::from_fn(|| to_frontends.pop()).collect::<Vec<_>>()
        };
        let reply_to = ReplyTo {
            origin: old,
            request_id: 1,
        };
        let delete = || {
            let body = bytes::Bytes::from_static(b"\0\0\0\x02/a\0\0\0\0");
            let identities = Arc::from([]);
            let cxid = Xid::new(1);
            let op = OpCode::Delete;
            let received = now.instant;
            ToReplica::Write(Write {
                reply_to,
                session,
                cxid,
                op,
                extension: None,
                body,
                identities,
                received,
            })
        };
        replica.handle(
            ToReplica::Open {
                reply_to,
                timeout_ms,
                seen,
            },
            now,
        );
        commit(&mut replica);

        replica.handle(delete(), now);
        replica.handle(
            ToReplica::Resume(Resume {
                origin: new,
                session,
                timeout_ms,
                seen,
                is_password_right: true,
                moved_after: None,
            }),
            now,
        );
        let sent = commit(&mut replica);
        assert!(
            matches!(
                sent[..],
                [
                    ToFrontend::Disconnect(_),
                    ToFrontend::Committed(_),
                    ToFrontend::SessionGranted(..)
                ]
            ),
            "{sent:?}"
        );
        replica.handle(delete(), now);
        assert_eq!(
            replica.outstanding(),
            0,
            "a later write of the previous connection is rejected"
        );
    });
}

//! Tests of a standalone replica with a log on a real disk.

use std::time::Instant;

use data_dir::server_log::ServerLog;
use ids::Xid;
use proto::opcode::OpCode;
use runtime::Executor;
use storage::{Log, LogOptions, OsDisk};
use tree::tree::TreeOptions;

use super::*;
use crate::mailbox::messages::{ClientConn, ConnId, NewSession, PasswordCheck, ReplyTo, Resume, Write};
use crate::mailbox::{Inlet, near};

const RECORD_LEN_MAX: usize = 64 << 10;
const FIRST_SESSION: SessionId = SessionId::new(1);
const TIMEOUT_MS: i32 = 10_000;

fn now(wall_ms: i64, monotonic_ms: i64) -> Now {
    Now {
        wall: Millis::new(wall_ms),
        monotonic: Millis::new(monotonic_ms),
        instant: Instant::now(),
    }
}

fn conn(slot: u32) -> ClientConn {
    ClientConn {
        frontend: 0,
        conn: ConnId { slot, generation: 0 },
    }
}

/// Returns a handshake for a new session, on the connection in slot 0.
fn open() -> ToReplica {
    ToReplica::Open {
        reply_to: ReplyTo {
            origin: conn(0),
            request_id: 1,
        },
        terms: NewSession {
            timeout_ms: TIMEOUT_MS,
            password_hash: None,
        },
        seen: Zxid::ZERO,
    }
}

/// Returns a request of that connection to delete `/a`.
fn delete(received: Instant) -> ToReplica {
    ToReplica::Write(Write {
        reply_to: ReplyTo {
            origin: conn(0),
            request_id: 1,
        },
        session: FIRST_SESSION,
        cxid: Xid::new(1),
        op: OpCode::Delete,
        extension: None,
        body: bytes::Bytes::from_static(b"\0\0\0\x02/a\0\0\0\0"),
        identities: Arc::from([]),
        received,
    })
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
    let direct_log = Rc::new(ServerLog::new(log));
    let log = LogPort::new(to_log, Some(direct_log), Arc::clone(&shared), RECORD_LEN_MAX);
    let parts = ReplicaParts {
        tree: Rc::new(RefCell::new(Tree::new(7, TreeOptions::default()))),
        applies: true,
        log: Rc::new(log),
        frontends: vec![serve],
        shared,
        settings: PrepSettings::default(),
        behind_bytes: 1 << 20,
        first_session: FIRST_SESSION,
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
        replica.handle(open(), now(TODAY, 1_000));
        assert_eq!(replica.outstanding(), 1, "the session's transaction");
        for (wall, monotonic) in [(TODAY + YEAR, 2_000), (TODAY - YEAR, 3_000), (0, 4_000), (TODAY, 9_000)] {
            replica.expire(now(wall, monotonic));
            assert_eq!(replica.outstanding(), 1, "expired at {wall}, {monotonic}");
        }
        replica.expire(now(TODAY - YEAR, 14_000));
        assert_eq!(replica.outstanding(), 2, "the session expires by the monotonic clock");
    });
}

/// Regression: a client could reconnect, sync and read while a write of its previous connection still waited for the
/// disk. A proxy would then send that write a second time.
#[test]
fn a_session_is_resumed_only_after_the_writes_of_its_previous_connection() {
    let dir = tempfile::tempdir().expect("a directory");
    Executor::new(None).unwrap().run(async move {
        let (mut replica, to_frontends) = replica(dir.path()).await;
        let now = now(0, 0);
        let commit = |replica: &mut Replica| {
            replica.db.commit(replica.db.prepared());
            replica.announce(now);
            std::iter::from_fn(|| to_frontends.pop()).collect::<Vec<_>>()
        };
        replica.handle(open(), now);
        commit(&mut replica);

        replica.handle(delete(now.instant), now);
        let resume = Resume {
            origin: conn(1),
            session: FIRST_SESSION,
            timeout_ms: TIMEOUT_MS,
            seen: Zxid::ZERO,
            password: PasswordCheck::Right,
            moved_after: None,
        };
        replica.handle(ToReplica::Resume(resume), now);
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

        replica.handle(delete(now.instant), now);
        assert_eq!(
            replica.outstanding(),
            0,
            "a later write of the previous connection is rejected"
        );
    });
}

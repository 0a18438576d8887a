//! Tests of the log role on a real disk, driven through its mailbox as a member's replica does.

use codec::snapshot::Encoder;
use data_dir::recovery::data_paths::DataPaths;
use data_dir::recovery::generation::StoreOptions;
use data_dir::recovery::read_ahead::LoadThreads;
use data_dir::snapshot;
use ids::{Epoch, SessionId, Xid};
use runtime::Executor;
use storage::LogOptions;
use storage::pacer::CommitPath;
use tree::tree::{Tree, TreeOptions};
use tree::txn::{Txn, TxnOp};
use zab::message::LinkId;
use zab::outbox::Epochs;

use super::*;
use crate::mailbox::near;

const SEED: u64 = 7;

/// A log role, with the test acting as its replica.
struct Harness {
    commands: Outlet<ToLog>,
    reports: Inlet<FromLog>,
    _dir: tempfile::TempDir,
}

impl Harness {
    async fn start() -> Harness {
        let dir = tempfile::tempdir().unwrap();
        let base = dir.path().to_owned();
        let paths = DataPaths {
            log_base: base.clone(),
            base,
            generation: 0,
        };

        let log = LogOptions {
            record_len_max: 64 << 10,
            ..LogOptions::new("", SEED)
        }
        .with_segment_len(1 << 20);
        let options = StoreOptions {
            log,
            tree: TreeOptions::default(),
            seed: SEED,
            threads: LoadThreads::Two,
            part_max_bytes: 1 << 20,
            short_log_bytes: 4 << 20,
        };
        let opened = MemberStore::open(OsDisk::new(), paths, options).await;
        let (store, ..) = opened.unwrap_or_else(|error| panic!("cannot open the store: {error}"));

        let (commands, entries) = near(Rc::default());
        let (outlet, reports) = near(Rc::default());
        let tasks = LogTasks {
            log: Rc::clone(store.log()),
            store: Rc::new(store),
            reported: Rc::default(),
            reports: Rc::new(outlet),
            shared: Arc::new(Shared::new(1, 0)),
            stop: Stop::default(),
            sync_warning: Duration::from_secs(10),
            wait: Rc::new(RefCell::new(WaitRule::Always(Wait::Async))),
            requests: Rc::default(),
        };

        tasks.spawn(Pacer::new(None, CommitPath::OwnDisk));
        runtime::spawn(tasks.take_entries(entries, Rc::default())).detach();
        Harness {
            commands,
            reports,
            _dir: dir,
        }
    }

    fn append(&self, zxid: Zxid) {
        let mut bytes = Vec::new();
        codec::txn::encode(&txn(zxid), &mut bytes);
        self.commands.post(ToLog::Entry {
            zxid,
            bytes: bytes.into(),
        });
    }

    /// Collects reports until one satisfies `is_last`, leaving out `FromLog::Room`.
    async fn until(&self, is_last: impl Fn(&FromLog) -> bool) -> Vec<FromLog> {
        let mut all = Vec::new();
        while !all.iter().any(&is_last) {
            let reports = self.reports.receive().await.expect("the log role is running");
            all.extend(reports.into_iter().filter(|report| !matches!(report, FromLog::Room)));
        }
        all
    }
}

fn txn(zxid: Zxid) -> Txn {
    let op = TxnOp::CreateSession {
        timeout_ms: 1000,
        password_hash: None,
    };
    Txn {
        session: SessionId::new(zxid.to_u64() as i64),
        cxid: Xid::new(0),
        zxid,
        time: 0,
        op,
        digest: None,
    }
}

fn zxid(counter: u32) -> Zxid {
    Zxid::new(Epoch::new(1), counter)
}

fn first_epoch() -> Epochs {
    Epochs {
        accepted: Epoch::new(1),
        current: Epoch::new(1),
        ..Epochs::default()
    }
}

/// Returns the body and the metadata of a snapshot whose only transaction is `last`.
fn snapshot_at(last: Zxid) -> (Vec<u8>, Vec<u8>) {
    let mut tree = Tree::new(SEED, TreeOptions::default());
    tree.apply(&txn(last), &mut tree::effects::Effects::without_changes());

    let head = tree.begin_snapshot();
    let mut encoder = Encoder::new(head.sessions);
    let progress = tree.snapshot_step(1000, |item| snapshot::encode(item, &mut encoder));
    assert!(progress.done);
    encoder.end();
    (encoder.bytes().to_vec(), snapshot::metadata(&head).to_vec())
}

#[test]
fn commands_run_and_are_answered_after_earlier_entries_are_synced() {
    Executor::new(None).unwrap().run(async {
        let log = Harness::start().await;
        let epochs = first_epoch();

        // A save first syncs the entries before it.
        for counter in 1..=3 {
            log.append(zxid(counter));
        }
        log.commands.post(ToLog::Save { epochs, adopt: false });
        let reports = log
            .until(|report| matches!(report, FromLog::Saved { snapshot_dir: None }))
            .await;
        assert!(
            matches!(reports[..], [FromLog::Durable { batch: 3, .. }, FromLog::Saved { .. }]),
            "{reports:?}"
        );

        // A truncation also syncs first, and keeps the entries that are appended after it.
        for counter in 4..=6 {
            log.append(zxid(counter));
        }
        log.commands.post(ToLog::Truncate {
            last: zxid(5),
            reload: true,
        });
        log.append(zxid(8));
        let reports = log
            .until(|report| matches!(report, FromLog::Durable { upto, .. } if *upto == zxid(8)))
            .await;
        let [
            FromLog::Durable { batch: 3, .. },
            FromLog::Truncated { kept, tree: Some(tree) },
            _,
        ] = &reports[..]
        else {
            panic!("{reports:?}");
        };
        assert_eq!(*kept, Some(zxid(5)));
        assert_eq!(tree.last_zxid(), zxid(5));

        // A read skips the truncated entry.
        log.commands.post(ToLog::Read {
            link: LinkId(7),
            after: zxid(4),
            upto: zxid(8),
        });
        let reports = log.until(|report| matches!(report, FromLog::Read { .. })).await;
        let [
            FromLog::Read {
                link: LinkId(7),
                entries: Some(entries),
            },
        ] = &reports[..]
        else {
            panic!("{reports:?}")
        };
        let zxids: Vec<Zxid> = entries.iter().map(|(zxid, _)| *zxid).collect();
        assert_eq!(zxids, [zxid(5), zxid(8)]);
    });
}

#[test]
fn new_segments_are_created_in_the_adopted_generation() {
    Executor::new(None).unwrap().run(async {
        let log = Harness::start().await;
        log.append(zxid(1));
        // Wait until the next segment is ready, so that the preparing task is blocked on the old log.
        loop {
            let reports = log.reports.receive().await.unwrap();
            if reports.iter().any(|report| matches!(report, FromLog::Room)) {
                break;
            }
        }

        let (body, metadata) = snapshot_at(zxid(9));
        log.commands.post(ToLog::BeginState { zxid: zxid(9) });
        log.commands.post(ToLog::State(body.into()));
        log.commands.post(ToLog::EndState { metadata });
        log.append(zxid(10));
        let epochs = first_epoch();
        log.commands.post(ToLog::Save { epochs, adopt: true });
        let reports = log.until(|report| matches!(report, FromLog::Saved { .. })).await;
        let is_ready = |report: &FromLog| matches!(report, FromLog::StateReady { replaced: Some(_) });
        assert!(reports.iter().any(is_ready), "{reports:?}");
        assert!(
            matches!(reports.last(), Some(FromLog::Saved { snapshot_dir: Some(_) })),
            "{reports:?}"
        );

        // Append more than the first segment holds.
        for counter in 11..=60 {
            log.commands.post(ToLog::Entry {
                zxid: zxid(counter),
                bytes: vec![0; 60 << 10].into(),
            });
        }
        log.until(|report| matches!(report, FromLog::Durable { upto, .. } if *upto == zxid(60)))
            .await;
    });
}

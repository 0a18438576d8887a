//! Compares the model with results that ZooKeeper's documentation gives, so that it is not only compared with the
//! server.

use support::wire::code::{BAD_VERSION, NO_AUTH, NO_NODE, NOT_EMPTY, OK, QUOTA_EXCEEDED, RUNTIME_INCONSISTENCY};

use super::acl::{self, Acl, AclEntry, Rights, User};
use super::execute::Caller;
use super::limits::{Limits, QUOTA_LIMITS, QUOTA_USAGE, quota_path};
use super::request::{ANY_VERSION, Action, Create, Mode, Op, OpResult, Request, WatchKind};
use super::state::{Stamp, State};
use super::wire::LEN_PREFIX_BYTES;
use super::wire::decode::decode_request;
use super::wire::encode::encode;
use super::{Data, Session, Zxid};

const SESSION: Session = 7;
const TIMEOUT_MS: i32 = 1000;

/// A state with one session.
struct Service {
    state: State,
    rights: Rights,
    last: Zxid,
}

impl Service {
    fn new() -> Service {
        let mut state = State::default();
        state.open_session(SESSION, TIMEOUT_MS);
        Service {
            state,
            rights: Rights::default(),
            last: 0,
        }
    }

    fn send(&mut self, request: &Request) -> Vec<OpResult> {
        let limits = Limits {
            enforces_quota: true,
            ..Limits::default()
        };
        let caller = Caller {
            session: SESSION,
            rights: &self.rights,
            limits: &limits,
        };
        if !request.is_write() {
            return caller.read(request, &self.state);
        }

        self.last += 1;
        let stamp = Stamp {
            zxid: self.last,
            time: 0,
            session: SESSION,
        };
        let prediction = caller.write(request, &self.state, &self.state, stamp);
        self.state = prediction.state;
        prediction.results
    }

    fn multi<const N: usize>(&mut self, ops: [Op; N]) -> Vec<OpResult> {
        self.send(&Request::Multi(ops.into()))
    }

    /// Sends one operation, and returns its error code if it fails.
    fn error(&mut self, op: Op) -> Option<i32> {
        self.send(&Request::One(op)).remove(0).err()
    }
}

/// Returns the arguments that create a persistent znode with the open ACL.
fn persistent(data: &str) -> Create {
    Create {
        mode: Mode::Persistent,
        is_sequential: false,
        returns_stat: false,
        data: Data::of(data.as_bytes()),
        acl: Acl::open(),
    }
}

fn create(path: &str, data: &str) -> Op {
    Op::new(path, Action::Create(persistent(data)))
}

fn delete(path: &str, version: i32) -> Op {
    Op::new(path, Action::Delete { version })
}

#[test]
fn a_delete_needs_the_version_and_no_children() {
    let mut service = Service::new();
    service.multi([create("/a", ""), create("/a/b", "")]);

    assert_eq!(service.error(delete("/a", 1)), Some(BAD_VERSION));
    assert_eq!(service.error(delete("/a", 0)), Some(NOT_EMPTY));
    assert_eq!(service.error(delete("/a/b", 0)), None);
    assert_eq!(service.error(delete("/a/b", ANY_VERSION)), Some(NO_NODE));

    let stat = service.state.get("/a").unwrap().stat;
    assert_eq!(stat.czxid, 1);
    assert_eq!(stat.pzxid, 4, "failed writes have a zxid too");
    assert_eq!(stat.cversion, 2);
    assert_eq!(stat.num_children, 0);
}

#[test]
fn a_failed_multi_changes_nothing_and_names_its_operation() {
    let mut service = Service::new();
    let results = service.multi([create("/a", ""), delete("/b", 0), create("/c", "")]);
    assert_eq!(results, [Err(OK), Err(NO_NODE), Err(RUNTIME_INCONSISTENCY)]);
    assert!(service.state.get("/a").is_none());
}

#[test]
fn a_sequence_number_counts_the_children_that_were_ever_created() {
    let mut service = Service::new();
    service.multi([create("/a", ""), create("/a/b", ""), delete("/a/b", 0)]);

    let sequential = Create {
        is_sequential: true,
        ..persistent("")
    };
    let results = service.send(&Request::one("/a/s", Action::Create(sequential)));
    assert_eq!(results[0].as_ref().unwrap().path.as_deref(), Some("/a/s0000000001"));
}

#[test]
fn a_wrong_password_gives_no_rights() {
    let mut service = Service::new();
    let acl = Acl([AclEntry::user(acl::READ, User::Alice)].into());
    let protected = Create { acl, ..persistent("") };
    service.send(&Request::one("/a", Action::Create(protected)));
    let read = || Op::new("/a", Action::GetData { watch: false });

    service.rights.add(User::Impostor);
    assert_eq!(service.error(read()), Some(NO_AUTH));

    service.rights.add(User::Alice);
    assert_eq!(service.error(read()), None);
    assert_eq!(service.error(create("/a/b", "")), Some(NO_AUTH));
}

#[test]
fn a_quota_needs_the_permission_to_read_its_target() {
    let mut service = Service::new();
    let acl = Acl([AclEntry::user(acl::READ, User::Alice)].into());
    service.send(&Request::one("/q", Action::Create(Create { acl, ..persistent("") })));
    service.multi([create("/zookeeper/quota/q", ""), create("/zookeeper/quota/q/a", "")]);
    let limits = |path| create(&quota_path(path, QUOTA_LIMITS), "count=1");

    assert_eq!(service.error(limits("/q")), Some(NO_AUTH));
    assert_eq!(service.error(limits("/q/a")), Some(NO_AUTH));
    service.rights.add(User::Alice);
    assert_eq!(service.error(limits("/q")), None);
}

#[test]
fn a_quota_counts_its_root() {
    let mut service = Service::new();
    let usage = quota_path("/q", QUOTA_USAGE);
    let limits = create(&quota_path("/q", QUOTA_LIMITS), "count=-1,bytes=-1=;countHardLimit=2");
    service.multi([
        create("/q", "abc"),
        create("/zookeeper/quota/q", ""),
        limits,
        create(&usage, ""),
    ]);

    assert_eq!(service.error(create("/q/a", "de")), None);
    assert_eq!(service.error(create("/q/b", "")), Some(QUOTA_EXCEEDED));
    assert_eq!(service.state.get(&usage).unwrap().data.bytes(), b"count=2,bytes=5");
}

#[test]
fn the_checks_decode_what_clients_encode() {
    let watches = vec![(WatchKind::Exist, "/a".into()), (WatchKind::Recursive, "/".into())];
    let multi = Request::Multi(vec![create("/a", "x"), delete("/a", 3)]);
    let set_watches = Request::SetWatches { after: 9, watches };
    let xid = 5;

    for request in [multi, set_watches, Request::Auth(User::Bob)] {
        let frame = encode(xid, &request);
        assert_eq!(decode_request(&frame[LEN_PREFIX_BYTES..]), Some((xid, request)));
    }
}

//! Compares the model with results that ZooKeeper's documentation gives, so that it is not only compared with the server.

use support::wire::code::{BAD_VERSION, NO_AUTH, NO_NODE, NOT_EMPTY, OK, QUOTA_EXCEEDED, RUNTIME_INCONSISTENCY};

use super::acl::{self, Acl, AclEntry, Rights, User};
use super::execute::Caller;
use super::limits::{Limits, QUOTA_LIMITS, QUOTA_USAGE, quota_path};
use super::request::{ANY_VERSION, Action, Create, Mode, Op, OpResult, Request, WatchKind};
use super::state::{Stamp, State};
use super::wire::decode::decode_request;
use super::wire::encode::encode;
use super::{Data, Session};

const SESSION: Session = 7;

/// A state with one session.
struct Service {
    state: State,
    rights: Rights,
    last: u64,
}

impl Service {
    fn new() -> Service {
        let mut state = State::default();
        state.open_session(SESSION, 1000);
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

    fn error(&mut self, op: Op) -> Option<i32> {
        self.send(&Request::One(op)).remove(0).err()
    }
}

fn create_with(path: &str, data: &str, acl: Acl, is_sequential: bool) -> Op {
    let data = Data::of(data.as_bytes());
    Op::new(
        path,
        Action::Create(Create {
            mode: Mode::Persistent,
            is_sequential,
            returns_stat: false,
            data,
            acl,
        }),
    )
}

fn create(path: &str, data: &str) -> Op {
    create_with(path, data, Acl::open(), false)
}

fn delete(path: &str, version: i32) -> Op {
    Op::new(path, Action::Delete { version })
}

#[test]
fn a_delete_needs_the_version_and_no_children() {
    let mut service = Service::new();
    service.send(&Request::Multi(vec![create("/a", ""), create("/a/b", "")]));
    assert_eq!(service.error(delete("/a", 1)), Some(BAD_VERSION));
    assert_eq!(service.error(delete("/a", 0)), Some(NOT_EMPTY));
    assert_eq!(service.error(delete("/a/b", 0)), None);
    assert_eq!(service.error(delete("/a/b", ANY_VERSION)), Some(NO_NODE));
    let stat = service.state.get("/a").unwrap().stat;
    assert_eq!((stat.czxid, stat.pzxid, stat.cversion, stat.num_children), (1, 4, 2, 0));
}

#[test]
fn a_failed_multi_changes_nothing_and_names_its_operation() {
    let mut service = Service::new();
    let results = service.send(&Request::Multi(vec![
        create("/a", ""),
        delete("/b", 0),
        create("/c", ""),
    ]));
    assert_eq!(results, [Err(OK), Err(NO_NODE), Err(RUNTIME_INCONSISTENCY)]);
    assert!(service.state.get("/a").is_none());
}

#[test]
fn a_sequence_number_counts_the_children_that_were_ever_created() {
    let mut service = Service::new();
    service.send(&Request::Multi(vec![
        create("/a", ""),
        create("/a/b", ""),
        delete("/a/b", 0),
    ]));
    let results = service.send(&Request::One(create_with("/a/s", "", Acl::open(), true)));
    assert_eq!(results[0].as_ref().unwrap().path.as_deref(), Some("/a/s0000000001"));
}

#[test]
fn a_wrong_password_gives_no_rights() {
    let mut service = Service::new();
    service.error(create_with(
        "/a",
        "",
        Acl([AclEntry::user(acl::READ, User::Alice)].into()),
        false,
    ));
    let read = || Op::new("/a", Action::GetData { watch: false });
    service.rights.add(User::Impostor);
    assert_eq!(service.error(read()), Some(NO_AUTH));
    service.rights.add(User::Alice);
    assert_eq!(service.error(read()), None);
    assert_eq!(service.error(create("/a/b", "")), Some(NO_AUTH));
}

#[test]
fn a_quota_counts_its_root() {
    let mut service = Service::new();
    let usage = quota_path("/q", QUOTA_USAGE);
    let limits = create(&quota_path("/q", QUOTA_LIMITS), "count=-1,bytes=-1=;countHardLimit=2");
    service.send(&Request::Multi(vec![
        create("/q", "abc"),
        create("/zookeeper/quota/q", ""),
        limits,
        create(&usage, ""),
    ]));
    assert_eq!(service.error(create("/q/a", "de")), None);
    assert_eq!(service.error(create("/q/b", "")), Some(QUOTA_EXCEEDED));
    assert_eq!(service.state.get(&usage).unwrap().data.bytes(), b"count=2,bytes=5");
}

#[test]
fn the_checks_decode_what_clients_encode() {
    let watches = vec![(WatchKind::Exist, "/a".into()), (WatchKind::Recursive, "/".into())];
    let multi = Request::Multi(vec![create("/a", "x"), delete("/a", 3)]);
    for request in [
        multi,
        Request::SetWatches { after: 9, watches },
        Request::Auth(User::Bob),
    ] {
        assert_eq!(decode_request(&encode(5, &request)[4..]), Some((5, request)));
    }
}

//! Basic ensemble checks: every member serves, sessions can move between members, and the ensemble survives losing its
//! leader.

use super::{Run, StepTimer, conclude, start_load};
use crate::client::Session;
use crate::ensemble::{Ensemble, Settings};
use crate::history::check::Guarantees;
use crate::wire::{ANY_VERSION, NODE_DELETED, code, create_mode};

/// The number of writes between faults.
const WRITES: usize = 100;

/// Checks a healthy ensemble, and then kills and restarts its leader under load.
pub(crate) fn run(run: &Run) {
    let step = StepTimer::begin("start");
    let mut ensemble = run.start(Settings::new());
    drop(step);

    serve_through_all(&ensemble);
    move_a_session(&ensemble);

    let load = start_load(&ensemble, run);
    load.wait_for_writes(WRITES);

    let leader = ensemble.wait_for_leader();
    ensemble.kill(leader);
    let step = StepTimer::begin("the others elect a new leader");
    let next = ensemble.wait_for_leader();
    assert_ne!(next, leader, "the killed member cannot be the leader");
    load.wait_for_writes(WRITES);
    drop(step);

    let step = StepTimer::begin("the old leader rejoins");
    ensemble.restart(leader);
    load.wait_for_writes(WRITES);
    drop(step);

    let _step = StepTimer::begin("compare");
    conclude(&mut ensemble, load, Guarantees::STRICT);
}

/// Checks that a write through any member can be read through every member after a sync.
fn serve_through_all(ensemble: &Ensemble) {
    let mut sessions: Vec<_> = (0..ensemble.size()).map(|index| ensemble.session(index)).collect();
    for writer in 0..sessions.len() {
        let path = format!("/through-{writer}");
        create_and_read_everywhere(ensemble, &mut sessions, writer, &path);
        delete_under_watch(ensemble, &mut sessions, writer, &path);
    }
    for session in sessions {
        session.close();
    }
}

fn create_and_read_everywhere(ensemble: &Ensemble, sessions: &mut [Session], writer: usize, path: &str) {
    let created = sessions[writer].create(path, path.as_bytes(), create_mode::PERSISTENT);
    assert_eq!(created.as_deref(), Ok(path), "through member {writer}");

    let zxid = sessions[writer].last_zxid;
    for (reader, session) in sessions.iter_mut().enumerate() {
        catch_up(ensemble, session, zxid);
        let (data, _) = session
            .get(path, false)
            .unwrap_or_else(|code| panic!("{path} at {reader}: {code}"));
        assert_eq!(data.as_deref(), Some(path.as_bytes()), "{path} at member {reader}");
    }
}

/// Deletes `path` through the member `writer`, and checks that a watch on the next member fires.
fn delete_under_watch(ensemble: &Ensemble, sessions: &mut [Session], writer: usize, path: &str) {
    let watcher = (writer + 1) % sessions.len();
    sessions[watcher].exists(path, true).expect("the znode exists");

    let first_version = 0;
    sessions[writer]
        .delete(path, first_version)
        .expect("no other client deletes this znode");
    let zxid = sessions[writer].last_zxid;
    catch_up(ensemble, &mut sessions[watcher], zxid);

    let event = sessions[watcher].events.pop_front().expect("the watch fires");
    assert_eq!(event.kind, NODE_DELETED);
    assert_eq!(event.path, path);
}

/// Syncs until the session's member has applied `zxid`. With Java members, one sync may not be enough: a Java leader
/// handles its own clients' sync as a read, and a follower may apply a commit before the leader does.
fn catch_up(ensemble: &Ensemble, session: &mut Session, zxid: i64) {
    let has_java = ensemble.has_java_member();
    ensemble.wait_until("catch-up", |_| {
        session.sync();
        let has_caught_up = session.last_zxid >= zxid;
        assert!(
            has_caught_up || has_java,
            "a sync left the member at {:#x}, behind {zxid:#x}",
            session.last_zxid
        );
        has_caught_up
    });
}

/// Moves a session with an ephemeral znode through all members. Closing it on the last one must delete the znode
/// everywhere.
fn move_a_session(ensemble: &Ensemble) {
    let mut session = ensemble.session(0);
    session
        .create("/moving", b"", create_mode::EPHEMERAL)
        .expect("the znode does not exist yet");

    for index in (0..ensemble.size()).chain(0..ensemble.size()) {
        session = ensemble.moved(&session, index);
        let stat = session
            .exists("/moving", false)
            .expect("the ephemeral znode exists while its session is open");
        assert_eq!(stat.ephemeral_owner, session.id(), "at member {index}");
        session
            .set("/moving", index.to_string().as_bytes(), ANY_VERSION)
            .expect("the session can write through any member");
    }
    session.close();

    for index in 0..ensemble.size() {
        // The new session is ordered after the close, so it sees the deletion on any member.
        let mut session = ensemble.session(index);
        assert_eq!(
            session.exists("/moving", false),
            Err(code::NO_NODE),
            "at member {index}"
        );
        session.close();
    }
}

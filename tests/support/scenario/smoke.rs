//! Basic ensemble checks: every member serves, sessions can move between members, and the ensemble survives losing its
//! leader.

use super::{Run, StepTimer, conclude, load};
use crate::client::Session;
use crate::ensemble::{Ensemble, Settings};
use crate::history::check::Guarantees;
use crate::wire::code;

/// The number of writes between faults.
const WRITES: usize = 100;

/// Runs the scenario.
pub fn run(run: &Run) {
    let step = StepTimer::begin("start");
    let mut ensemble = run.start(Settings::new());
    drop(step);
    serve_through_all(&ensemble);
    move_a_session(&ensemble);
    let load = load(&ensemble, run);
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
    conclude(&mut ensemble, load, Guarantees { sync_is_strict: true });
}

/// Checks that a write through any member can be read through every member after a sync.
fn serve_through_all(ensemble: &Ensemble) {
    let mut sessions: Vec<_> = (0..ensemble.size()).map(|index| ensemble.session(index)).collect();
    for writer in 0..sessions.len() {
        let path = format!("/through-{writer}");
        let made = sessions[writer].create(&path, path.as_bytes(), 0);
        assert_eq!(made.as_deref(), Ok(path.as_str()), "through member {writer}");
        let zxid = sessions[writer].last_zxid;
        for (reader, session) in sessions.iter_mut().enumerate() {
            catch_up(ensemble, session, zxid);
            let (data, _) = session
                .get(&path, false)
                .unwrap_or_else(|code| panic!("{path} at {reader}: {code}"));
            assert_eq!(data.as_deref(), Some(path.as_bytes()), "{path} at member {reader}");
        }
        // A watch set on another member must fire.
        let watcher = (writer + 1) % sessions.len();
        sessions[watcher].exists(&path, true).expect("the znode exists");
        sessions[writer]
            .delete(&path, 0)
            .expect("no other client deletes this znode");
        let zxid = sessions[writer].last_zxid;
        let watching = &mut sessions[watcher];
        catch_up(ensemble, watching, zxid);
        assert_eq!(
            watching.events.pop_front().map(|event| (event.kind, event.path)),
            Some((2, path))
        );
    }
    sessions.into_iter().for_each(Session::close);
}

/// Syncs until the session's member has applied `zxid`. With Java members, one sync may not be enough: a Java leader
/// handles its own clients' sync as a read, and a follower may apply a commit before the leader does.
fn catch_up(ensemble: &Ensemble, session: &mut Session, zxid: i64) {
    let has_java = (0..ensemble.size()).any(|index| ensemble.member(index).kind().is_java());
    ensemble.wait_for("catch-up", |_| {
        session.sync();
        let is_there = session.last_zxid >= zxid;
        assert!(
            is_there || has_java,
            "a sync left the member at {:#x}, behind {zxid:#x}",
            session.last_zxid
        );
        is_there.then_some(())
    });
}

/// Moves a session with an ephemeral znode through all members. Closing it on the last one must delete the znode
/// everywhere.
fn move_a_session(ensemble: &Ensemble) {
    let mut session = ensemble.session(0);
    session.create("/moving", b"", 1).expect("the znode does not exist yet");
    for index in (0..ensemble.size()).chain(0..ensemble.size()) {
        session = ensemble.moved(&session, index);
        let stat = session
            .exists("/moving", false)
            .expect("the ephemeral znode exists while its session is open");
        assert_eq!(stat.ephemeral_owner, session.id(), "at member {index}");
        session
            .set("/moving", format!("{index}").as_bytes(), -1)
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

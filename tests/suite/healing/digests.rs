//! Members whose trees differ, although all their checksums are valid.

use std::fs;

use runtime::Executor;
use storage::{Log, LogOptions, LogPresence, OsDisk};
use support::ensemble::Ensemble;

use super::{HEALED, base, settings, three};

const RIGHT: &[u8] = b"right value";
const WRONG: &[u8] = b"wrong value";

/// Writes a stopped member's log again, with [`WRONG`] instead of [`RIGHT`].
fn falsify_log(ensemble: &Ensemble, index: usize) {
    let dir = base(ensemble, index).join("log");
    Executor::new(None).expect("a runtime is available").run(async {
        let disk = OsDisk::new();
        let Ok(LogPresence::Log(Some(log))) = storage::inspect::inspect(&disk, &dir).await else { panic!("no log") };
        let options = LogOptions { record_len_max: 16 << 10, ..LogOptions::new(&dir, log.salt) };
        let options = options.with_segment_len(1152 << 10);
        let mut records = Vec::new();
        let collect = |seq, payload: &[u8]| {
            records.push((seq, payload.to_vec()));
            Ok(())
        };
        drop(Log::open(disk.clone(), options.clone(), 0, collect, |_, _| ()).await.expect("the log is intact"));
        fs::remove_dir_all(&dir).expect("the directory is ours");
        let (log, _) = Log::open(disk, options, 0, |_, _| Ok(()), |_, _| ()).await.expect("the disk works");
        for (seq, mut payload) in records {
            if let Some(at) = payload.windows(RIGHT.len()).position(|window| window == RIGHT) {
                payload[at..][..WRONG.len()].copy_from_slice(WRONG);
            }
            log.append(seq, &payload).expect("the records fit into a segment");
        }
        log.sync().await.expect("the disk works");
    });
}

/// Returns three stopped members, of which the one with this index has the wrong value in `/node`.
fn stopped_with_wrong(index: usize) -> Ensemble {
    let mut ensemble = Ensemble::start(&three(), settings());
    let mut session = ensemble.session(0);
    session.create("/node", RIGHT, 0).expect("it serves");
    session.close();
    ensemble.check_equal();
    (0..3).for_each(|index| ensemble.terminate(index));
    falsify_log(&ensemble, index);
    ensemble
}

fn assert_only_one_has_healed(mut ensemble: Ensemble, healed: usize) {
    ensemble.member(healed).wait_for_log(HEALED);
    ensemble.wait_until_all_serve();
    assert_eq!(ensemble.check_equal().nodes["/node"].data.as_deref(), Some(RIGHT));
    for index in 0..3 {
        assert_eq!(base(&ensemble, index).join("damaged").exists(), index == healed, "{}", ensemble.logs());
    }
}

#[test]
fn a_follower_with_another_tree_fetches_the_leaders() {
    let mut ensemble = stopped_with_wrong(0);
    [1, 2].into_iter().for_each(|index| ensemble.spawn(index));
    ensemble.wait_for_leader();
    ensemble.spawn(0);
    assert_only_one_has_healed(ensemble, 0);
}

#[test]
fn a_leader_gives_up_its_tree_only_if_most_members_disagree_with_it() {
    let mut ensemble = stopped_with_wrong(2);
    // Of two members with the same history, the one with the higher id leads. Only the last to stop can have more.
    [0, 2].into_iter().for_each(|index| ensemble.spawn(index));
    [0, 2].into_iter().for_each(|index| ensemble.wait_until_serving(index));
    assert_eq!(ensemble.wait_for_leader(), 2);
    ensemble.session(2).close();
    ensemble.member(2).wait_for_log("no quorum agrees on one tree");
    assert_eq!(ensemble.session(0).get("/node", false).unwrap().0.as_deref(), Some(RIGHT), "both keep serving");
    ensemble.spawn(1);
    assert_only_one_has_healed(ensemble, 2);
}

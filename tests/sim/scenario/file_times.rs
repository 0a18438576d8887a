//! A server keeps the times of its needed files recent, so that a job that removes old files spares them.

use storage::MemDisk;

use super::ensemble::{Settings, SimEnsemble};
use super::for_seeds;
use sim::schedule::{Micros, SECOND};

/// The time between two updates of the files' times.
const TOUCH_INTERVAL: Micros = 600 * SECOND;

#[test]
fn an_idle_server_keeps_touching_its_files_and_their_directories() {
    for_seeds(1, |seed| {
        let server = SimEnsemble::start(seed, 1, Settings::with(&["snapCount=2"]));
        for path in ["/a", "/b", "/c"] {
            server.create(0, path, &[7; 3000]);
        }
        server.run_for(SECOND);
        server.disk(0, MemDisk::take_touched);

        server.run_for(TOUCH_INTERVAL);
        let touched = server.disk(0, MemDisk::take_touched);
        let snapshot = server.files(0, "snapshot.").pop().expect("it has written one");
        let (segment, _) = server.find_in_log(0, "/c").expect("the znode is in the log");
        for file in [snapshot, segment] {
            // The file, its directory, `ringkeeper` and `version-2`.
            for path in file.ancestors().take(4) {
                assert!(touched.contains(path), "{path:?} is not in {touched:?}");
            }
        }
    });
}

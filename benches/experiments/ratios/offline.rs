//! The CPU time of each command that reads or writes a server's files, or needs no server.
//!
//! The floor is the CPU time of `verify`, which reads the same tree once and checks it.

use std::path::Path;
use std::{fs, io};

use support::command;
use support::round_trips::Shape;
use support::sys::children_cpu_time;
use support::wire::{ANY_VERSION, opcode, record};

use super::commands::{check, ringkeeper};
use super::cost::{Costs, Reference};
use super::fixture::{Standalone, send_all};
use crate::server::LIMIT;

/// The line whose CPU time is the floor.
const FLOOR: &str = "verify backup";
/// A leaf of the tree.
const DELETED: &str = "/r/topic-00000/partitions/0/state";

/// The lines, in the order in which they run. `ADMIN` is the address of the server's admin port.
pub(super) const LINES: &[&str] = &[
    "backup --since 1h --server ADMIN backup",
    FLOOR,
    "cli --backup backup du /r",
    "cli --backup backup export /r",
    "cli --backup backup diff /r @newest @newest",
    "cli --backup backup deletions /r",
    "restore backup restored.cfg",
    "repair restored.cfg",
    "detach restored.cfg",
    "export restored.cfg exported",
    "import exported imported.cfg",
    "check-config zoo.cfg",
    "completions bash",
    "version",
];

/// Runs every line on a tree of about ten times `size` znodes. A smaller one would take less time than a start.
pub(super) fn measure(binary: &Path, server: &Standalone, size: usize, costs: &mut Costs) -> io::Result<()> {
    let mut session = server.session();
    Shape::Kafka { topics: size / 2 }.create(&mut session, "/r");
    // `deletions` fails if it finds none.
    send_all(&mut session, [(opcode::DELETE, record::delete(DELETED, ANY_VERSION))])?;
    for name in ["restored", "imported"] {
        let data_dir = server.directory().join(name);
        let config = format!(
            "dataDir={}\nclientPort={}\n",
            data_dir.display(),
            server.address().port()
        );
        fs::write(data_dir.with_extension("cfg"), config)?;
    }

    let mut times = Vec::new();
    for &line in LINES {
        let mut command = ringkeeper(binary, server);
        command.args(line.replace("ADMIN", &server.admin_address().to_string()).split(' '));
        let before = children_cpu_time();
        let finished = command::run(&mut command, LIMIT);
        times.push((line, children_cpu_time() - before));
        check(&command, &finished)?;
    }

    let &(_, floor) = times
        .iter()
        .find(|(line, _)| *line == FLOOR)
        .expect("the floor is one of the lines");
    for (line, cpu_time) in times {
        costs.add(&format!("`{line}`"), cpu_time, Reference::CpuTime(floor));
    }
    Ok(())
}

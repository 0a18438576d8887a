//! Layouts that are measured as programs of their own, so that an experiment alternates between them.
//!
//! They do not depend on what `auto` would choose on this host, and they run on any number of CPUs.

use std::{fs, io};

use rustix::process::Pid;
use rustix::thread::{sched_getaffinity, sched_setaffinity};
use tuning::Machine;
use tuning::placement::DEDICATED_CPUS_MIN;

/// A layout, with the driver of its polling executors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// One unpinned executor, which `auto` chooses on a shared host.
    Single,
    /// An unpinned, sleeping executor for each role.
    UnpinnedRoles,
    /// A pinned executor for each role. Those that poll use glommio.
    DedicatedGlommio,
    /// The same on the built-in event loop.
    DedicatedUring,
}

impl Layout {
    /// Returns the layout's name in result tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::Single => "single",
            Self::UnpinnedRoles => "unpinned-roles",
            Self::DedicatedGlommio => "dedicated-glommio",
            Self::DedicatedUring => "dedicated-uring",
        }
    }

    /// Returns the server's arguments that select the layout.
    pub fn arguments(self) -> Vec<String> {
        let machine = Machine::read();
        let first = machine.cpus()[0].id;
        let last = machine.cpus()[machine.cpus().len() - 1].id;
        // Executors that share a CPU sleep when idle, so only the replica can poll here.
        let with_replica_on = |cpu| format!("replica={cpu}/link={first}/log={first}/serve={first}");
        let dedicated = if machine.usable_cpus() >= DEDICATED_CPUS_MIN {
            "dedicated".to_owned()
        } else {
            with_replica_on(last)
        };

        let (layout, runtime) = match self {
            Self::Single => ("single".to_owned(), "auto"),
            Self::UnpinnedRoles => (with_replica_on(first), "auto"),
            Self::DedicatedGlommio if dedicated == "dedicated" => (dedicated, "glommio"),
            // The executors that sleep keep the built-in loop.
            Self::DedicatedGlommio => (dedicated, "auto"),
            Self::DedicatedUring => (dedicated, "uring"),
        };
        vec![
            format!("-Dringkeeper.layout={layout}"),
            format!("-Dringkeeper.runtime={runtime}"),
            "-Dringkeeper.servingCores=1".to_owned(),
        ]
    }

    /// Completes the layout of a server that has started to serve. No setting unpins an explicit layout, so this does.
    ///
    /// # Errors
    /// Fails if the server's threads cannot be listed or moved.
    pub fn on_started(self, process_id: u32) -> io::Result<()> {
        if self != Self::UnpinnedRoles {
            return Ok(());
        }
        let allowed = sched_getaffinity(None)?;
        for task in fs::read_dir(format!("/proc/{process_id}/task"))? {
            let name = task?.file_name();
            let id = name.to_str().and_then(|name| name.parse().ok()).and_then(Pid::from_raw);
            match sched_setaffinity(Some(id.expect("a task is named after its id")), &allowed) {
                // A thread of a pool may have exited meanwhile.
                Ok(()) | Err(rustix::io::Errno::SRCH) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

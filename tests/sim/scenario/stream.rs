//! A script's connection. A read runs the world until bytes arrive, so blocking test clients work unchanged.

use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::rc::Rc;
use std::thread;

use super::observer::Observer;
use sim::ensemble::Process;
use sim::ensemble::remote::{Endpoint, Remote};
use sim::network::NodeId;
use sim::schedule::{Micros, SECOND};
use sim::stream::StreamId;
use sim::world::{Context, World};

/// How long a script waits for anything. Only a hang reaches it.
pub(crate) const WAIT_MAX: Micros = 60 * SECOND;

/// The world of a scenario. Its last node carries the script's connections.
pub(crate) struct Run {
    pub world: World<Process>,
    pub observer: Observer,
}

impl Run {
    /// Runs the world until the condition `is_reached` holds, for at most `time`. Returns whether the condition holds.
    ///
    /// # Panics
    /// If a check fails.
    pub(crate) fn until(&mut self, time: Micros, is_reached: impl Fn(&Run) -> bool) -> bool {
        let end = self.world.now() + time;
        // The first step runs no event, and only collects the reports of what the script has just done.
        let mut step_until = 0;
        loop {
            let step = self.world.step(&mut self.observer, step_until);
            let has_stepped = step.unwrap_or_else(|problem| panic!("{problem}"));
            if is_reached(self) {
                return true;
            }
            if !has_stepped && step_until == end {
                return false;
            }
            step_until = end;
        }
    }

    fn script_node(&self) -> NodeId {
        self.observer.servers.len()
    }

    fn endpoint(&self, conn: StreamId) -> Option<&Endpoint> {
        let Some(Process::Remote(remote)) = self.world.node(self.script_node()) else {
            return None;
        };
        remote.endpoint(conn)
    }

    /// Calls `act` in a turn of the script's node.
    fn act<T>(&mut self, act: impl FnOnce(&mut Remote, &mut Context<'_, Process>) -> T) -> T {
        self.world.act(self.script_node(), |process, context| match process {
            Process::Remote(remote) => act(remote, context),
            _ => unreachable!("the last node is the script's"),
        })
    }
}

/// A connection to a server. Dropping it closes it.
pub(crate) struct SimStream {
    run: Rc<RefCell<Run>>,
    conn: StreamId,
}

impl SimStream {
    /// Connects to a port of a server. If that fails, the stream is at its end.
    pub(crate) fn connect(run: &Rc<RefCell<Run>>, node: NodeId, port: u16) -> SimStream {
        let mut borrowed = run.borrow_mut();
        let conn = borrowed.act(|_, context| context.dial(node, port, SECOND));
        let is_decided = |endpoint: &Endpoint| endpoint.has_opened || endpoint.has_ended;
        borrowed.until(WAIT_MAX, |run| run.endpoint(conn).is_some_and(is_decided));
        SimStream {
            run: Rc::clone(run),
            conn,
        }
    }
}

impl Read for SimStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let run = &mut *self.run.borrow_mut();
        let has_input = |endpoint: &Endpoint| endpoint.has_ended || !endpoint.received.is_empty();
        let is_readable = |run: &Run| run.endpoint(self.conn).is_some_and(has_input);
        if !is_readable(run) {
            run.until(WAIT_MAX, is_readable);
        }
        if !is_readable(run) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        run.act(|remote, _| remote.endpoint_or_insert(self.conn).received.read(buffer))
    }
}

impl Write for SimStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut run = self.run.borrow_mut();
        run.act(|_, context| context.send(self.conn, bytes.to_vec()));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        if !thread::panicking() {
            self.run.borrow_mut().act(|_, context| context.close(self.conn));
        }
    }
}

impl std::fmt::Debug for SimStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.conn.fmt(f)
    }
}

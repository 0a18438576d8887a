//! The requests that one event causes while many holders, waiters or watchers of a recipe exist.
//!
//! Through the library, one session uses the recipe at many paths, and a watch of another path fires. That should cost
//! nothing. The library is the one that this program was built with, also for a baseline.
//!
//! Through the commands, many processes use one path, and the event concerns one or all of them.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{io, thread};

use client::survey::ServerStats;
use client::{Client, ClientError, Config, CreateMode};
use futures_lite::future::{self, block_on};
use proto::record::SET_WATCH;
use recipe::barrier::{self, DoubleBarrier};
use recipe::queue::Queue;
use recipe::semaphore::Layout;
use recipe::topic::{Retention, Topic};
use recipe::view::Depth;
use recipe::{Cache, Election, Lock, Mode, Registration, Semaphore};
use rustix::process::{Pid, Signal, kill_process};
use support::wait::until;
use support::{command, four_letter};

use super::commands::{check, ringkeeper};
use super::cost::{Costs, Reference};
use super::fixture::Standalone;
use crate::server::LIMIT;

/// The size of an input, divided by these, is the size of a crowd.
const OBJECTS_DIVISOR: usize = 10;
const PROCESSES_DIVISOR: usize = 100;
/// The longest session timeout that the server grants, so that pings and renewals hardly count.
const SESSION_TIMEOUT_S: u64 = 600;
/// An event is over when the server has received no request for this long.
const QUIET_TIME: Duration = Duration::from_millis(50);
/// The requests of the library's event: one sets the watch, and one fires it.
const UNRELATED_FLOOR: usize = 2;
/// The requests of a command that causes an event, and those of each process that the event concerns.
const EVENT_FLOOR: usize = 20;
const REACTION_FLOOR: usize = 4;

/// What each object of the library's crowd is.
#[derive(Clone, Copy, Debug)]
enum Object {
    LockHolder,
    LockWaiter,
    SemaphoreHolder,
    Leader,
    Registration,
    Cache,
    BarrierWaiter,
    Participant,
    Consumer,
    Subscriber,
}

const OBJECTS: [Object; 10] = [
    Object::LockHolder,
    Object::LockWaiter,
    Object::SemaphoreHolder,
    Object::Leader,
    Object::Registration,
    Object::Cache,
    Object::BarrierWaiter,
    Object::Participant,
    Object::Consumer,
    Object::Subscriber,
];

/// What happens to a crowd of processes.
#[derive(Clone, Copy)]
enum Event {
    /// The first process ends, and one other takes over.
    FirstEnds,
    /// This command line concerns one process.
    ForOne(&'static str),
    /// This command line concerns all processes.
    ForAll(&'static str),
}

/// The command line of each crowd, and its event. `/r` has been created by `barrier close`.
const PROCESSES: [(&str, Event); 9] = [
    ("lock /r -- sleep 600", Event::FirstEnds),
    ("elect /r -- sleep 600", Event::FirstEnds),
    ("semaphore /r --leases 1 -- sleep 600", Event::FirstEnds),
    ("queue take /r --each -- true", Event::ForOne("queue push /r item")),
    ("barrier wait /r", Event::ForAll("barrier open /r")),
    ("topic subscribe /r", Event::ForAll("topic publish /r message")),
    ("config watch /r", Event::ForAll("config set /r key=value")),
    ("group watch /r", Event::ForAll("cli create /r/member")),
    ("discover watch /r", Event::ForAll("cli create /r/instance")),
];

/// A process that is terminated when this is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // It may have exited by itself.
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _ = self.0.wait();
    }
}

/// Measures every crowd at one size.
pub(super) fn measure(binary: &Path, server: &Standalone, size: usize, costs: &mut Costs) -> io::Result<()> {
    for object in OBJECTS {
        measure_objects(object, server, size.div_ceil(OBJECTS_DIVISOR), costs)?;
    }
    for (index, (line, event)) in PROCESSES.into_iter().enumerate() {
        let command = |line: &str| {
            let mut command = ringkeeper(binary, server);
            command.env("RINGKEEPER_CONNECT", server.address().to_string());
            let line = line.replace("/r", &format!("/crowd{index}"));
            let (group, rest) = line.split_once(' ').expect("each line has a path");
            command
                .arg(group)
                .arg(format!("--session-timeout={SESSION_TIMEOUT_S}s"));
            command.args(rest.split(' '));
            command
        };
        let count = size.div_ceil(PROCESSES_DIVISOR);
        measure_processes(line, event, &command, count, server, costs)?;
    }
    Ok(())
}

fn measure_objects(object: Object, server: &Standalone, count: usize, costs: &mut Costs) -> io::Result<()> {
    let config = Config::new(&server.address().to_string()).map_err(io::Error::other)?;
    let connect = Client::connect(config.session_timeout(Duration::from_secs(SESSION_TIMEOUT_S)));
    let client = block_on(connect).map_err(io::Error::other)?;
    let (failures, failed) = std::sync::mpsc::channel();
    for index in 0..count {
        let client_of_task = client.for_background();
        let failures = failures.clone();
        client.spawn(async move {
            let outcome = Box::pin(object.keep(&client_of_task, &format!("/{object:?}{index}"))).await;
            let _ = failures.send(outcome);
        });
    }

    let event = async {
        let path = format!("/unrelated-to-{object:?}");
        client.exists(&path, SET_WATCH).await?;
        client.create_znode(&path, b"", CreateMode::Ephemeral).await.map(drop)
    };
    let subject = format!("library, many of {object:?}: an unrelated event");
    let cause = || block_on(event).map_err(io::Error::other);
    count_requests(&subject, UNRELATED_FLOOR, cause, server, costs)?;

    if let Ok(outcome) = failed.try_recv() {
        return Err(io::Error::other(format!("{object:?} has ended with {outcome:?}")));
    }
    block_on(client.close());
    Ok(())
}

impl Object {
    /// Uses the recipe at `path`, and returns only if that fails.
    async fn keep(self, client: &Client, path: &str) -> Result<(), ClientError> {
        const OWNER: &str = "bench";
        let lock = Lock::new(client, path, Mode::Exclusive, OWNER);
        match self {
            Self::LockHolder => hold(lock.lock().await?).await,
            Self::LockWaiter => hold((lock.lock().await?, lock.lock().await?)).await,
            Self::SemaphoreHolder => hold(Semaphore::new(client, path, 1, Layout::Curator, OWNER).lock().await?).await,
            Self::Leader => hold(Election::join(client, path, OWNER)?).await,
            Self::Registration => hold(Registration::start(client, path, b"").await?).await,
            Self::Cache => hold(Cache::start(client, path, Depth::All).await?).await,
            Self::BarrierWaiter => {
                barrier::close(client, path).await?;
                barrier::wait(client, path, None).await.map(drop)
            }
            Self::Participant => DoubleBarrier::new(client, path, 2, OWNER).enter(None).await.map(drop),
            Self::Consumer => Queue::new(client, path, OWNER).take(None).await.map(drop),
            Self::Subscriber => Topic::new(client, path, Retention::default())
                .read(0, None)
                .await
                .map(drop),
        }
    }
}

async fn hold<T>(_object: T) -> Result<(), ClientError> {
    future::pending().await
}

fn measure_processes(
    line: &str,
    event: Event,
    command: &dyn Fn(&str) -> Command,
    count: usize,
    server: &Standalone,
    costs: &mut Costs,
) -> io::Result<()> {
    let run = |line| {
        let mut command = command(line);
        let finished = command::run(&mut command, LIMIT);
        check(&command, &finished)
    };
    run("barrier close /r")?;

    let mut crowd = Vec::new();
    wait_until_quiet(server)?;
    let connections_before = read_stats(server)?.connections;
    for started in 1..=count as u64 {
        let mut command = command(line);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        crowd.push(Process(command.spawn()?));
        until("the process has connected", || {
            read_stats(server).is_ok_and(|stats| stats.connections >= connections_before + started)
        });
        if started == 1 {
            wait_until_quiet(server)?;
        }
    }

    let concerned = if matches!(event, Event::ForAll(_)) { count } else { 1 };
    let cause = || match event {
        Event::FirstEnds => {
            drop(crowd.remove(0));
            Ok(())
        }
        Event::ForOne(line) | Event::ForAll(line) => run(line),
    };
    let floor = EVENT_FLOOR + concerned * REACTION_FLOOR;
    count_requests(&format!("many of `{line}`: one event"), floor, cause, server, costs)
}

/// Records the requests and the server's CPU time from the call of `cause` until the server is quiet again.
fn count_requests(
    subject: &str,
    floor: usize,
    cause: impl FnOnce() -> io::Result<()>,
    server: &Standalone,
    costs: &mut Costs,
) -> io::Result<()> {
    wait_until_quiet(server)?;
    let cpu_time_before = server.cpu_time()?;
    let before = read_stats(server)?.received;
    cause()?;
    let own_queries = wait_until_quiet(server)? + 1;
    let counted = (read_stats(server)?.received - before - own_queries) as usize;
    let reference = Reference::Requests { counted, floor };
    costs.add(subject, server.cpu_time()? - cpu_time_before, reference);
    Ok(())
}

/// Waits until the server receives only the queries of this function, and returns their number.
fn wait_until_quiet(server: &Standalone) -> io::Result<u64> {
    let mut received = read_stats(server)?.received;
    for queries in 2..LIMIT.div_duration_f64(QUIET_TIME) as u64 {
        thread::sleep(QUIET_TIME);
        let before = std::mem::replace(&mut received, read_stats(server)?.received);
        if received == before + 1 {
            return Ok(queries);
        }
    }
    Err(io::Error::other("the clients do not stop sending requests"))
}

fn read_stats(server: &Standalone) -> io::Result<ServerStats> {
    let summary = four_letter::ask(server.address(), "srvr")?;
    Ok(ServerStats::read(&summary, "", ""))
}

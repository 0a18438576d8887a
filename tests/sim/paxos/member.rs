//! A simulated Paxos process: the protocol, its record on disk, and its retry timer.
//!
//! At boot, the process loads its record. It proposes repeatedly while the faults last, and then until it has learned a
//! value.
//!
//! Invariant: one write is in flight at a time, and the next write uses the newest record. A failed write terminates
//! the process.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::rc::Rc;

use storage::disk::{BLOCK, Disk, DiskFile, OpenMode, Strategy, Wait};

use super::quorum::QuorumRule;
use super::{Action, Bug, Member, Message, Paxos, Record, Value, register};
use crate::disk::{SimDisk, SimFile};
use crate::schedule::{MILLI, Micros, SECOND};
use crate::tasks::Tasks;
use crate::world::{Context, Event, Node};

/// The least time between two proposals of a member.
const RETRY_DELAY_MIN: Micros = 2 * MILLI;
/// The range of the random delay that is added to [`RETRY_DELAY_MIN`]. It doubles with each attempt.
const BACKOFF_BASE: Micros = 20 * MILLI;
/// The largest range of that random delay.
const BACKOFF_MAX: Micros = 2 * SECOND;
/// The token of the only timer.
const PROPOSE_TIMER: u64 = 0;

/// The configuration shared by all members.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The number of members.
    pub members: usize,
    /// The quorum rule.
    pub rule: QuorumRule,
    /// The injected bug.
    pub bug: Bug,
    /// How long a member keeps proposing even after it has learned a value, to test that the decision never changes.
    pub contention_time: Micros,
    /// The number of members that propose during `contention_time`. They are the members with the highest ids, which
    /// have no vote if only three members vote. The other members start to propose afterwards.
    pub early_proposers: usize,
}

/// An event that a member reports to the checker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Report {
    /// The member proposed this value.
    Proposed(Value),
    /// The member learned this value.
    Decided(Value),
}

/// The result of a task.
enum TaskOutput {
    Opened(io::Result<SimFile>),
    /// The write of one version of the record.
    Wrote {
        version: u64,
        result: io::Result<()>,
    },
}

type IsQuorum = Box<dyn Fn(&BTreeSet<Member>) -> bool>;

/// A simulated Paxos member.
pub struct Process {
    core: Paxos<IsQuorum>,
    tasks: Tasks<TaskOutput>,
    file: Option<Rc<SimFile>>,
    is_writing: bool,
    /// The newest record with its version, if its write has not started yet.
    unwritten: Option<(u64, Record)>,
    /// The version that was on disk at boot, which is added to the protocol's versions. The protocol's versions restart
    /// at zero with each boot, but the versions on disk must keep increasing.
    version_base: u64,
    actions: Vec<Action>,
    /// The number of attempts since the last decision.
    attempts: u32,
    started: Micros,
    contention_time: Micros,
}

impl Process {
    fn open(&mut self, context: &Context<'_, Self>) {
        let disk = context.disk().clone();
        self.tasks
            .spawn(async move { TaskOutput::Opened(open_register(&disk).await) });
    }

    /// Starts to write the newest record, unless the file is not open yet or a write is in flight.
    fn write(&mut self) {
        let Some(file) = &self.file else { return };
        if self.is_writing {
            return;
        }
        let Some((version, record)) = self.unwritten.take() else {
            return;
        };

        self.is_writing = true;
        let file = Rc::clone(file);
        let disk_version = self.version_base + version;
        self.tasks.spawn(async move {
            let mut block = file.buffer(BLOCK);
            register::encode(disk_version, &record, &mut block);
            let offset = register::offset(disk_version);
            let result = file.write_durable(block, BLOCK, offset, Wait::Async).await;
            TaskOutput::Wrote { version, result }
        });
    }

    fn run_tasks(&mut self, context: &mut Context<'_, Self>) {
        loop {
            self.write();
            let finished = self.tasks.run();
            if finished.is_empty() {
                return;
            }
            for done in finished {
                match done {
                    TaskOutput::Opened(Ok(file)) => self.file = Some(Rc::new(file)),
                    TaskOutput::Wrote {
                        version,
                        result: Ok(()),
                    } => {
                        self.is_writing = false;
                        self.core.on_durable(version, &mut self.actions);
                        self.execute_actions(context);
                    }
                    TaskOutput::Opened(Err(error)) | TaskOutput::Wrote { result: Err(error), .. } => {
                        return context.exit(error.to_string());
                    }
                }
            }
        }
    }

    fn execute_actions(&mut self, context: &mut Context<'_, Self>) {
        for action in std::mem::take(&mut self.actions) {
            match action {
                Action::Send(to, message) => context.datagram(to as usize, message),
                Action::Persist { version, record } => self.unwritten = Some((version, record)),
                Action::Decide(value) => {
                    self.attempts = 0;
                    context.report(Report::Decided(value));
                }
            }
        }
    }

    fn propose(&mut self, context: &mut Context<'_, Self>) {
        let is_contending = context.steady() < self.started + self.contention_time;
        if self.core.decided().is_none() || is_contending {
            let value = context.random().bits();
            context.report(Report::Proposed(value));
            self.core.propose(value, &mut self.actions);
            self.execute_actions(context);
            self.attempts += 1;
        }

        // Back off, so that one of two competing proposers wins. In the initial phase, retry quickly to provoke
        // conflicts.
        let jitter_max = if is_contending {
            let doublings = context.random().below(5);
            (4 * MILLI) << doublings
        } else {
            let doublings = self.attempts.min(8);
            (BACKOFF_BASE << doublings).min(BACKOFF_MAX)
        };
        let jitter = context.random().bits() % jitter_max;
        context.timer(RETRY_DELAY_MIN + jitter, PROPOSE_TIMER);
    }
}

/// Opens the file of the register, and creates it if it is missing.
async fn open_register(disk: &SimDisk) -> io::Result<SimFile> {
    let dir = Path::new(register::DIR);
    disk.create_dir(dir).await?;

    let path = Path::new(register::FILE);
    match disk.open(path, OpenMode::Existing, Strategy::Buffered).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let file = disk.open(path, OpenMode::Fresh, Strategy::Buffered).await?;
            // The directory entry must be durable before anything depends on the file's contents.
            disk.sync_dir(dir).await?;
            Ok(file)
        }
        opened => opened,
    }
}

impl Node for Process {
    type Setup = Setup;
    type Datagram = Message;
    type Report = Report;

    fn boot(setup: &Setup, context: &mut Context<'_, Self>) -> Self {
        let (version_base, record) = register::load(context.disk());
        let rule = setup.rule.clone();
        let is_quorum: IsQuorum = Box::new(move |set| rule.is_quorum(set));
        let members = (0..setup.members as Member).collect();
        context.note(|| format!("recovered {record:?}"));

        let mut process = Self {
            core: Paxos::new(context.id() as Member, members, is_quorum, record, setup.bug),
            tasks: Tasks::default(),
            file: None,
            is_writing: false,
            unwritten: None,
            version_base,
            actions: Vec::new(),
            attempts: 0,
            started: context.steady(),
            contention_time: setup.contention_time,
        };
        process.open(context);
        process.run_tasks(context);

        // The early proposers start at once and compete. The other members wait until the contention time is over.
        let proposes_early = context.id() >= setup.members - setup.early_proposers;
        let delay = if proposes_early { 0 } else { setup.contention_time };
        let jitter_max = MILLI << context.random().below(8);
        let jitter = context.random().bits() % jitter_max;
        context.timer(delay + jitter, PROPOSE_TIMER);
        process
    }

    fn on_event(&mut self, event: Event<Message>, context: &mut Context<'_, Self>) {
        match event {
            Event::Timer { .. } => self.propose(context),
            Event::Datagram { from, message } => {
                self.core.on_message(from as Member, message, &mut self.actions);
                self.execute_actions(context);
            }
            Event::Disk => {}
            _ => unreachable!("connections are not used"),
        }
        self.run_tasks(context);
    }
}

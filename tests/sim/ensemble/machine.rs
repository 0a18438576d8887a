//! The machine on which a server or a proxy runs: the [`Environment`] and the [`Host`] that replace the operating
//! system.
//!
//! The server's code calls the machine while [`threads`] runs it. Its effects on the outside are queued as [`Output`]s,
//! which the [program](super::program) passes to the world at the end of the event.
//!
//! Invariant: time passes only between events, or through work. Each thread sees the time at which its step began, plus
//! the cost of the [work](runtime::work) that it has counted since.

pub mod sockets;
pub mod threads;
pub mod transfers;

use std::cell::{Cell, RefCell};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime};

use config::auto_limits::Resources;
use config::{ClientPorts, LocalSettings};
use data_dir::host::{FixedLimits, Host};
use runtime::environment::{self, Environment, MainFuture, SimulatedListener, SimulatedStream};
use runtime::resolver::LookupError;
use runtime::work::Slice;
use support::random::Random;
use zab::config::EnsembleConfig;

use super::operator::SharedOperator;
use super::{Report, Setup, address_of, node_of};
use crate::disk::SimDisk;
use crate::network::{NodeId, Subnet};
use crate::schedule::{MILLI, Micros, SECOND};
use crate::world::Update;
use sockets::{SocketOp, Sockets};
use threads::Submitted;

/// The value of every machine's monotonic clock at its boot. Only differences between instants matter.
static BOOT: LazyLock<Instant> = LazyLock::new(Instant::now);

thread_local! {
    /// The machine whose code is running.
    static CURRENT: RefCell<Option<Rc<Machine>>> = const { RefCell::new(None) };
}

/// Something that a server has done to the outside.
pub enum Output {
    /// An operation on a socket.
    Socket(SocketOp),
    /// A report to the checker.
    Report(Report),
    /// The start of a disk update that aimed crashes target.
    CriticalUpdate(Update),
}

/// A simulated machine with one server process.
pub struct Machine {
    /// The machine's node.
    pub node: NodeId,
    /// The node whose name this machine resolves to its own address.
    claimed_node: NodeId,
    disk: SimDisk,
    limits: FixedLimits,
    operator: Option<SharedOperator>,
    /// The time that one unit of work takes.
    unit_cost: Micros,
    /// The monotonic time at which the running step began.
    step_began: Cell<Micros>,
    /// The injected delay of the running step.
    step_delay: Cell<Micros>,
    /// Counts the work of the running step.
    step_work: Cell<Slice>,
    /// The wall clock minus the monotonic clock.
    wall_offset: Cell<i64>,
    random: RefCell<Random>,
    /// The number of faults that make name lookups fail.
    pub dns_faults: Cell<i32>,
    /// The subnet of each machine.
    subnets: RefCell<Vec<Subnet>>,
    /// The state of all sockets.
    pub sockets: RefCell<Sockets>,
    submitted: RefCell<Vec<Submitted>>,
    outputs: RefCell<Vec<Output>>,
}

impl Machine {
    /// Creates the machine of `node`.
    pub fn new(node: NodeId, setup: &Setup, disk: SimDisk, random: Random) -> Rc<Machine> {
        Rc::new(Machine {
            node,
            claimed_node: setup.deployment.claimed_node(node),
            disk,
            limits: setup.deployment.limits,
            operator: setup.operator.clone(),
            unit_cost: setup.unit_cost,
            step_began: Cell::new(0),
            step_delay: Cell::new(0),
            step_work: Cell::new(Slice::begin()),
            wall_offset: Cell::new(0),
            random: RefCell::new(random),
            dns_faults: Cell::new(0),
            subnets: RefCell::default(),
            sockets: RefCell::new(Sockets::new(setup.deployment.send_buffer_len)),
            submitted: RefCell::default(),
            outputs: RefCell::default(),
        })
    }

    /// Runs `act` on this machine instead of the real one.
    pub fn enter<T>(self: &Rc<Self>, act: impl FnOnce() -> T) -> T {
        CURRENT.set(Some(Rc::clone(self)));
        let _leave = LeaveOnDrop;
        environment::enter(Rc::clone(self) as Rc<dyn Environment>, act)
    }

    /// Drops the threads and calls that have not started.
    pub fn discard_submitted(&self) {
        drop(self.submitted.take());
    }

    /// Sets both clocks at the start of an event.
    pub fn set_clocks(&self, steady: Micros, wall_ms: i64) {
        self.wall_offset.set(wall_ms * MILLI as i64 - steady as i64);
        self.begin_step(steady);
    }

    /// Sets the subnet of each machine at the start of an event.
    pub fn set_subnets(&self, subnets: &[Subnet]) {
        subnets.clone_into(&mut self.subnets.borrow_mut());
    }

    /// Returns the current address of a machine.
    pub fn address_of(&self, node: NodeId) -> IpAddr {
        address_of(node, self.subnets.borrow()[node].actual)
    }

    /// Queues an output.
    pub fn output(&self, output: Output) {
        self.outputs.borrow_mut().push(output);
    }

    /// Takes the queued outputs, in order.
    pub fn take_outputs(&self) -> Vec<Output> {
        self.outputs.take()
    }

    /// Returns a number below `bound`, from the seed.
    pub fn random_below(&self, bound: usize) -> usize {
        self.random.borrow_mut().below(bound)
    }

    /// Makes the running step take at least `time` longer than its work. The delays of one step do not add up, because
    /// a step with a hundred turns would then be a stall that the checks do not know of.
    pub fn delay_step(&self, time: Micros) {
        self.step_delay.update(|delay| delay.max(time));
    }

    /// Starts a step of a thread at the monotonic time `at`, with no work counted yet.
    fn begin_step(&self, at: Micros) {
        self.step_began.set(at);
        self.step_delay.set(0);
        self.step_work.set(Slice::begin());
    }

    /// Returns the monotonic clock as the running thread sees it.
    pub fn steady(&self) -> Micros {
        self.step_began.get() + self.step_delay.get() + self.step_work.get().units() * self.unit_cost
    }
}

/// Clears the thread's machine and its monitors when the machine's code stops running, even after a panic.
struct LeaveOnDrop;

impl Drop for LeaveOnDrop {
    fn drop(&mut self) {
        CURRENT.set(None);
        server::monitor::set(None);
        server::executor::turn::inspector::set(None);
    }
}

/// Calls `act` with the machine whose code is running. Returns `None` if there is none, as after a crash.
fn with_current<T>(act: impl FnOnce(&Machine) -> T) -> Option<T> {
    CURRENT.with_borrow(|machine| machine.as_deref().map(act))
}

/// Calls `act` with the machine whose code is running, and panics if there is none.
fn current<T>(act: impl FnOnce(&Machine) -> T) -> T {
    with_current(act).expect("a server runs only on its machine")
}

/// Sends a report to the checker, from the machine whose code is running.
pub fn report(report: Report) {
    current(|machine| machine.output(Output::Report(report)));
}

/// Starts a thread on the machine whose code is running.
pub fn start_thread(name: &str, main: impl Future<Output = ()> + 'static) {
    current(|machine| machine.start_executor(name, Box::pin(main)));
}

/// Converts an instant to the monotonic clock of the world, rounding up.
fn micros_of(instant: Instant) -> Micros {
    let uptime = instant.saturating_duration_since(*BOOT);
    uptime.as_secs() * SECOND + Micros::from(uptime.subsec_nanos().div_ceil(1000))
}

impl Environment for Machine {
    fn now(&self) -> Instant {
        *BOOT + Duration::from_micros(self.steady())
    }

    fn booted(&self) -> Instant {
        *BOOT
    }

    fn wall(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_micros(self.steady().saturating_add_signed(self.wall_offset.get()))
    }

    fn random_bits(&self) -> u64 {
        self.random.borrow_mut().bits()
    }

    fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn SimulatedListener>> {
        sockets::listen(self, address)
    }

    fn connect(&self, address: SocketAddr, timeout: Duration) -> io::Result<Box<dyn SimulatedStream>> {
        sockets::connect(self, address, timeout)
    }

    fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, LookupError> {
        match node_of(host) {
            // As in a pod's /etc/hosts, a machine's own name is never cached.
            Some(node) if self.dns_faults.get() == 0 && node == self.claimed_node => {
                Ok(vec![self.address_of(self.node)])
            }
            Some(node) if self.dns_faults.get() == 0 => {
                let subnets = self.subnets.borrow();
                let node = subnets[node].taken_by.unwrap_or(node);
                Ok(vec![address_of(node, subnets[node].in_dns())])
            }
            _ => Err(LookupError::Unavailable("Temporary failure in name resolution".into())),
        }
    }

    fn start_executor(&self, name: &str, main: MainFuture) {
        self.submitted
            .borrow_mut()
            .push(Submitted::Executor(name.to_owned(), main));
    }

    fn run_blocking(&self, pool: &'static str, call: Box<dyn FnOnce()>) {
        self.submitted.borrow_mut().push(Submitted::Call(pool, call));
    }
}

/// The [`Host`] of the machine whose code is running.
pub enum SimHost {}

impl Host for SimHost {
    type Disk = SimDisk;

    const NEEDS_LOCKS: bool = false;

    fn disk() -> SimDisk {
        current(|machine| machine.disk.clone())
    }

    /// Passes the new list to the operator, which keeps the configuration files.
    fn rewrite_config(file: &Path, list: &str, _ports: ClientPorts) -> io::Result<PathBuf> {
        let list = EnsembleConfig::parse(list).expect("the server writes a valid list");
        current(|machine| {
            if let Some(operator) = &machine.operator {
                operator.borrow_mut().on_saved(machine.node, &list);
            }
        });
        Ok(file.to_owned())
    }

    fn resources(_local: &LocalSettings) -> Resources {
        Resources {
            memory_bytes: 1 << 30,
            volume_bytes: None,
        }
    }

    fn limits() -> FixedLimits {
        current(|machine| machine.limits)
    }
}

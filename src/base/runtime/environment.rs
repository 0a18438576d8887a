//! Lets a simulator replace the machine: its clocks, sockets, name resolution, threads and random numbers.
//!
//! While a thread has [entered](enter) an [`Environment`], this crate and `random` call that instead of the operating
//! system. The code above them does not change, and no Cargo feature is involved, so the simulator runs the same code
//! as a release. Tasks and timers are not replaced: a [`SimulatedExecutor`] is the built-in event loop without its
//! poll.
//!
//! Files are left out, because `storage` has its own interface for them.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant, SystemTime};

pub use crate::event_loop::simulated::{MainFuture, SimulatedExecutor};
use crate::lookup_error::LookupError;

/// A simulated machine.
pub trait Environment {
    /// Reads the monotonic clock.
    fn now(&self) -> Instant;
    /// Returns the value that the monotonic clock had when the machine booted.
    fn booted(&self) -> Instant;
    /// Reads the wall clock.
    fn wall(&self) -> SystemTime;
    /// Returns 64 random bits.
    fn random_bits(&self) -> u64;
    /// Starts listening.
    fn listen(&self, address: SocketAddr) -> io::Result<Box<dyn SimulatedListener>>;
    /// Starts to connect. The attempt ends after `timeout`.
    fn connect(&self, address: SocketAddr, timeout: Duration) -> io::Result<Box<dyn SimulatedStream>>;
    /// Returns the addresses of a host.
    fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, LookupError>;
    /// Starts a thread that runs `main` on a [`SimulatedExecutor`].
    fn start_executor(&self, name: &str, main: MainFuture);
    /// Runs `call` later, after the earlier calls of the thread pool named `pool`.
    fn run_blocking(&self, pool: &'static str, call: Box<dyn FnOnce()>);
}

/// A simulated listening socket. Dropping it stops listening.
pub trait SimulatedListener {
    /// Returns the next connection, or wakes the task when there is one.
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<Box<dyn SimulatedStream>>;
    /// Returns the address that it listens on.
    fn local_addr(&self) -> SocketAddr;
}

/// A simulated TCP connection. Dropping it closes it.
pub trait SimulatedStream: Send {
    /// Returns whether the connection could be established, or wakes the task when that is known.
    fn poll_connected(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;
    /// Reads into `buffer`, or wakes the task when that is possible. 0 means the end of the stream.
    fn poll_read(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>>;
    /// Writes a prefix of `slices`. If there is no room, wakes `waker` when there is.
    fn poll_write(&self, waker: Option<&Waker>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>>;
    /// Ends the outgoing stream after the bytes that were written. Unless `keeps_reading` is set, the incoming stream
    /// ends too.
    fn shutdown(&self, keeps_reading: bool);
    /// Makes the connection send a reset when it is dropped.
    fn reset_on_drop(&self);
    /// Returns whether the other side has closed or reset the connection.
    fn has_peer_closed(&self) -> bool;
    /// Returns this side's address.
    fn local_addr(&self) -> SocketAddr;
    /// Returns the other side's address.
    fn peer_addr(&self) -> SocketAddr;
}

thread_local! {
    static CURRENT: RefCell<Option<Rc<dyn Environment>>> = const { RefCell::new(None) };
}

/// Runs `call` with `environment` instead of the real machine.
///
/// # Panics
/// If this thread has already entered an environment.
pub fn enter<T>(environment: Rc<dyn Environment>, call: impl FnOnce() -> T) -> T {
    let previous = CURRENT.replace(Some(environment));
    assert!(previous.is_none(), "environments are not nested");
    random::set_source(Some(random_bits));
    let _leave = LeaveOnDrop;
    call()
}

fn random_bits() -> u64 {
    let environment = current().expect("the source is removed with the environment");
    environment.random_bits()
}

/// Returns the environment that this thread has entered.
#[inline]
pub(crate) fn current() -> Option<Rc<dyn Environment>> {
    CURRENT.try_with(|current| current.borrow().clone()).ok().flatten()
}

struct LeaveOnDrop;

impl Drop for LeaveOnDrop {
    fn drop(&mut self) {
        random::set_source(None);
        drop(CURRENT.take());
    }
}

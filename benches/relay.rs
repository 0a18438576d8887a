//! TCP relays on loopback that delay all bytes by the same time in each direction, like a link between two zones.
//!
//! They need neither root nor the kernel's netem. Each direction of a connection has its own thread. Waking that thread
//! adds to the delay, so [`Relays::round_trip`] measures what the servers really get.
//!
//! Invariant: bytes keep their order, and the delays of successive chunks overlap instead of adding up.
//!
//! Only the bytes are delayed: TCP's handshake and acknowledgements are not, and nothing is lost.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use rustix::thread::set_current_timer_slack;

/// The most bytes that one read takes.
const CHUNK_LEN_MAX: usize = 64 << 10;
/// A direction stops reading while it holds this many chunks.
const CHUNKS_MAX: usize = 1_024;
/// A relay has already accepted a connection when its target refuses it. It therefore retries instead of the sender,
/// which could not tell a target that is still starting from one that has failed.
const CONNECT_ATTEMPTS_MAX: u32 = 100;
const CONNECT_PAUSE: Duration = Duration::from_millis(20);
/// The number of samples of which [`Relays::round_trip`] returns the median.
const ROUND_TRIPS: usize = 9;

/// Relays with a common delay, which is zero at first. They stop accepting connections on drop.
#[derive(Debug, Default)]
pub struct Relays {
    shared: Arc<Shared>,
    addresses: Vec<SocketAddr>,
    /// Whether connections bypass them.
    are_bypassed: bool,
}

/// What the relays' threads read.
#[derive(Debug, Default)]
struct Shared {
    delay_ns: AtomicU64,
    is_closed: AtomicBool,
}

/// Bytes on their way.
struct Chunk {
    due: Instant,
    bytes: Vec<u8>,
}

impl Relays {
    /// Returns relays that start nothing, for members that reach each other directly.
    pub fn bypassed() -> Self {
        let mut relays = Self::default();
        relays.are_bypassed = true;
        relays
    }

    /// Starts a relay to `target`, and returns its address.
    ///
    /// # Errors
    /// Fails if no port is free.
    pub fn add(&mut self, target: SocketAddr) -> io::Result<SocketAddr> {
        if self.are_bypassed {
            return Ok(target);
        }
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        let shared = Arc::clone(&self.shared);
        thread::spawn(move || accept(&listener, target, &shared));
        self.addresses.push(address);
        Ok(address)
    }

    /// Sets the delay of each direction, for the bytes that arrive from now on.
    pub fn set_delay(&self, delay: Duration) {
        let delay_ns = u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX);
        self.shared.delay_ns.store(delay_ns, Relaxed);
    }

    /// Measures the median time in which a byte passes through a new relay with this `delay` and back.
    ///
    /// # Errors
    /// Returns I/O errors.
    pub fn round_trip(delay: Duration) -> io::Result<Duration> {
        let mut relays = Relays::default();
        relays.set_delay(delay);
        let mut stream = relays.connect_to_echo()?;
        let mut times = Vec::new();
        for _ in 0..ROUND_TRIPS {
            let begin = Instant::now();
            stream.write_all(&[0])?;
            stream.read_exact(&mut [0])?;
            times.push(begin.elapsed());
        }
        times.sort();
        Ok(times[ROUND_TRIPS / 2])
    }

    /// Returns a connection through a new relay to a thread that sends everything back.
    fn connect_to_echo(&mut self) -> io::Result<TcpStream> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let near = TcpStream::connect(self.add(listener.local_addr()?)?)?;
        let (far, _) = listener.accept()?;
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;
        thread::spawn(move || io::copy(&mut &far, &mut &far));
        Ok(near)
    }
}

impl Drop for Relays {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, Relaxed);
        for address in &self.addresses {
            // This wakes the thread that accepts connections. If it fails, that thread has ended already.
            let _ = TcpStream::connect(address);
        }
    }
}

fn accept(listener: &TcpListener, target: SocketAddr, shared: &Arc<Shared>) {
    while let Ok((near, _)) = listener.accept() {
        if shared.is_closed.load(Relaxed) {
            return;
        }
        let shared = Arc::clone(shared);
        // An error closes the connection, which is how the servers learn of it.
        thread::spawn(move || relay(&near, target, &shared));
    }
}

/// Forwards both directions of a connection, until one of them ends.
fn relay(near: &TcpStream, target: SocketAddr, shared: &Shared) -> io::Result<()> {
    let far = connect(target)?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    thread::scope(|scope| {
        for (from, to) in [(near, &far), (&far, near)] {
            scope.spawn(move || {
                // An error ends the connection just like the end of its bytes. The shutdown ends the other direction.
                let _ = forward(from, to, shared);
                let _ = to.shutdown(Shutdown::Both);
            });
        }
    });
    Ok(())
}

fn connect(target: SocketAddr) -> io::Result<TcpStream> {
    for _ in 1..CONNECT_ATTEMPTS_MAX {
        if let Ok(stream) = TcpStream::connect(target) {
            return Ok(stream);
        }
        thread::sleep(CONNECT_PAUSE);
    }
    TcpStream::connect(target)
}

/// Copies one direction, and holds each chunk back for the delay.
fn forward(mut from: &TcpStream, mut to: &TcpStream, shared: &Shared) -> io::Result<()> {
    // By default, the kernel may end every wait 50 µs late.
    set_current_timer_slack(Some(NonZeroU64::MIN))?;
    let mut buffer = vec![0; CHUNK_LEN_MAX];
    let mut chunks: VecDeque<Chunk> = VecDeque::new();
    let mut is_open = true;
    while is_open || !chunks.is_empty() {
        let now = Instant::now();
        let wait = chunks.front().map(|chunk| chunk.due.saturating_duration_since(now));
        if let Some(chunk) = chunks.pop_front_if(|chunk| chunk.due <= now) {
            to.write_all(&chunk.bytes)?;
        } else if !is_open || chunks.len() == CHUNKS_MAX {
            thread::sleep(wait.expect("a chunk is waiting"));
        } else if is_readable_within(from, wait)? {
            let due = Instant::now() + Duration::from_nanos(shared.delay_ns.load(Relaxed));
            let len = from.read(&mut buffer)?;
            let bytes = buffer[..len].to_vec();
            chunks.push_back(Chunk { due, bytes });
            is_open = len > 0;
        }
    }
    Ok(())
}

/// Waits until `stream` can be read, for at most `limit` if there is one.
fn is_readable_within(stream: &TcpStream, limit: Option<Duration>) -> io::Result<bool> {
    let limit = limit.map(Timespec::try_from).transpose().map_err(io::Error::other)?;
    let ready = retry_on_intr(|| poll(&mut [PollFd::new(stream, PollFlags::IN)], limit.as_ref()))?;
    Ok(ready > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_direction_is_delayed() {
        let delay = Duration::from_millis(5);
        assert!(Relays::round_trip(delay).unwrap() >= delay * 2);
    }

    #[test]
    fn more_chunks_than_the_limit_arrive_in_order() {
        let mut relays = Relays::default();
        relays.set_delay(Duration::from_millis(200));
        let stream = relays.connect_to_echo().unwrap();
        let sent: Vec<u8> = (0..=u8::MAX).cycle().take(CHUNKS_MAX * 2).collect();
        for &byte in &sent {
            (&stream).write_all(&[byte]).unwrap();
            // The pause lets the relay read each byte as a chunk of its own.
            thread::sleep(Duration::from_micros(20));
        }

        let mut received = vec![0; sent.len()];
        (&stream).read_exact(&mut received).unwrap();
        assert_eq!(received, sent);
    }
}

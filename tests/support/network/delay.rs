//! A delay line for the packets between hosts. It runs in user space, because many kernels are built without netem.
//!
//! The hosts send their packets for each other to the Ethernet address of the switch, whose kernel does not forward
//! them. One thread captures them there, and another sends each one to its destination when its delay has passed.
//!
//! Invariant: packets leave in the order in which they arrived. Packets from and to the switch are not delayed.

use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::io::{Errno, retry_on_intr};
use rustix::net::sockopt::{self, Timeout};
use rustix::net::{self, AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, eth, ipproto};

/// The length of the longest IPv4 packet. It must be the MTU of every interface: a virtual interface passes on TCP
/// segments up to this length whatever its MTU is, and the line does not divide them.
pub(super) const PACKET_LEN_MAX: usize = 65_535;
/// The size of the capturing socket's buffer, in bytes. The kernel drops packets beyond it, and TCP sends them again.
const CAPTURE_BUFFER_LEN: usize = 32 << 20;
/// How long an idle line takes to notice that it should stop.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The number of packets in the line at which capturing pauses.
const PACKETS_MAX: usize = 16_384;

/// A running delay line. Dropping it ends its threads.
#[derive(Debug)]
pub(super) struct DelayLine {
    is_stopping: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl DelayLine {
    /// Starts to delay packets. The calling thread must be in the namespace of the switch, whose address is `switch`.
    pub(super) fn start(switch: Ipv4Addr, delay: Duration) -> Self {
        // A new namespace inherits this setting from the machine. A forwarded copy would arrive without a delay.
        fs::write("/proc/sys/net/ipv4/ip_forward", "0").expect("root can configure its own network namespace");

        let input = open_socket(AddressFamily::PACKET, SocketType::DGRAM, eth::IP);
        sockopt::set_socket_recv_buffer_size_force(&input, CAPTURE_BUFFER_LEN).expect("root can exceed the limit");
        sockopt::set_socket_timeout(&input, Timeout::Recv, Some(STOP_CHECK_INTERVAL)).expect("it is not zero");
        let output = open_socket(AddressFamily::INET, SocketType::RAW, ipproto::RAW);

        let (entry, exit) = mpsc::sync_channel(PACKETS_MAX);
        let is_stopping = Arc::new(AtomicBool::new(false));
        let should_stop = Arc::clone(&is_stopping);
        let threads = vec![
            thread::spawn(move || capture(&input, switch, &entry, &should_stop)),
            thread::spawn(move || release(exit, delay, &output)),
        ];
        Self { is_stopping, threads }
    }
}

impl Drop for DelayLine {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        for handle in self.threads.drain(..) {
            let outcome = handle.join();
            assert!(outcome.is_ok() || thread::panicking(), "the delay line failed");
        }
    }
}

fn open_socket(family: AddressFamily, kind: SocketType, protocol: Protocol) -> OwnedFd {
    net::socket_with(family, kind, SocketFlags::CLOEXEC, Some(protocol)).expect("root can open raw sockets")
}

/// Puts the packets that reach the switch for another host into the line.
fn capture(input: &OwnedFd, switch: Ipv4Addr, entry: &SyncSender<Packet>, should_stop: &AtomicBool) {
    let mut buffer = vec![0; PACKET_LEN_MAX];
    while !should_stop.load(Ordering::Relaxed) {
        let len = match net::recv(input, &mut buffer[..], RecvFlags::empty()) {
            Ok((len, _)) => len,
            Err(Errno::AGAIN | Errno::INTR) => continue,
            Err(error) => panic!("cannot capture a packet: {error}"),
        };
        let packet = Packet {
            bytes: buffer[..len].to_vec(),
            captured: Instant::now(),
        };
        let destination = packet.destination();
        let is_for_a_host = destination != switch && destination.is_private();
        if is_for_a_host {
            entry.send(packet).expect("the releasing thread ends after this one");
        }
    }
}

/// Sends each packet to its destination, `delay` after it was captured.
fn release(exit: Receiver<Packet>, delay: Duration, output: &OwnedFd) {
    for mut packet in exit {
        packet.complete_checksum();
        thread::sleep(delay.saturating_sub(packet.captured.elapsed()));

        let destination = SocketAddrV4::new(packet.destination(), 0);
        retry_on_intr(|| net::sendto(output, &packet.bytes, SendFlags::empty(), &destination))
            .expect("the switch reaches every host");
    }
}

/// An IPv4 packet with its header.
struct Packet {
    bytes: Vec<u8>,
    captured: Instant,
}

impl Packet {
    /// The offsets of the fields of an IPv4 header (RFC 791).
    const PROTOCOL_AT: usize = 9;
    const SOURCE_AT: usize = 12;
    const DESTINATION_AT: usize = 16;
    const OPTIONS_AT: usize = 20;
    /// The protocol numbers, and the offset of the checksum in each protocol's header.
    const TCP: u8 = 6;
    const TCP_CHECKSUM_AT: usize = 16;
    const UDP: u8 = 17;
    const UDP_CHECKSUM_AT: usize = 6;

    fn destination(&self) -> Ipv4Addr {
        let field = &self.bytes[Self::DESTINATION_AT..Self::OPTIONS_AT];
        Ipv4Addr::from_octets(field.try_into().expect("an address has four bytes"))
    }

    /// Computes the checksum of TCP or UDP. The sender has left that to the interface, and a virtual one skips it.
    fn complete_checksum(&mut self) {
        let protocol = self.bytes[Self::PROTOCOL_AT];
        let checksum_at = match protocol {
            Self::TCP => Self::TCP_CHECKSUM_AT,
            Self::UDP => Self::UDP_CHECKSUM_AT,
            _ => return,
        };
        let header_words = usize::from(self.bytes[0] & 0x0f);
        let (header, segment) = self.bytes.split_at_mut(header_words * size_of::<u32>());
        let field = checksum_at..checksum_at + size_of::<u16>();
        segment[field.clone()].fill(0);

        let addresses = &header[Self::SOURCE_AT..Self::OPTIONS_AT];
        let pseudo_header_sum = sum_of_words(addresses) + usize::from(protocol) + segment.len();
        let checksum = !fold_carries(pseudo_header_sum + sum_of_words(segment));
        segment[field].copy_from_slice(&checksum.to_be_bytes());
    }
}

/// Adds up big-endian words of 16 bits. An odd last byte is padded with zero.
fn sum_of_words(bytes: &[u8]) -> usize {
    let (words, rest) = bytes.as_chunks();
    let mut sum = rest.first().map_or(0, |last| usize::from(*last) << 8);
    for word in words {
        sum += usize::from(u16::from_be_bytes(*word));
    }
    sum
}

/// Reduces a sum to 16 bits in ones' complement arithmetic (RFC 1071).
fn fold_carries(mut sum: usize) -> u16 {
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    sum as u16
}

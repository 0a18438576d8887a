//! The part of the FUSE protocol that a loop device needs from its backing file.
//!
//! The file system is a single file of a fixed length. Reads and writes are passed to the caller, which may answer them
//! later and in any order. All other requests are answered here.
//!
//! The numbers and layouts are those of `linux/fuse.h`, version 7.31.

use std::fs::File;
use std::io::IoSlice;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags};
use rustix::io::{Errno, read, writev};

use crate::namespace::Namespace;

/// The kernel divides longer writes. Cloud volumes also count them as several operations.
const WRITE_LEN_MAX: u32 = 256 << 10;
const PAGE_LEN: u32 = 4096;
/// The length of a buffer that can take any request.
pub(super) const REQUEST_LEN_MAX: usize = (WRITE_LEN_MAX + PAGE_LEN) as usize;
/// The kernel keeps further requests back while this many are unanswered.
const IN_FLIGHT_MAX: u16 = 256;

/// The lengths of `fuse_in_header`, `fuse_write_in` and `fuse_out_header`.
const REQUEST_HEADER_LEN: usize = 40;
const WRITE_HEADER_LEN: usize = 40;
const REPLY_HEADER_LEN: usize = 16;

const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const INIT: u32 = 26;
const INTERRUPT: u32 = 36;
const BATCH_FORGET: u32 = 42;

/// Identifies a request in its reply.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestId(u64);

/// A request that the caller must answer.
pub(super) enum Request<'b> {
    Read {
        id: RequestId,
        offset: u64,
        len: usize,
    },
    Write {
        id: RequestId,
        offset: u64,
        bytes: &'b [u8],
    },
}

/// The file is no longer mounted or open anywhere.
pub(super) struct Unmounted;

/// The connection to the kernel. When it closes, every access to the file fails.
#[derive(Debug)]
pub(super) struct Connection {
    kernel: File,
    file_len: u64,
}

impl Connection {
    /// Mounts a file of `file_len` bytes over the existing file `path`.
    pub(super) fn mount(namespace: &Namespace, path: &Path, file_len: u64) -> Self {
        let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let kernel = File::from(rustix::fs::open("/dev/fuse", flags, Mode::empty()).expect("FUSE is available"));

        let mut mount = Command::new("mount");
        mount.args(["--internal-only", "-t", "fuse"]);
        mount.args(["-o", "fd=0,rootmode=100600,user_id=0,group_id=0"]);
        mount.arg("volume").arg(path);
        let status = namespace
            .inside(&mount)
            .stdin(kernel.try_clone().expect("the descriptor can be duplicated"))
            .status()
            .expect("util-linux is installed");
        assert!(status.success(), "cannot mount {} with FUSE", path.display());
        Self { kernel, file_len }
    }

    /// Waits for a read or a write, for at most `limit` if there is one. It may return `None` earlier.
    pub(super) fn receive<'b>(
        &self,
        buffer: &'b mut [u8],
        limit: Option<Duration>,
    ) -> Result<Option<Request<'b>>, Unmounted> {
        let limit = limit.map(|limit| Timespec::try_from(limit).expect("a write takes seconds at most"));
        if poll(&mut [PollFd::new(&self.kernel, PollFlags::IN)], limit.as_ref()) == Ok(0) {
            return Ok(None);
        }
        match read(&self.kernel, &mut *buffer) {
            Ok(len) => Ok(self.decode(&buffer[..len])),
            Err(Errno::AGAIN | Errno::INTR | Errno::NOENT) => Ok(None),
            Err(Errno::NODEV | Errno::CONNABORTED) => Err(Unmounted),
            Err(error) => panic!("cannot read a FUSE request: {error}"),
        }
    }

    /// Answers a read.
    pub(super) fn complete_read(&self, id: RequestId, bytes: &[u8]) {
        self.reply(id, Ok(bytes));
    }

    /// Answers a write of `len` bytes.
    pub(super) fn complete_write(&self, id: RequestId, len: usize) {
        let reply: [u8; 8] = structure(&[(0, &(len as u32).to_ne_bytes())]);
        self.reply(id, Ok(&reply));
    }

    /// Answers a request with an I/O error.
    pub(super) fn fail(&self, id: RequestId) {
        self.reply(id, Err(Errno::IO));
    }

    fn decode<'b>(&self, request: &'b [u8]) -> Option<Request<'b>> {
        let (header, body) = request.split_at(REQUEST_HEADER_LEN);
        let id = RequestId(u64::from_ne_bytes(field(header, 8)));
        match u32::from_ne_bytes(field(header, 4)) {
            READ => {
                let offset = u64::from_ne_bytes(field(body, 8));
                let len = u32::from_ne_bytes(field(body, 16)) as usize;
                return Some(Request::Read { id, offset, len });
            }
            WRITE => {
                let offset = u64::from_ne_bytes(field(body, 8));
                let bytes = &body[WRITE_HEADER_LEN..];
                return Some(Request::Write { id, offset, bytes });
            }
            INIT => self.reply(id, Ok(&init_reply())),
            GETATTR => self.reply(id, Ok(&getattr_reply(self.file_len))),
            OPEN => self.reply(id, Ok(&open_reply())),
            // These have no reply.
            FORGET | BATCH_FORGET | INTERRUPT => {}
            _ => self.reply(id, Err(Errno::NOSYS)),
        }
        None
    }

    fn reply(&self, id: RequestId, result: Result<&[u8], Errno>) {
        let body = result.unwrap_or_default();
        let error = result.err().map_or(0, |error| -error.raw_os_error());
        let len = (REPLY_HEADER_LEN + body.len()) as u32;
        let header: [u8; REPLY_HEADER_LEN] = structure(&[
            (0, &len.to_ne_bytes()),
            (4, &error.to_ne_bytes()),
            (8, &id.0.to_ne_bytes()),
        ]);
        match writev(&self.kernel, &[IoSlice::new(&header), IoSlice::new(body)]) {
            // The kernel no longer waits for the reply if the file has been unmounted.
            Ok(_) | Err(Errno::NOENT | Errno::NODEV) => {}
            Err(error) => panic!("cannot answer a FUSE request: {error}"),
        }
    }
}

/// Returns a `fuse_init_out` that lets the kernel send long writes, and many at once.
fn init_reply() -> [u8; 64] {
    const MAJOR: u32 = 7;
    const MINOR: u32 = 31;
    const ASYNC_READ: u32 = 1;
    const BIG_WRITES: u32 = 1 << 5;
    const ASYNC_DIO: u32 = 1 << 15;
    const MAX_PAGES: u32 = 1 << 22;

    let flags = ASYNC_READ | BIG_WRITES | ASYNC_DIO | MAX_PAGES;
    let congestion_threshold = IN_FLIGHT_MAX;
    let pages_max = (WRITE_LEN_MAX / PAGE_LEN) as u16;
    structure(&[
        (0, &MAJOR.to_ne_bytes()),
        (4, &MINOR.to_ne_bytes()),
        (12, &flags.to_ne_bytes()),
        (16, &IN_FLIGHT_MAX.to_ne_bytes()),
        (18, &congestion_threshold.to_ne_bytes()),
        (20, &WRITE_LEN_MAX.to_ne_bytes()),
        (28, &pages_max.to_ne_bytes()),
    ])
}

/// Returns the `fuse_attr_out` of a regular file.
fn getattr_reply(file_len: u64) -> [u8; 104] {
    const VALID_SECONDS: u64 = 86_400;
    const INODE: u64 = 1;
    const MODE: u32 = 0o100_600;
    const LINKS: u32 = 1;

    structure(&[
        (0, &VALID_SECONDS.to_ne_bytes()),
        (16, &INODE.to_ne_bytes()),
        (24, &file_len.to_ne_bytes()),
        (76, &MODE.to_ne_bytes()),
        (80, &LINKS.to_ne_bytes()),
    ])
}

/// Returns a `fuse_open_out` that keeps the file out of the page cache.
fn open_reply() -> [u8; 16] {
    const DIRECT_IO: u32 = 1;
    const PARALLEL_DIRECT_WRITES: u32 = 1 << 6;

    structure(&[(8, &(DIRECT_IO | PARALLEL_DIRECT_WRITES).to_ne_bytes())])
}

/// Returns a structure that has each of the `fields` at its offset, and zeros elsewhere.
fn structure<const LEN: usize>(fields: &[(usize, &[u8])]) -> [u8; LEN] {
    let mut bytes = [0; LEN];
    for &(offset, field) in fields {
        bytes[offset..][..field.len()].copy_from_slice(field);
    }
    bytes
}

fn field<const LEN: usize>(structure: &[u8], offset: usize) -> [u8; LEN] {
    *structure[offset..]
        .first_chunk()
        .expect("the kernel sends whole requests")
}

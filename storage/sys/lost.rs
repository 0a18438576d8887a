//! Handles unreadable pages of mapped files, caused by a disk error or by another process truncating the file. An
//! access to such a page raises SIGBUS, which would otherwise kill the process.
//!
//! 1. Each map is registered in a table.
//! 2. On SIGBUS, the handler finds the map that contains the address, and records the lost page.
//! 3. It maps a page of zeros there, and the faulting instruction is repeated.
//! 4. The reader later asks the map whether it has lost a page.
//!
//! Invariant: a loss is recorded before its zeros can be seen. Any other SIGBUS goes to the previous handler.
//!
//! The handler takes no locks and does not allocate. No handler-chaining crate is used, because it would first call the
//! Rust runtime's handler, which restores the default action and so kills the process.
#![expect(unsafe_code, reason = "installs a signal handler that replaces mapped memory")]

use std::ffi::{c_int, c_void};
use std::io;
use std::ptr;
use std::sync::atomic::{AtomicUsize, Ordering, fence};
use std::sync::{Once, OnceLock};

/// The maximum number of registered maps, which is Linux's default limit of maps per process. Table entries that were
/// never used take no memory.
const MAPS_MAX: usize = 1 << 16;

/// No page is lost.
const NO_PAGE_LOST: usize = usize::MAX;

static TABLE: [MapEntry; MAPS_MAX] = [const { MapEntry::free() }; MAPS_MAX];

/// The table entry of one map.
#[derive(Debug)]
struct MapEntry {
    /// The start address of the map, or 0 if the entry is free.
    start: AtomicUsize,
    /// The address after its last byte, or 0 while the map is not registered.
    end: AtomicUsize,
    /// Offset of the first page that is lost, or `NO_PAGE_LOST`.
    lost: AtomicUsize,
}

impl MapEntry {
    const fn free() -> MapEntry {
        MapEntry {
            start: AtomicUsize::new(0),
            end: AtomicUsize::new(0),
            lost: AtomicUsize::new(0),
        }
    }

    /// Returns whether the address is in this map.
    ///
    /// Another thread may be reassigning the entry. Reading `end` twice detects that, because `end` is cleared before
    /// `start`, and set after it. If the entry has got the same `end` again in between, `start` may be that of a free
    /// entry.
    fn contains(&self, address: usize) -> bool {
        let end = self.end.load(Ordering::Acquire);
        let start = self.start.load(Ordering::Acquire);
        start != 0 && (start..end).contains(&address) && self.end.load(Ordering::Acquire) == end
    }

    /// Takes this entry for the map at the address `start`, if it is free. Returns whether it was.
    fn try_claim(&self, start: usize) -> bool {
        if self.start.load(Ordering::Relaxed) != 0 {
            return false;
        }
        self.start
            .compare_exchange(0, start, Ordering::AcqRel, Ordering::Relaxed)
            .is_ok()
    }

    /// Replaces the page at `address` with zeros. Returns false if the kernel has no memory for that.
    fn replace(&self, address: usize, page_len: usize) -> bool {
        let page = address - address % page_len;
        self.lost
            .fetch_min(page - self.start.load(Ordering::Relaxed), Ordering::SeqCst);
        // SAFETY:
        // - Ownership: the page belongs to a map in the table. The interrupted thread has borrowed that map to read or
        //   write it, so it cannot be unmapped in the meantime. Maps start and end at page boundaries.
        // - Signal safety: this is a single system call, which takes no lock in this process. It sets errno only on
        //   failure, and then the process ends.
        // - Aliasing: readers of these bytes must expect them to change, as with every mapped file (see `map.rs`).
        let zeros = unsafe {
            let access = libc::PROT_READ | libc::PROT_WRITE;
            let kind = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_FIXED;
            libc::mmap(ptr::with_exposed_provenance_mut(page), page_len, access, kind, -1, 0)
        };
        zeros != libc::MAP_FAILED
    }
}

/// The registration of a map with the SIGBUS handler. It must be dropped before the map is unmapped.
#[derive(Debug)]
pub(crate) struct MapRegistration {
    entry: &'static MapEntry,
}

impl MapRegistration {
    /// Registers the map that consists of these bytes.
    pub(crate) fn register(map: &[u8]) -> io::Result<MapRegistration> {
        install_handler();
        let range = map.as_ptr_range();
        let start = range.start.expose_provenance();
        let end = range.end.addr();

        for entry in &TABLE {
            if entry.try_claim(start) {
                entry.lost.store(NO_PAGE_LOST, Ordering::Relaxed);
                entry.end.store(end, Ordering::Release);
                return Ok(MapRegistration { entry });
            }
        }
        Err(io::Error::other("too many files are mapped"))
    }

    /// Returns the offset of the first page that was accessed and could not be read. It covers all reads before this
    /// call.
    pub(crate) fn lost(&self) -> Option<u64> {
        // Earlier reads must not be reordered after the load. This is free on x86.
        fence(Ordering::Acquire);
        let lost = self.entry.lost.load(Ordering::Relaxed);
        (lost != NO_PAGE_LOST).then_some(lost as u64)
    }
}

impl Drop for MapRegistration {
    fn drop(&mut self) {
        self.entry.end.store(0, Ordering::Release);
        self.entry.start.store(0, Ordering::Release);
    }
}

/// Returns the kernel's page size, in bytes.
pub(crate) fn page_len() -> usize {
    // SAFETY: the call only returns a number.
    let len = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    usize::try_from(len).expect("the page size is positive")
}

/// The data that the handler needs.
struct HandlerContext {
    /// The previous action for SIGBUS.
    action: libc::sigaction,
    page_len: usize,
}

static HANDLER_CONTEXT: OnceLock<HandlerContext> = OnceLock::new();

/// Installs the handler, once.
fn install_handler() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        // SAFETY:
        // - These are C structs, for which all zeros is a valid value. The calls only read and write them, and they
        //   outlive the calls.
        // - The handler has the signature that SA_SIGINFO requires, and is async-signal-safe.
        // - The previous action is stored before the handler can run.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            let query_status = libc::sigaction(libc::SIGBUS, ptr::null(), &raw mut action);
            HANDLER_CONTEXT.get_or_init(|| HandlerContext {
                action,
                page_len: page_len(),
            });
            let handler: extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void) = on_signal;
            let mut ours: libc::sigaction = std::mem::zeroed();
            ours.sa_sigaction = handler as usize;
            ours.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            let install_status = libc::sigaction(libc::SIGBUS, &raw const ours, ptr::null_mut());
            assert_eq!(
                (query_status, install_status),
                (0, 0),
                "every process may handle SIGBUS"
            );
        }
    });
}

extern "C" fn on_signal(_signal: c_int, info: *mut libc::siginfo_t, _context: *mut c_void) {
    // SAFETY: the kernel passes a valid `siginfo_t` to a handler with SA_SIGINFO, and for SIGBUS it has an address.
    let (code, address) = unsafe { ((*info).si_code, (*info).si_addr().addr()) };
    let Some(context) = HANDLER_CONTEXT.get() else { return };

    // Signals with other codes were sent by a process, and have no address.
    let is_fault = code > 0;
    if is_fault
        && let Some(entry) = TABLE.iter().find(|entry| entry.contains(address))
        && entry.replace(address, context.page_len)
    {
        return;
    }

    // SAFETY: both calls are async-signal-safe, and the action came from the kernel. A fault is raised again when its
    // instruction is repeated. A signal that was sent by a process is raised again here, and is delivered when this
    // handler returns.
    unsafe {
        libc::sigaction(libc::SIGBUS, &raw const context.action, ptr::null_mut());
        if !is_fault {
            libc::raise(libc::SIGBUS);
        }
    }
}

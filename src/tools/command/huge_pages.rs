//! Keeps transparent huge pages out of a process that serves requests.

/// Disables transparent huge pages for this process, and for any that it starts. The first access to such a page stalls
/// its thread while the kernel clears 2 MiB, or up to 512 MiB on arm64.
pub(crate) fn decline() {
    // A sandbox may forbid the call. `tune` reports the consequence.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

//! Random numbers from the kernel, for ids, salts, seeds and jitter.

use std::cell::Cell;
use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Once;
use std::time::SystemTime;

thread_local! {
    static SOURCE: Cell<Option<fn() -> u64>> = const { Cell::new(None) };
}

/// Makes this thread take its numbers from `source`, or again from the kernel. Only a simulation may set one.
pub fn set_source(source: Option<fn() -> u64>) {
    SOURCE.set(source);
}

/// Returns 64 unpredictable bits.
///
/// If `getrandom` fails, for example because of a seccomp filter, an error is logged and the bits are derived from the
/// clock and the process id. That is sufficient for jitter and for ids that need not be secret.
pub fn bits() -> u64 {
    if let Some(source) = SOURCE.get() {
        return source();
    }
    getrandom::u64().unwrap_or_else(|error| {
        static TOLD: Once = Once::new();
        TOLD.call_once(|| {
            tracing::error!(
                "cannot get random numbers from the kernel ({error}), so ids and seeds are derived from the clock. \
                 Allow the getrandom(2) system call"
            );
        });
        bits_from_clock()
    })
}

/// Returns a random string of 48 hex digits.
pub fn nonce() -> String {
    [(); 3].map(|()| format!("{:016x}", bits())).concat()
}

fn bits_from_clock() -> u64 {
    let mut hasher = DefaultHasher::new();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    hasher.write_u128(now.as_nanos());
    hasher.write_u32(std::process::id());
    hasher.finish()
}

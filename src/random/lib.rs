//! Random numbers of the kernel: for ids, salts and seeds, and to spread what servers would else do at once.

use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Once;
use std::time::SystemTime;

/// 64 bits that no client can foresee. Where the kernel gives none, which a filter of system calls can bring about, they are of the clock and the
/// process, and the log says so: good enough to spread things, and for ids that nobody tries to guess.
pub fn bits() -> u64 {
    getrandom::u64().unwrap_or_else(|error| {
        static TOLD: Once = Once::new();
        TOLD.call_once(|| {
            tracing::error!("the kernel gives no random numbers ({error}): ids and seeds come from the clock. Let getrandom(2) through");
        });
        of_clock()
    })
}

/// A text that nobody can foresee.
pub fn nonce() -> String {
    [(); 3].map(|()| format!("{:016x}", bits())).concat()
}

fn of_clock() -> u64 {
    let mut hasher = DefaultHasher::new();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    hasher.write_u128(now.as_nanos());
    hasher.write_u32(std::process::id());
    hasher.finish()
}

//! Random numbers from the kernel, for secrets, ids, salts, seeds and jitter.

use std::cell::Cell;
use std::hash::{DefaultHasher, Hasher as _};
use std::io;
use std::sync::Once;
use std::time::SystemTime;

/// The number of 64-bit values in a nonce.
const NONCE_DRAWS: usize = 3;

thread_local! {
    static SOURCE: Cell<Option<fn() -> u64>> = const { Cell::new(None) };
}

/// Makes this thread take its numbers from `source`, or again from the kernel. Only a simulation may set one.
pub fn set_source(source: Option<fn() -> u64>) {
    SOURCE.set(source);
}

/// Returns 64 random bits. For a secret, use [`nonce`].
///
/// If `getrandom` fails, for example because of a seccomp filter, an error is logged and the bits are derived from the
/// clock and the process id. That is sufficient for jitter and for ids that need not be secret.
pub fn bits() -> u64 {
    draw().unwrap_or_else(|error| {
        static LOGGED: Once = Once::new();
        LOGGED.call_once(|| {
            tracing::error!(
                "cannot get random numbers from the kernel ({error}), so ids and seeds are derived from the clock. \
                 Allow the getrandom(2) system call"
            );
        });
        bits_from_clock()
    })
}

/// Returns an unpredictable string of 48 hex digits, for a password or a challenge.
///
/// # Errors
/// The kernel provides no random numbers. There is no fallback, because anything else could be guessed.
pub fn nonce() -> io::Result<String> {
    nonce_from(draw)
}

fn nonce_from(draw: fn() -> Result<u64, getrandom::Error>) -> io::Result<String> {
    let mut digits = String::new();
    for _ in 0..NONCE_DRAWS {
        let bits = draw().map_err(|error| {
            let text =
                format!("cannot get random numbers from the kernel ({error}); allow the getrandom(2) system call");
            io::Error::other(text)
        })?;
        digits += &format!("{bits:016x}");
    }
    Ok(digits)
}

fn draw() -> Result<u64, getrandom::Error> {
    match SOURCE.get() {
        Some(source) => Ok(source()),
        None => getrandom::u64(),
    }
}

fn bits_from_clock() -> u64 {
    let mut hasher = DefaultHasher::new();
    let now = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    hasher.write_u128(now.as_nanos());
    hasher.write_u32(std::process::id());
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the nonce was derived from the clock and the process id.
    #[test]
    fn a_nonce_fails_if_the_kernel_refuses() {
        let error = nonce_from(|| Err(getrandom::Error::UNSUPPORTED)).unwrap_err();
        assert!(
            error.to_string().contains("allow the getrandom(2) system call"),
            "{error}"
        );
        assert_eq!(nonce().unwrap().len(), 48);
        assert_ne!(nonce().unwrap(), nonce().unwrap());
    }
}

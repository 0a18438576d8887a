//! Random numbers from the kernel, for secrets, ids, salts, seeds and jitter.
//!
//! There is no fallback, because any other source could be guessed.

use std::cell::Cell;
use std::io;

/// The number of 64-bit values in a nonce.
const NONCE_DRAWS: usize = 3;

thread_local! {
    static SOURCE: Cell<Option<fn() -> u64>> = const { Cell::new(None) };
}

/// Makes this thread take its numbers from `source`, or again from the kernel. Only a simulation may set one.
pub fn set_source(source: Option<fn() -> u64>) {
    SOURCE.set(source);
}

/// Checks that the kernel provides random numbers. A program calls this at its start, so that [`bits`] does not panic.
///
/// # Errors
/// The kernel refuses, for example because of a seccomp filter.
pub fn check() -> io::Result<()> {
    getrandom::u64().map_err(refused)?;
    Ok(())
}

/// Returns 64 random bits. For a secret, use [`nonce`].
///
/// # Panics
/// If [`check`] would fail.
pub fn bits() -> u64 {
    draw().unwrap_or_else(|error| panic!("{}", refused(error)))
}

/// Returns an unpredictable string of 48 hex digits, for a password or a challenge.
///
/// # Errors
/// The same as [`check`].
pub fn nonce() -> io::Result<String> {
    nonce_from(draw)
}

fn nonce_from(draw: fn() -> Result<u64, getrandom::Error>) -> io::Result<String> {
    let mut digits = String::new();
    for _ in 0..NONCE_DRAWS {
        let bits = draw().map_err(refused)?;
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

fn refused(error: getrandom::Error) -> io::Error {
    let text = format!("cannot get random numbers from the kernel ({error}); allow the getrandom(2) system call");
    io::Error::other(text)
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

//! Draws and hashes the secret passwords of sessions.
//!
//! A password is random, so its hash needs neither a salt nor several rounds.

use std::io;

use ids::SessionId;
use sha2::{Digest as _, Sha256};
use tree::password::{self, Password, PasswordHash, PresentedPassword, SECRET_PREFIX};

/// Returns a new secret password.
///
/// # Errors
/// The kernel provides no random numbers.
pub fn draw() -> io::Result<Password> {
    let mut password = short_sha256(random::nonce()?.as_bytes());
    password[..SECRET_PREFIX.len()].copy_from_slice(&SECRET_PREFIX);
    Ok(password)
}

/// Returns the hash of a password. It is stored in logs and snapshots, so its definition must not change.
pub fn hash(password: &[u8]) -> PasswordHash {
    PasswordHash::new(short_sha256(password))
}

/// Returns what must be kept of the password with which a client tries to resume `session`.
pub fn presented(session: SessionId, given: &[u8]) -> PresentedPassword {
    if given == password::computed(session) {
        PresentedPassword::Computed
    } else {
        PresentedPassword::Other(hash(given))
    }
}

fn short_sha256(bytes: &[u8]) -> [u8; 16] {
    *Sha256::digest(bytes).first_chunk().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_the_first_half_of_sha256() {
        let expected = 0xba78_16bf_8f01_cfea_4141_40de_5dae_2223_u128;
        assert_eq!(hash(b"abc").to_bytes(), expected.to_be_bytes());
    }

    #[test]
    fn passwords_have_the_prefix_and_differ() {
        let password = draw().unwrap();
        assert!(password.starts_with(b"RK"));
        assert_ne!(password, draw().unwrap());
    }
}

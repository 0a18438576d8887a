//! The proof that a caller of the admin port may read the server's files. Both sides use this module.
//!
//! ```text
//! server   writes a random key to the file `admin-key`, which only its user can read
//! caller   GET /owner-challenge
//! server   the file's path, a nonce, and HMAC(key, "server NONCE CALLER_ADDRESS SERVER_ADDRESS")
//! caller   reads the file, and checks the server's HMAC
//! caller   ringkeeper-owner: HMAC(key, "caller NONCE CALLER_ADDRESS SERVER_ADDRESS"), with each request
//! ```
//!
//! Invariant: a caller sends nothing that depends on a file, unless the other end has shown that it knows the whole
//! file. A proof is valid on one TCP connection only: the nonce prevents a replay, and the addresses prevent a relay.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};
use sha2::Sha256;

/// The route that returns a [`Challenge`].
pub const CHALLENGE_PATH: &str = "/owner-challenge";
/// The request header with the proof.
pub const PROOF_HEADER: &str = "ringkeeper-owner";
/// The name of the key's file. A caller opens no file with another name.
pub const KEY_FILE: &str = "admin-key";

/// The start of a key. A caller uses no file with other contents.
const KEY_PREFIX: &str = "ringkeeper admin key ";
/// The most bytes of a key's file that are read.
const KEY_LEN_MAX: u64 = 256;

/// The two addresses of a TCP connection.
#[derive(Clone, Copy, Debug)]
pub struct Endpoints {
    /// The address of the side that has opened the connection.
    pub caller: SocketAddr,
    /// The address of the admin port.
    pub server: SocketAddr,
}

/// The server's response at [`CHALLENGE_PATH`], which is sent as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Challenge {
    key_file: String,
    nonce: String,
    /// The server's proof that it knows the key.
    signature: String,
}

/// The contents of a key's file.
#[derive(Clone)]
pub struct Key(String);

/// The side that an HMAC comes from. The server's HMAC must not be usable as the caller's.
#[derive(Clone, Copy)]
enum Signer {
    Server,
    Caller,
}

impl Key {
    /// Writes a new key to `path`, and replaces the previous one.
    ///
    /// # Errors
    /// If the file cannot be written, or the kernel provides no random numbers.
    pub fn create(path: &Path) -> io::Result<Key> {
        let key = Key(format!("{KEY_PREFIX}{}\n", random::nonce()?));
        // An existing file may have another mode, or be open in another process. If it stays, the next step fails.
        let _ = fs::remove_file(path);
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(key.0.as_bytes())?;
        Ok(key)
    }

    /// Returns a new challenge for the connection between `endpoints`. `path` is the absolute path of the key's file.
    ///
    /// # Errors
    /// If the kernel provides no random numbers.
    pub fn challenge(&self, path: &Path, endpoints: Endpoints) -> io::Result<Challenge> {
        let nonce = random::nonce()?;
        Ok(Challenge {
            key_file: path.to_string_lossy().into_owned(),
            signature: self.sign(Signer::Server, &nonce, endpoints),
            nonce,
        })
    }

    /// Returns whether `proof` answers the `challenge` that was sent on the connection between `endpoints`.
    pub fn accepts(&self, proof: &[u8], challenge: &Challenge, endpoints: Endpoints) -> bool {
        self.verify(proof, Signer::Caller, &challenge.nonce, endpoints)
    }

    /// Reads the key at a path that an untrusted server has named.
    fn read(path: &Path) -> Option<Key> {
        if path.file_name()? != KEY_FILE {
            return None;
        }
        // A link could lead to any file or device, and a FIFO would block.
        let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
        let file = File::options().read(true).custom_flags(flags).open(path).ok()?;
        let mut text = String::new();
        file.take(KEY_LEN_MAX).read_to_string(&mut text).ok()?;
        text.starts_with(KEY_PREFIX).then_some(Key(text))
    }

    fn sign(&self, signer: Signer, nonce: &str, endpoints: Endpoints) -> String {
        STANDARD.encode(self.hmac(signer, nonce, endpoints).finalize().into_bytes())
    }

    /// Checks a signature in constant time.
    fn verify(&self, signature: &[u8], signer: Signer, nonce: &str, endpoints: Endpoints) -> bool {
        let hmac = self.hmac(signer, nonce, endpoints);
        STANDARD
            .decode(signature)
            .is_ok_and(|tag| hmac.verify_slice(&tag).is_ok())
    }

    fn hmac(&self, signer: Signer, nonce: &str, endpoints: Endpoints) -> Hmac<Sha256> {
        let signer = match signer {
            Signer::Server => "server",
            Signer::Caller => "caller",
        };
        // An IPv6 socket reports an IPv4 address in another form than the socket at the other end.
        let canonical = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
        let caller = canonical(endpoints.caller);
        let server = canonical(endpoints.server);

        let mut hmac = Hmac::<Sha256>::new_from_slice(self.0.as_bytes()).expect("HMAC accepts keys of any length");
        hmac.update(format!("{signer} {nonce} {caller} {server}").as_bytes());
        hmac
    }
}

impl Challenge {
    /// Returns the value of [`PROOF_HEADER`] for the connection between `endpoints`.
    ///
    /// Returns `None` if this process cannot read the key, if the file has the key of another server, as on another
    /// member's host, or if the connection does not lead directly to the server.
    pub fn answer(&self, endpoints: Endpoints) -> Option<String> {
        let key = Key::read(Path::new(&self.key_file))?;
        let is_from_server = key.verify(self.signature.as_bytes(), Signer::Server, &self.nonce, endpoints);
        is_from_server.then(|| key.sign(Signer::Caller, &self.nonce, endpoints))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};
    use std::path::PathBuf;

    use rustix::fs::{CWD, Mode, mkfifoat};
    use tempfile::TempDir;

    use super::*;

    fn endpoints(caller_port: u16) -> Endpoints {
        Endpoints {
            caller: ([127, 0, 0, 1], caller_port).into(),
            server: ([127, 0, 0, 1], 8080).into(),
        }
    }

    fn new_key() -> (TempDir, PathBuf, Key) {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join(KEY_FILE);
        let key = Key::create(&path).unwrap();
        (dir, path, key)
    }

    #[test]
    fn a_proof_is_valid_for_one_challenge_on_one_connection() {
        let (_dir, path, key) = new_key();
        let challenge = key.challenge(&path, endpoints(1)).unwrap();
        let proof = challenge.answer(endpoints(1)).unwrap();
        assert!(key.accepts(proof.as_bytes(), &challenge, endpoints(1)));

        let later = key.challenge(&path, endpoints(1)).unwrap();
        assert!(!key.accepts(proof.as_bytes(), &later, endpoints(1)));
        assert!(!key.accepts(proof.as_bytes(), &challenge, endpoints(2)));
        assert!(!key.accepts(challenge.signature.as_bytes(), &challenge, endpoints(1)));
    }

    #[test]
    fn a_challenge_of_another_connection_or_server_gets_no_answer() {
        let (_dir, path, key) = new_key();
        let challenge = key.challenge(&path, endpoints(1)).unwrap();
        assert_eq!(challenge.answer(endpoints(2)), None);

        Key::create(&path).unwrap();
        assert_eq!(challenge.answer(endpoints(1)), None);
    }

    #[test]
    fn a_correct_guess_of_another_file_gets_no_answer() {
        let (dir, path, key) = new_key();
        let answer = |key: &Key, path: &Path| key.challenge(path, endpoints(1)).unwrap().answer(endpoints(1));

        let other_name = dir.path().join("other");
        fs::rename(&path, &other_name).unwrap();
        assert_eq!(answer(&key, &other_name), None);

        symlink(&other_name, &path).unwrap();
        assert_eq!(answer(&key, &path), None);

        fs::remove_file(&path).unwrap();
        fs::write(&path, "1234").unwrap();
        assert_eq!(answer(&Key("1234".to_owned()), &path), None);

        fs::remove_file(&path).unwrap();
        mkfifoat(CWD, &path, Mode::RWXU).unwrap();
        assert_eq!(answer(&key, &path), None);
    }

    #[test]
    fn a_new_key_is_private_whatever_the_mode_of_the_previous_file() {
        let (_dir, path, _) = new_key();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        Key::create(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}

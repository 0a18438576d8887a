//! The identity of a server's data, which detects a directory that belongs to another server or is in the wrong place.
//!
//! ```text
//! 0 format u8 = 1    1 has a log u8    2 member u64, or all ones    10 generation u64    18 salt u64
//! 26 reached u64, or all ones after a repair    34 skip to u64    42 the other directory, as text
//! ```
//!
//! It is stored little-endian in a register. The `identity` file next to the data is authoritative. If the log has a
//! separate directory, an `owner` file there records which data directory uses that log.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use ids::{Sid, Zxid};
use process::error::RunError;
use storage::register::VALUE_LEN_MAX;
use storage::{Disk, Register, RegisterError};

const FORMAT: u8 = 1;
const PATH_OFFSET: usize = 42;
const NO_MEMBER: u64 = u64::MAX;
/// The value of `reached` for a repaired member. No log reaches it, so versions up to 0.5.0 heal such a member too.
const REPAIRED: u64 = u64::MAX;

/// Identifies the log that belongs to the data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LogId {
    /// The generation that the log belongs to.
    pub generation: u64,
    /// The log's random salt.
    pub salt: u64,
}

/// The identity record.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Identity {
    /// The member that owns the data, or `None` for a standalone server.
    pub member: Option<Sid>,
    /// The log that belongs to the data. `None` while it may be absent: at the first start, and after an operator has
    /// accepted its loss.
    pub log: Option<LogId>,
    /// A zxid that was durable in `log`, or zero if none is recorded. A log that ends before this zxid has lost
    /// transactions. A server records the zxid when it starts, while it runs and when it stops, and a member lowers it
    /// before a truncation. While there is no log, this is the zxid of the snapshot that holds the state.
    pub reached: Zxid,
    /// Whether `log` is a member's, and has been repaired. It may then lack transactions that the member has
    /// acknowledged, and `reached` is zero.
    pub is_repaired: bool,
    /// The lowest zxid that the server may assign, or zero if there is no such limit. Lower zxids may belong to lost
    /// transactions, and must not be reused. On a member the field is set only by a restore, and takes effect if that
    /// member becomes the first leader.
    pub skip_to: Zxid,
    /// The location of the other directory (log or data) at the last start. Empty if unknown or too long to store.
    pub other_dir: PathBuf,
}

impl Identity {
    /// Reads the identity of another server, which may be running. Returns `None` if there is none that can be read.
    pub(crate) fn peek<D: Disk>(disk: &D, path: &Path) -> Option<Identity> {
        let Ok(Some(bytes)) = storage::register::peek(disk, path) else {
            return None;
        };
        Identity::decode(&bytes)
    }

    /// Returns the zxid that the log of `generation` must reach, or zero if none is recorded for that log.
    pub(crate) fn reached_in(&self, generation: u64) -> Zxid {
        let applies = self.log.is_some_and(|log| log.generation == generation);
        if applies { self.reached } else { Zxid::ZERO }
    }

    /// Returns whether the last server to use `generation` was standalone. After a member has adopted a leader's state,
    /// the identity names the previous generation until it is next saved.
    pub(crate) fn is_of_standalone(&self, generation: u64) -> bool {
        self.member.is_none() && self.log.is_none_or(|log| log.generation == generation)
    }

    /// Returns whether the member must not vote with the log of `generation`, because it has been repaired.
    pub(crate) fn awaits_healing(&self, generation: u64) -> bool {
        self.is_repaired && self.log.is_some_and(|log| log.generation == generation)
    }

    /// Returns the zxid that the log must reach, if a standalone server recorded it. Returns zero if a member recorded
    /// it.
    pub(crate) fn reached_as_standalone(&self) -> Zxid {
        if self.member.is_none() {
            self.reached
        } else {
            Zxid::ZERO
        }
    }

    fn encode(&self) -> Vec<u8> {
        let log = self.log.unwrap_or(LogId { generation: 0, salt: 0 });
        let mut bytes = vec![FORMAT, u8::from(self.log.is_some())];
        let member = self.member.map_or(NO_MEMBER, Sid::to_u64);
        let reached = if self.is_repaired {
            REPAIRED
        } else {
            self.reached.to_u64()
        };
        for number in [member, log.generation, log.salt, reached, self.skip_to.to_u64()] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }

        assert_eq!(bytes.len(), PATH_OFFSET, "the layout in the module documentation");
        let path = self
            .other_dir
            .to_str()
            .filter(|path| PATH_OFFSET + path.len() <= VALUE_LEN_MAX);
        bytes.extend_from_slice(path.unwrap_or_default().as_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Identity> {
        let (head, path) = bytes.split_at_checked(PATH_OFFSET)?;
        let [FORMAT, has_log, numbers @ ..] = head else {
            return None;
        };

        let (numbers, _) = numbers.as_chunks::<8>();
        let numbers: &[[u8; 8]; 5] = numbers.try_into().ok()?;
        let [member, generation, salt, reached, skip_to] = numbers.map(u64::from_le_bytes);

        let is_repaired = reached == REPAIRED;

        Some(Identity {
            member: (member != NO_MEMBER).then(|| Sid::new(member)),
            log: (*has_log != 0).then_some(LogId { generation, salt }),
            reached: if is_repaired {
                Zxid::ZERO
            } else {
                Zxid::from_u64(reached)
            },
            is_repaired,
            skip_to: Zxid::from_u64(skip_to),
            other_dir: PathBuf::from(str::from_utf8(path).ok()?),
        })
    }
}

/// An identity and the file that stores it.
pub(crate) struct IdentityFile<D: Disk> {
    path: PathBuf,
    register: Option<Register<D>>,
    /// `None` if no identity has been saved yet.
    pub identity: Option<Identity>,
}

impl<D: Disk> IdentityFile<D> {
    /// Reads the identity at `path`. Does not create the file.
    ///
    /// # Errors
    /// If the file exists but cannot be read.
    pub(crate) async fn open(disk: &D, path: PathBuf) -> Result<IdentityFile<D>, RunError> {
        let is_missing = disk.map(&path).is_err_and(|error| error.kind() == ErrorKind::NotFound);
        if is_missing {
            return Ok(IdentityFile {
                path,
                register: None,
                identity: None,
            });
        }

        let (register, value) = Register::open(disk, &path)
            .await
            .map_err(|error| to_run_error(error, &path))?;
        let identity = match value {
            Some(value) => Some(Identity::decode(&value).ok_or_else(|| unknown_format(&path))?),
            None => None,
        };

        Ok(IdentityFile {
            path,
            register: Some(register),
            identity,
        })
    }

    /// Saves the identity durably. If it is unchanged, only repairs a damaged slot.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) async fn save(&mut self, disk: &D, identity: Identity) -> Result<(), RunError> {
        let encoded = identity.encode();
        let is_unchanged = self.identity.as_ref().is_some_and(|known| known.encode() == encoded);
        if is_unchanged {
            return self.restore_redundancy().await;
        }

        let failed = |error| to_run_error(error, &self.path);
        // Take the register out, so that it is dropped and later reopened if the write fails.
        let register = match self.register.take() {
            Some(register) => register,
            None => {
                let (register, _) = Register::open(disk, &self.path).await.map_err(failed)?;
                register
            }
        };
        register.save(&encoded).await.map_err(failed)?;
        self.register = Some(register);
        self.identity = Some(identity);
        Ok(())
    }

    /// Continues with the copy that has replaced the file. See [`Register::reopened`].
    pub(crate) async fn reopen(&mut self, disk: &D) -> io::Result<()> {
        if let Some(register) = &self.register {
            self.register = Some(register.reopened(disk).await?);
        }
        Ok(())
    }

    /// Rewrites a damaged slot. A full disk is not an error, because a server must also start on one.
    async fn restore_redundancy(&mut self) -> Result<(), RunError> {
        let Some(register) = &self.register else { return Ok(()) };
        let Err(error) = register.restore_redundancy().await else {
            return Ok(());
        };

        // A register rejects all writes after a failed one. Drop it, so that the next `save` opens the file again.
        self.register = None;
        let error = to_run_error(error, &self.path);
        if error.is_out_of_space() { Ok(()) } else { Err(error) }
    }
}

fn unknown_format(path: &Path) -> RunError {
    let text = format!(
        "{} was written by a newer version of Ringkeeper: use that version",
        path.display()
    );
    RunError::DataDirectory(text.into())
}

fn to_run_error(error: RegisterError, path: &Path) -> RunError {
    let RegisterError::Damaged { .. } = error else {
        return RunError::DataDirectory(error.into());
    };
    let text = format!(
        "{} is damaged. It records which log belongs to the data. If dataDir and dataLogDir are both correct, remove \
         it, and the next start recreates it: rm {}",
        path.display(),
        tuning::shell::quoted(path)
    );
    RunError::DataDirectory(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(path: &str) -> Identity {
        Identity {
            member: Some(Sid::new(3)),
            log: Some(LogId {
                generation: 2,
                salt: 0x0807_0605_0403_0201,
            }),
            reached: Zxid::from_u64(4),
            is_repaired: false,
            skip_to: Zxid::from_u64(5),
            other_dir: path.into(),
        }
    }

    #[test]
    fn an_identity_has_a_stable_encoding() {
        let bytes = identity("/b").encode();

        assert_eq!(bytes[0], 1, "format");
        assert_eq!(bytes[1], 1, "has a log");
        assert_eq!(bytes[2..10], [3, 0, 0, 0, 0, 0, 0, 0], "member");
        assert_eq!(bytes[10..18], [2, 0, 0, 0, 0, 0, 0, 0], "generation");
        assert_eq!(bytes[18..26], [1, 2, 3, 4, 5, 6, 7, 8], "salt");
        assert_eq!(bytes[26], 4, "reached");
        assert_eq!(bytes[34], 5, "skip to");
        assert_eq!(&bytes[42..], b"/b");
        assert_eq!(Identity::decode(&bytes), Some(identity("/b")));
        assert_eq!(
            Identity::decode(&Identity::default().encode()),
            Some(Identity::default())
        );
    }

    #[test]
    fn a_repair_is_stored_as_a_zxid_that_no_log_reaches() {
        let repaired = Identity {
            reached: Zxid::ZERO,
            is_repaired: true,
            ..identity("")
        };
        let bytes = repaired.encode();
        assert_eq!(bytes[26..34], [0xff; 8]);
        assert_eq!(Identity::decode(&bytes), Some(repaired));
    }

    #[test]
    fn a_path_that_is_too_long_is_not_kept_and_a_later_format_is_refused() {
        let mut bytes = identity(&"/long".repeat(50)).encode();
        assert_eq!(Identity::decode(&bytes), Some(identity("")));

        bytes[0] = FORMAT + 1;
        assert_eq!(Identity::decode(&bytes), None);
        assert_eq!(Identity::decode(&bytes[..20]), None);
        assert_eq!(Identity::decode(&[]), None);
    }
}

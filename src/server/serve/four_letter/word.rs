//! The four-letter commands that operators send to the client port.
//!
//! The first four bytes of a connection are parsed as a `FourLetterCommand` and checked against the whitelist. The
//! server then sends the output, in ZooKeeper's format, and closes the connection. The status is passed in by the
//! caller (`RoleStatus`, `ConnStatus`), so that the formats can be tested without a server.
//!
//! Invariant: a known command that is not allowed gets an error message. Four bytes that are not a command are a frame
//! length.

use config::Whitelist;

/// A four-letter command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Word {
    /// Prints the configuration.
    Conf,
    /// Lists connections in full.
    Cons,
    /// Resets the connections' statistics.
    Crst,
    /// Sizes of the data directories.
    Dirs,
    /// Sessions, their ephemerals and expiry.
    Dump,
    /// The environment.
    Envi,
    /// The trace mask.
    Gtmk,
    /// Tree digests by zxid.
    Hash,
    /// Whether the server is read-only.
    Isro,
    /// Metrics.
    Mntr,
    /// Checks that the server is running.
    Ruok,
    /// Resets the server's statistics.
    Srst,
    /// The summary.
    Srvr,
    /// The summary with connections.
    Stat,
    /// Sets the trace mask.
    Stmk,
    /// Telnet's interrupt sequence, which ZooKeeper treats as a command.
    TelnetClose,
    /// Watches by session.
    Wchc,
    /// Watches by path.
    Wchp,
    /// Watch totals.
    Wchs,
    /// The web page's status query. Clients cannot send it.
    Page,
}

impl Word {
    const ALL: [(&'static [u8; 4], Word, &'static str); 19] = [
        (b"conf", Word::Conf, "conf"),
        (b"cons", Word::Cons, "cons"),
        (b"crst", Word::Crst, "crst"),
        (b"dirs", Word::Dirs, "dirs"),
        (b"dump", Word::Dump, "dump"),
        (b"envi", Word::Envi, "envi"),
        (b"gtmk", Word::Gtmk, "gtmk"),
        (b"hash", Word::Hash, "hash"),
        (b"isro", Word::Isro, "isro"),
        (b"mntr", Word::Mntr, "mntr"),
        (b"ruok", Word::Ruok, "ruok"),
        (b"srst", Word::Srst, "srst"),
        (b"srvr", Word::Srvr, "srvr"),
        (b"stat", Word::Stat, "stat"),
        (b"stmk", Word::Stmk, "stmk"),
        (b"\xff\xf4\xff\xfd", Word::TelnetClose, "telnet close"),
        (b"wchc", Word::Wchc, "wchc"),
        (b"wchp", Word::Wchp, "wchp"),
        (b"wchs", Word::Wchs, "wchs"),
    ];

    /// Returns the command that these bytes spell, if any.
    pub fn from_bytes(bytes: [u8; 4]) -> Option<Word> {
        Word::ALL.iter().find(|(letters, ..)| **letters == bytes).map(|(_, word, _)| *word)
    }

    /// Returns the name used in the whitelist and in the rejection message.
    pub fn name(self) -> &'static str {
        Word::ALL.iter().find(|(_, word, _)| *word == self).map_or("", |(.., name)| name)
    }

    /// Returns whether the output needs the metrics of all roles.
    pub const fn needs_metrics(self) -> bool {
        matches!(self, Word::Mntr | Word::Srvr | Word::Stat | Word::Page)
    }

    /// Returns whether a member without a leader refuses the command.
    pub const fn needs_a_leader(self) -> bool {
        use Word::{Conf, Cons, Crst, Dirs, Dump, Hash, Mntr, Srst, Srvr, Stat, Wchc, Wchp, Wchs};
        matches!(self, Conf | Cons | Crst | Dirs | Dump | Hash | Mntr | Srst | Srvr | Stat | Wchc | Wchp | Wchs)
    }

    /// Returns the rejection message, or `None` if the whitelist allows the command.
    pub fn refusal(self, whitelist: &Whitelist) -> Option<String> {
        let name = self.name();
        (!whitelist.allows(name)).then(|| format!("{name} is not executed because it is not in the whitelist.\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_word_is_found_by_its_letters_and_keeps_its_name() {
        for (letters, word, name) in Word::ALL {
            assert_eq!(Word::from_bytes(*letters), Some(word));
            assert_eq!(word.name(), name);
        }
        assert_eq!(Word::from_bytes([0, 0, 0, 45]), None);
    }

    #[test]
    fn srvr_is_always_allowed_and_others_say_why_not() {
        let whitelist = Whitelist::Only(Vec::new());
        assert_eq!(Word::Srvr.refusal(&whitelist), None);
        let refusal = Word::Mntr.refusal(&whitelist).unwrap();
        assert_eq!(refusal, "mntr is not executed because it is not in the whitelist.\n");
        assert_eq!(Word::TelnetClose.refusal(&Whitelist::All), None);
    }
}

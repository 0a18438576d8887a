//! Tests the checker with constructed histories: a valid one passes, and each rule detects a history that violates it.
//!
//! Each test extends the valid history, whose last zxid is 16. The plain numbers in its calls are zxids, and the
//! letters are the unique values of the writes.

use std::time::Duration;

use super::*;
use crate::ensemble::dump::Node;
use crate::wire::{ANY_VERSION, Stat, code};

/// The session ids.
const FIRST: i64 = 1;
const SECOND: i64 = 2;
const THIRD: i64 = 3;

/// The znode that the valid history creates, deletes and creates again.
const KEY: &str = "/key/0";
/// The czxid of the deleted incarnation of that znode.
const DELETED_KEY_CZXID: i64 = 10;
/// The czxid of its current incarnation.
const KEY_CZXID: i64 = 13;

/// The data version of a znode.
struct Version(i32);

/// Returns the Stat of a new znode.
fn created_at(zxid: i64) -> Stat {
    Stat {
        czxid: zxid,
        mzxid: zxid,
        ctime: 0,
        mtime: 0,
        version: 0,
        cversion: 0,
        aversion: 0,
        ephemeral_owner: 0,
        data_length: 1,
        num_children: 0,
        pzxid: zxid,
    }
}

/// Returns the Stat of `KEY` after a set with the zxid `mzxid`.
fn key_at(mzxid: i64, Version(version): Version) -> Stat {
    Stat {
        mzxid,
        version,
        ..created_at(KEY_CZXID)
    }
}

/// Like `key_at`, for the deleted incarnation.
fn deleted_key_at(mzxid: i64, Version(version): Version) -> Stat {
    Stat {
        mzxid,
        version,
        ..created_at(DELETED_KEY_CZXID)
    }
}

fn set_request(path: &str, data: &str, version: i32) -> Request {
    Request::Set {
        path: path.to_owned(),
        data: data.to_owned(),
        version,
    }
}

/// Returns the answer to a successful create or set.
fn written(path: &str, stat: Stat) -> Answer {
    Answer::Done {
        zxid: stat.mzxid,
        nodes: vec![(path.to_owned(), stat)],
        data: None,
    }
}

/// Returns the answer to a successful delete or close.
fn done_at(zxid: i64) -> Answer {
    Answer::Done {
        zxid,
        nodes: Vec::new(),
        data: None,
    }
}

/// Builds a history. By default, calls start one second apart and do not overlap.
#[derive(Default)]
struct HistoryBuilder {
    history: History,
    end: Dump,
    /// When the next call starts, in seconds.
    clock: u64,
}

impl HistoryBuilder {
    fn call(&mut self, session: i64, request: Request, answer: Answer) -> &mut Call {
        let invoked = Duration::from_secs(self.clock);
        let returned = invoked + Duration::from_millis(500);
        self.clock += 1;
        self.history.calls.push(Call {
            session,
            member: 0,
            invoked,
            returned,
            request,
            answer,
        });
        self.history.calls.last_mut().expect("just pushed")
    }

    /// Makes the last call start together with the one before it.
    fn overlap_last_two_calls(&mut self) {
        let [.., earlier, later] = &mut self.history.calls[..] else {
            panic!("there are fewer than two calls");
        };
        later.invoked = earlier.invoked;
    }

    /// Adds an acknowledged create. The parent in `path` decides whether it is ephemeral or sequential.
    fn create(&mut self, session: i64, path: &str, data: &str, zxid: i64) {
        let is_ephemeral = path.starts_with("/ephemeral");
        let is_sequential = path.starts_with("/sequential");
        let prefix = if is_sequential {
            path.trim_end_matches(|letter: char| letter.is_ascii_digit())
        } else {
            path
        };
        let request = Request::Create {
            path: prefix.to_owned(),
            data: data.to_owned(),
            is_ephemeral,
            is_sequential,
        };
        let stat = Stat {
            ephemeral_owner: if is_ephemeral { session } else { 0 },
            ..created_at(zxid)
        };
        self.call(session, request, written(path, stat));
    }

    fn set(&mut self, session: i64, path: &str, data: &str, stat: Stat) -> &mut Call {
        self.call(session, set_request(path, data, ANY_VERSION), written(path, stat))
    }

    fn lost_set(&mut self, session: i64, path: &str, data: &str) {
        self.call(session, set_request(path, data, ANY_VERSION), Answer::Lost);
    }

    fn delete(&mut self, session: i64, path: &str, zxid: i64) {
        self.call(session, Request::Delete { path: path.to_owned() }, done_at(zxid));
    }

    /// Adds a read whose reply has `zxid` in its header. `seen` is the data and the Stat, if the znode exists.
    fn get(&mut self, session: i64, path: &str, zxid: i64, seen: Option<(&str, Stat)>) -> &mut Call {
        let request = Request::Get {
            path: path.to_owned(),
            is_synced: false,
        };
        let answer = match seen {
            None => Answer::Refused {
                zxid,
                code: code::NO_NODE,
            },
            Some((data, stat)) => Answer::Done {
                zxid,
                nodes: vec![(path.to_owned(), stat)],
                data: Some(data.to_owned()),
            },
        };
        self.call(session, request, answer)
    }

    fn get_after_sync(&mut self, session: i64, path: &str, zxid: i64, seen: Option<(&str, Stat)>) {
        let call = self.get(session, path, zxid, seen);
        call.request = Request::Get {
            path: path.to_owned(),
            is_synced: true,
        };
    }

    /// Puts a znode into the final state.
    fn set_final(&mut self, path: &str, data: &str, stat: Stat) {
        let node = Node {
            data: Some(data.as_bytes().to_vec()),
            acl: Vec::new(),
            stat,
        };
        self.end.nodes.insert(path.to_owned(), node);
    }

    fn violations(&self, guarantees: Guarantees) -> Vec<String> {
        violations(&self.history, &self.end, guarantees)
    }

    /// Asserts that there is exactly one violation, and that its message contains `word`.
    fn assert_violation(&self, word: &str) {
        let found = self.violations(Guarantees::STRICT);
        assert_eq!(found.len(), 1, "{found:#?}");
        assert!(found[0].contains(word), "{found:#?}");
    }

    fn assert_valid(&self) {
        assert_eq!(self.violations(Guarantees::STRICT), Vec::<String>::new());
    }
}

/// Returns a valid history in which two sessions create, set, read, delete and recreate a znode.
fn valid_history() -> HistoryBuilder {
    let mut builder = HistoryBuilder::default();
    builder.create(FIRST, KEY, "a", DELETED_KEY_CZXID);
    builder.set(SECOND, KEY, "b", deleted_key_at(11, Version(1)));
    builder.get_after_sync(FIRST, KEY, 11, Some(("b", deleted_key_at(11, Version(1)))));
    builder.delete(FIRST, KEY, 12);
    builder.get_after_sync(SECOND, KEY, 12, None);
    builder.create(SECOND, KEY, "c", KEY_CZXID);
    builder.create(FIRST, "/sequential/n-0000000003", "d", 14);
    builder.create(SECOND, "/sequential/n-0000000004", "e", 15);
    builder.create(FIRST, "/ephemeral/x", "f", 16);

    builder.set_final(KEY, "c", created_at(KEY_CZXID));
    builder.set_final("/sequential/n-0000000003", "d", created_at(14));
    builder.set_final("/sequential/n-0000000004", "e", created_at(15));
    let owned = Stat {
        ephemeral_owner: FIRST,
        ..created_at(16)
    };
    builder.set_final("/ephemeral/x", "f", owned);

    builder.history.alive = vec![FIRST, SECOND];
    builder.clock = 100;
    builder
}

#[test]
fn a_valid_history_passes() {
    valid_history().assert_valid();
}

#[test]
fn an_unanswered_write_may_or_may_not_take_effect() {
    let mut builder = valid_history();
    builder.lost_set(FIRST, KEY, "g");
    builder.assert_valid();

    builder.set_final(KEY, "g", key_at(17, Version(1)));
    builder.assert_valid();
}

#[test]
fn an_unanswered_delete_may_or_may_not_take_effect() {
    let mut builder = valid_history();
    let delete = Request::Delete { path: KEY.to_owned() };
    builder.call(FIRST, delete, Answer::Lost);
    builder.assert_valid();

    builder.end.nodes.remove(KEY);
    builder.assert_valid();
}

#[test]
fn writes_that_overlap_may_swap() {
    let mut builder = valid_history();
    builder.create(FIRST, "/key/1", "g", 31);
    builder.create(SECOND, "/key/2", "h", 30);
    builder.overlap_last_two_calls();
    builder.set_final("/key/1", "g", created_at(31));
    builder.set_final("/key/2", "h", created_at(30));

    builder.assert_valid();
}

#[test]
fn a_real_time_order_violation_is_found() {
    let mut builder = valid_history();
    builder.create(FIRST, "/key/1", "g", 31);
    builder.create(SECOND, "/key/2", "h", 30);
    builder.set_final("/key/1", "g", created_at(31));
    builder.set_final("/key/2", "h", created_at(30));

    builder.assert_violation("real time");
}

#[test]
fn one_zxid_for_two_writes_is_found() {
    let mut builder = valid_history();
    builder.create(FIRST, "/key/1", "g", 30);
    builder.create(SECOND, "/key/2", "h", 30);
    builder.overlap_last_two_calls();
    builder.set_final("/key/1", "g", created_at(30));
    builder.set_final("/key/2", "h", created_at(30));

    builder.assert_violation("zxid 0x1e was assigned twice");
}

#[test]
fn a_duplicate_sequence_number_is_found() {
    let mut builder = valid_history();
    builder.create(FIRST, "/sequential/n-0000000004", "g", 30);
    builder.set_final("/sequential/n-0000000004", "g", created_at(30));

    let found = builder.violations(Guarantees::default());
    assert!(
        found
            .iter()
            .any(|line| line.starts_with("sequence numbers do not increase: ")),
        "{found:#?}"
    );
}

#[test]
fn a_version_given_twice_is_found() {
    let mut builder = valid_history();
    // The server lost the first write, and the second reused its version.
    builder.set(FIRST, KEY, "g", key_at(30, Version(1)));
    builder.set(SECOND, KEY, "h", key_at(31, Version(1)));
    builder.set_final(KEY, "h", key_at(31, Version(1)));

    builder.assert_violation("version 1 of /key/0 has two zxids");
}

#[test]
fn a_conditional_write_at_another_version_is_found() {
    let mut builder = valid_history();
    let call = builder.set(FIRST, KEY, "g", key_at(30, Version(1)));
    call.request = set_request(KEY, "g", 5);
    builder.set_final(KEY, "g", key_at(30, Version(1)));

    builder.assert_violation("that expected version 5");
}

#[test]
fn a_version_without_a_write_is_found() {
    let mut builder = valid_history();
    builder.set(FIRST, KEY, "g", key_at(30, Version(2)));
    builder.set_final(KEY, "g", key_at(30, Version(2)));

    builder.assert_violation("1 writes without an acknowledgement");
}

#[test]
fn versions_out_of_zxid_order_are_found() {
    let mut builder = valid_history();
    builder.set(FIRST, KEY, "g", key_at(31, Version(1)));
    builder.set(SECOND, KEY, "h", key_at(30, Version(2)));
    // Make the calls overlap, so that only the version rule applies.
    builder.overlap_last_two_calls();
    builder.set_final(KEY, "g", key_at(31, Version(1)));

    builder.assert_violation("an earlier version has 0x1f");
}

#[test]
fn overlapping_incarnations_are_found() {
    let mut builder = valid_history();
    builder.get(SECOND, KEY, 16, Some(("b", deleted_key_at(11, Version(1)))));
    let found = builder.violations(Guarantees::default());
    assert!(found.iter().any(|line| line.contains("session had seen")), "{found:#?}");
}

#[test]
fn a_write_to_a_deleted_incarnation_is_found() {
    let mut builder = valid_history();
    builder.history.alive.push(THIRD);
    builder.lost_set(THIRD, KEY, "g");
    builder.get(THIRD, KEY, 50, Some(("g", deleted_key_at(40, Version(2)))));
    let found = builder.violations(Guarantees::default());
    assert!(
        found.iter().any(|line| line.contains("an earlier incarnation")),
        "{found:#?}"
    );
}

#[test]
fn data_from_nowhere_is_found() {
    let mut builder = valid_history();
    builder.lost_set(FIRST, KEY, "g");
    builder.get(SECOND, KEY, 30, Some(("z", key_at(30, Version(1)))));

    builder.assert_violation("no client wrote");
}

#[test]
fn data_of_a_refused_write_is_found() {
    let mut builder = valid_history();
    let refusal = Answer::Refused {
        zxid: 17,
        code: code::BAD_VERSION,
    };
    builder.call(FIRST, set_request(KEY, "g", 3), refusal);
    builder.lost_set(FIRST, KEY, "h");
    builder.get(SECOND, KEY, 30, Some(("g", key_at(30, Version(1)))));

    builder.assert_violation("its write cannot explain: Call");
}

#[test]
fn a_write_carried_out_twice_is_found() {
    let mut builder = valid_history();
    builder.lost_set(FIRST, KEY, "g");
    builder.lost_set(FIRST, KEY, "h");
    builder.get(SECOND, KEY, 30, Some(("g", key_at(30, Version(1)))));
    builder.set_final(KEY, "g", key_at(31, Version(2)));

    builder.assert_violation("was written at 0x1e and at 0x1f");
}

#[test]
fn a_forgotten_write_is_found() {
    let mut builder = valid_history();
    builder.set(FIRST, KEY, "g", key_at(30, Version(1)));

    builder.assert_violation("has final mzxid 0xd");
}

#[test]
fn a_forgotten_create_is_found() {
    let mut builder = valid_history();
    builder.create(FIRST, "/key/1", "g", 30);

    builder.assert_violation("is missing from the final state");
}

#[test]
fn a_removal_undone_is_found() {
    let mut builder = valid_history();
    builder.delete(FIRST, KEY, 30);

    builder.assert_violation("reappeared, although it was deleted");
}

#[test]
fn a_decreasing_reply_zxid_is_found() {
    let mut builder = valid_history();
    builder.get(FIRST, "/key/1", 9, None);

    builder.assert_violation("had seen 0x10");
}

#[test]
fn a_reply_older_than_its_content_is_found() {
    let mut builder = valid_history();
    builder.lost_set(SECOND, KEY, "g");
    builder.get(FIRST, KEY, 29, Some(("g", key_at(30, Version(1)))));

    builder.assert_violation("older than its contents");
}

#[test]
fn a_stale_read_is_found() {
    let mut builder = valid_history();
    builder.set(FIRST, KEY, "g", key_at(30, Version(1)));
    builder.set_final(KEY, "g", key_at(30, Version(1)));
    builder.get(FIRST, KEY, 30, Some(("c", created_at(KEY_CZXID))));
    builder.assert_violation("was written at 0x1e");
}

#[test]
fn a_read_that_misses_a_created_znode_is_found() {
    let mut builder = valid_history();
    builder.create(FIRST, "/key/1", "g", 30);
    builder.set_final("/key/1", "g", created_at(30));
    builder.get(FIRST, "/key/1", 30, None);
    builder.assert_violation("existed at 0x1e");
}

#[test]
fn a_read_of_what_was_removed_is_found() {
    let mut builder = valid_history();
    builder.delete(FIRST, KEY, 30);
    builder.end.nodes.remove(KEY);
    builder.assert_valid();

    builder.get(FIRST, KEY, 30, Some(("c", created_at(KEY_CZXID))));
    builder.assert_violation("was deleted after");
}

#[test]
fn a_sync_that_does_not_catch_up_is_found() {
    let mut builder = valid_history();
    builder.set(FIRST, KEY, "g", key_at(30, Version(1)));
    builder.set_final(KEY, "g", key_at(30, Version(1)));
    // Another session may see older state, unless it syncs first.
    builder.get(SECOND, KEY, 29, Some(("c", created_at(KEY_CZXID))));
    builder.assert_valid();

    builder.get_after_sync(SECOND, KEY, 29, Some(("c", created_at(KEY_CZXID))));
    builder.assert_violation("before this sync");

    assert_eq!(builder.violations(Guarantees::default()), Vec::<String>::new());
}

#[test]
fn ephemerals_that_do_not_match_their_session_are_found() {
    let mut builder = valid_history();
    builder.end.nodes.remove("/ephemeral/x");
    builder.assert_violation("the session is still open");

    let mut builder = valid_history();
    builder.call(FIRST, Request::Close, done_at(30));
    builder.history.alive = vec![SECOND];
    builder.assert_violation("has ended, but its ephemerals remain");
}

#[test]
fn an_unanswered_close_may_or_may_not_delete_the_ephemerals() {
    let mut builder = valid_history();
    builder.call(FIRST, Request::Close, Answer::Lost);
    builder.assert_valid();

    builder.end.nodes.remove("/ephemeral/x");
    builder.assert_valid();
}

#[test]
fn an_unexpected_expiry_is_found() {
    let mut builder = valid_history();
    builder.end.nodes.remove("/ephemeral/x");
    builder.history.alive = vec![SECOND];
    builder.history.expired = vec![FIRST];
    builder.assert_violation("expired unexpectedly");
}

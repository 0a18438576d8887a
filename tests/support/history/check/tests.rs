//! Tests the checker with constructed histories: a valid one passes, and each rule detects a history that violates it.

use std::time::Duration;

use super::*;
use crate::ensemble::dump::Node;
use crate::wire::{Stat, code};

fn stat(czxid: i64, mzxid: i64, version: i32) -> Stat {
    Stat {
        czxid,
        mzxid,
        ctime: 0,
        mtime: 0,
        version,
        cversion: 0,
        aversion: 0,
        ephemeral_owner: 0,
        data_length: 1,
        num_children: 0,
        pzxid: czxid,
    }
}

/// Builds a history. By default, calls start one second apart and do not overlap.
#[derive(Default)]
struct HistoryBuilder {
    history: History,
    end: Dump,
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
        let mut made = stat(zxid, zxid, 0);
        made.ephemeral_owner = if is_ephemeral { session } else { 0 };
        self.call(
            session,
            request,
            Answer::Done {
                zxid,
                nodes: vec![(path.to_owned(), made)],
                data: None,
            },
        );
    }

    fn set(&mut self, session: i64, path: &str, data: &str, stat: Stat) -> &mut Call {
        let request = Request::Set {
            path: path.to_owned(),
            data: data.to_owned(),
            version: -1,
        };
        let nodes = vec![(path.to_owned(), stat)];
        self.call(
            session,
            request,
            Answer::Done {
                zxid: stat.mzxid,
                nodes,
                data: None,
            },
        )
    }

    fn lost_set(&mut self, session: i64, path: &str, data: &str) {
        let request = Request::Set {
            path: path.to_owned(),
            data: data.to_owned(),
            version: -1,
        };
        self.call(session, request, Answer::Lost);
    }

    fn delete(&mut self, session: i64, path: &str, zxid: i64) {
        let answer = Answer::Done {
            zxid,
            nodes: Vec::new(),
            data: None,
        };
        self.call(session, Request::Delete { path: path.to_owned() }, answer);
    }

    fn get(&mut self, session: i64, path: &str, is_synced: bool, zxid: i64, seen: Option<(&str, Stat)>) {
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
        self.call(
            session,
            Request::Get {
                path: path.to_owned(),
                is_synced,
            },
            answer,
        );
    }

    fn set_final(&mut self, path: &str, data: &str, stat: Stat) {
        let node = Node {
            data: Some(data.as_bytes().to_vec()),
            acl: Vec::new(),
            stat,
        };
        self.end.nodes.insert(path.to_owned(), node);
    }

    /// Asserts that there is exactly one violation, and that its message contains `word`.
    fn assert_violation(&self, word: &str) {
        let broken = violations(&self.history, &self.end, Guarantees { sync_is_strict: true });
        assert_eq!(broken.len(), 1, "{broken:#?}");
        assert!(broken[0].contains(word), "{broken:#?}");
    }

    fn assert_valid(&self) {
        assert_eq!(
            violations(&self.history, &self.end, Guarantees { sync_is_strict: true }),
            Vec::<String>::new()
        );
    }
}

/// Returns a valid history in which two sessions create, set, read, delete and recreate a znode.
fn good() -> HistoryBuilder {
    let mut story = HistoryBuilder::default();
    story.create(1, "/key/0", "a", 10);
    story.set(2, "/key/0", "b", stat(10, 11, 1));
    story.get(1, "/key/0", true, 11, Some(("b", stat(10, 11, 1))));
    story.delete(1, "/key/0", 12);
    story.get(2, "/key/0", true, 12, None);
    story.create(2, "/key/0", "c", 13);
    story.create(1, "/sequential/n-0000000003", "d", 14);
    story.create(2, "/sequential/n-0000000004", "e", 15);
    story.create(1, "/ephemeral/x", "f", 16);
    story.set_final("/key/0", "c", stat(13, 13, 0));
    story.set_final("/sequential/n-0000000003", "d", stat(14, 14, 0));
    story.set_final("/sequential/n-0000000004", "e", stat(15, 15, 0));
    let mut owned = stat(16, 16, 0);
    owned.ephemeral_owner = 1;
    story.set_final("/ephemeral/x", "f", owned);
    story.history.alive = vec![1, 2];
    story.clock = 100;
    story
}

#[test]
fn a_valid_history_passes() {
    good().assert_valid();
}

#[test]
fn an_unanswered_write_may_or_may_not_take_effect() {
    let mut story = good();
    story.lost_set(1, "/key/0", "g");
    story.assert_valid();
    story.set_final("/key/0", "g", stat(13, 17, 1));
    story.assert_valid();
}

#[test]
fn an_unanswered_delete_may_or_may_not_take_effect() {
    let mut story = good();
    story.call(
        1,
        Request::Delete {
            path: "/key/0".to_owned(),
        },
        Answer::Lost,
    );
    story.assert_valid();
    story.end.nodes.remove("/key/0");
    story.assert_valid();
}

#[test]
fn writes_that_overlap_may_swap() {
    let mut story = good();
    story.create(1, "/key/1", "g", 31);
    story.create(2, "/key/2", "h", 30);
    let calls = story.history.calls.len();
    story.history.calls[calls - 1].invoked = story.history.calls[calls - 2].invoked;
    story.set_final("/key/1", "g", stat(31, 31, 0));
    story.set_final("/key/2", "h", stat(30, 30, 0));
    story.assert_valid();
}

#[test]
fn a_real_time_order_violation_is_found() {
    let mut story = good();
    story.create(1, "/key/1", "g", 31);
    story.create(2, "/key/2", "h", 30);
    story.set_final("/key/1", "g", stat(31, 31, 0));
    story.set_final("/key/2", "h", stat(30, 30, 0));
    story.assert_violation("real time");
}

#[test]
fn one_zxid_for_two_writes_is_found() {
    let mut story = good();
    story.create(1, "/key/1", "g", 30);
    story.create(2, "/key/2", "h", 30);
    let calls = story.history.calls.len();
    story.history.calls[calls - 1].invoked = story.history.calls[calls - 2].invoked;
    story.set_final("/key/1", "g", stat(30, 30, 0));
    story.set_final("/key/2", "h", stat(30, 30, 0));
    story.assert_violation("zxid 0x1e was assigned twice");
}

#[test]
fn a_duplicate_sequence_number_is_found() {
    let mut story = good();
    story.create(1, "/sequential/n-0000000004", "g", 30);
    story.set_final("/sequential/n-0000000004", "g", stat(30, 30, 0));
    let broken = violations(&story.history, &story.end, Guarantees::default());
    assert!(
        broken
            .iter()
            .any(|line| line.starts_with("sequence numbers do not increase: ")),
        "{broken:#?}"
    );
}

#[test]
fn a_version_given_twice_is_found() {
    let mut story = good();
    // The server lost the first write, and the second reused its version.
    story.set(1, "/key/0", "g", stat(13, 30, 1));
    story.set(2, "/key/0", "h", stat(13, 31, 1));
    story.set_final("/key/0", "h", stat(13, 31, 1));
    story.assert_violation("version 1 of /key/0 has two zxids");
}

#[test]
fn a_conditional_write_at_another_version_is_found() {
    let mut story = good();
    let call = story.set(1, "/key/0", "g", stat(13, 30, 1));
    call.request = Request::Set {
        path: "/key/0".to_owned(),
        data: "g".to_owned(),
        version: 5,
    };
    story.set_final("/key/0", "g", stat(13, 30, 1));
    story.assert_violation("that expected version 5");
}

#[test]
fn a_version_without_a_write_is_found() {
    let mut story = good();
    story.set(1, "/key/0", "g", stat(13, 30, 2));
    story.set_final("/key/0", "g", stat(13, 30, 2));
    story.assert_violation("1 writes without an acknowledgement");
}

#[test]
fn versions_out_of_zxid_order_are_found() {
    let mut story = good();
    story.set(1, "/key/0", "g", stat(13, 31, 1));
    let second = story.set(2, "/key/0", "h", stat(13, 30, 2));
    // Make the calls overlap, so that only the version rule applies.
    second.invoked = Duration::from_secs(100);
    story.set_final("/key/0", "g", stat(13, 31, 1));
    story.assert_violation("an earlier version has 0x1f");
}

#[test]
fn overlapping_incarnations_are_found() {
    let mut story = good();
    story.get(2, "/key/0", false, 16, Some(("b", stat(10, 11, 1))));
    let broken = violations(&story.history, &story.end, Guarantees::default());
    assert!(
        broken.iter().any(|line| line.contains("session had seen")),
        "{broken:#?}"
    );
    let mut story = good();
    story.history.alive.push(3);
    story.lost_set(3, "/key/0", "g");
    story.get(3, "/key/0", false, 50, Some(("g", stat(10, 40, 2))));
    let broken = violations(&story.history, &story.end, Guarantees::default());
    assert!(
        broken.iter().any(|line| line.contains("an earlier incarnation")),
        "{broken:#?}"
    );
}

#[test]
fn data_from_nowhere_is_found() {
    let mut story = good();
    story.lost_set(1, "/key/0", "g");
    story.get(2, "/key/0", false, 30, Some(("z", stat(13, 30, 1))));
    story.assert_violation("no client wrote");
}

#[test]
fn data_of_a_refused_write_is_found() {
    let mut story = good();
    let request = Request::Set {
        path: "/key/0".to_owned(),
        data: "g".to_owned(),
        version: 3,
    };
    story.call(
        1,
        request,
        Answer::Refused {
            zxid: 17,
            code: code::BAD_VERSION,
        },
    );
    story.lost_set(1, "/key/0", "h");
    story.get(2, "/key/0", false, 30, Some(("g", stat(13, 30, 1))));
    story.assert_violation("its write cannot explain: Call");
}

#[test]
fn a_write_carried_out_twice_is_found() {
    let mut story = good();
    story.lost_set(1, "/key/0", "g");
    story.lost_set(1, "/key/0", "h");
    story.get(2, "/key/0", false, 30, Some(("g", stat(13, 30, 1))));
    story.set_final("/key/0", "g", stat(13, 31, 2));
    story.assert_violation("was written at 0x1e and at 0x1f");
}

#[test]
fn a_forgotten_write_is_found() {
    let mut story = good();
    story.set(1, "/key/0", "g", stat(13, 30, 1));
    story.assert_violation("has final mzxid 0xd");
}

#[test]
fn a_forgotten_create_is_found() {
    let mut story = good();
    story.create(1, "/key/1", "g", 30);
    story.assert_violation("is missing from the final state");
}

#[test]
fn a_removal_undone_is_found() {
    let mut story = good();
    story.delete(1, "/key/0", 30);
    story.assert_violation("reappeared, although it was deleted");
}

#[test]
fn a_decreasing_reply_zxid_is_found() {
    let mut story = good();
    story.get(1, "/key/1", false, 9, None);
    story.assert_violation("had seen 0x10");
}

#[test]
fn a_reply_older_than_its_content_is_found() {
    let mut story = good();
    story.lost_set(2, "/key/0", "g");
    story.get(1, "/key/0", false, 29, Some(("g", stat(13, 30, 1))));
    story.assert_violation("older than its contents");
}

#[test]
fn a_stale_read_is_found() {
    let mut story = good();
    story.set(1, "/key/0", "g", stat(13, 30, 1));
    story.set_final("/key/0", "g", stat(13, 30, 1));
    story.get(1, "/key/0", false, 30, Some(("c", stat(13, 13, 0))));
    story.assert_violation("was written at 0x1e");
    let mut story = good();
    story.create(1, "/key/1", "g", 30);
    story.set_final("/key/1", "g", stat(30, 30, 0));
    story.get(1, "/key/1", false, 30, None);
    story.assert_violation("existed at 0x1e");
}

#[test]
fn a_read_of_what_was_removed_is_found() {
    let mut story = good();
    story.delete(1, "/key/0", 30);
    story.end.nodes.remove("/key/0");
    story.assert_valid();
    story.get(1, "/key/0", false, 30, Some(("c", stat(13, 13, 0))));
    story.assert_violation("was deleted after");
}

#[test]
fn a_sync_that_does_not_catch_up_is_found() {
    let mut story = good();
    story.set(1, "/key/0", "g", stat(13, 30, 1));
    story.set_final("/key/0", "g", stat(13, 30, 1));
    // Another session may see older state, unless it syncs first.
    story.get(2, "/key/0", false, 29, Some(("c", stat(13, 13, 0))));
    story.assert_valid();
    story.get(2, "/key/0", true, 29, Some(("c", stat(13, 13, 0))));
    story.assert_violation("before this sync");
    assert_eq!(
        violations(&story.history, &story.end, Guarantees::default()),
        Vec::<String>::new()
    );
}

#[test]
fn ephemerals_that_do_not_match_their_session_are_found() {
    let mut story = good();
    story.end.nodes.remove("/ephemeral/x");
    story.assert_violation("the session is still open");
    let mut story = good();
    story.call(
        1,
        Request::Close,
        Answer::Done {
            zxid: 30,
            nodes: Vec::new(),
            data: None,
        },
    );
    story.history.alive = vec![2];
    story.assert_violation("has ended, but its ephemerals remain");
    let mut story = good();
    story.call(1, Request::Close, Answer::Lost);
    story.assert_valid();
    story.end.nodes.remove("/ephemeral/x");
    story.assert_valid();
    let mut story = good();
    story.end.nodes.remove("/ephemeral/x");
    story.history.alive = vec![2];
    story.history.expired = vec![1];
    story.assert_violation("expired unexpectedly");
}

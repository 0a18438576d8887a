//! Input that is slow, endless or stored in a file.

use std::thread;
use std::time::Duration;

use support::wait::until;

use super::Scripts;
use crate::command_line::assertions::{assert_contains, assert_lacks};
use crate::command_line::exit_code;

/// Regression: the input was read while the session waited to connect, so the wait was reported as a dead ensemble.
#[test]
fn input_may_take_longer_than_the_wait_for_a_server() {
    let scripts = Scripts::new();
    let commands = [
        "queue push /q",
        "queue push /q --lines",
        "topic publish /t",
        "topic publish /t --lines",
    ];
    let commands = commands.map(|words| scripts.spawn("slow", words));
    // A command gives up on a server after five seconds.
    thread::sleep(Duration::from_secs(6));

    for mut command in commands {
        command.write("x\n");
        command.close_input();
        assert_eq!(command.wait(), Some(0), "{}", scripts.read("slow.err"));
    }

    assert_eq!(scripts.stdout("$RK queue pop /q; $RK queue pop /q"), "x\nx\n");
    let output = scripts.stdout("$RK topic subscribe /t --from first --count 2");
    assert_eq!(output, "x\nx\n");
}

#[test]
fn lines_are_sent_as_they_arrive_and_counted_after_a_signal() {
    let scripts = Scripts::new();
    // Each case has a command that sends lines, and a script that prints the second line once it has arrived.
    let cases = [
        (
            "queue push /q --lines",
            "$RK queue pop /q > /dev/null; $RK queue pop /q",
        ),
        (
            "topic publish /t --lines",
            "$RK topic subscribe /t --as r --from first --count 2 | tail -n 1",
        ),
    ];
    for (words, print_second) in cases {
        let mut command = scripts.spawn("lines", words);
        command.write("one\ntwo\nunfinished");
        assert_eq!(scripts.stdout(print_second), "two\n");

        command.terminate();
        assert_eq!(command.wait(), Some(exit_code::TERMINATED));
        assert_contains(&scripts.read("lines.err"), "lines sent before that: 2");
    }
}

#[test]
fn lines_are_counted_when_the_ensemble_goes_away() {
    let mut scripts = Scripts::new();
    let mut command = scripts.spawn("lines", "topic publish /t --lines");
    command.write("one\n");
    scripts.wait_for_text("lines.out", "0\n");

    scripts.server.kill();
    command.write("two\n");
    assert_eq!(command.wait(), Some(exit_code::FAILURE));
    assert_contains(&scripts.read("lines.err"), "lines sent before that: 1");

    let error = scripts.run("echo a | $RK queue push /q --lines").stderr;
    assert_contains(&error, "no server responds");
    assert_lacks(&error, "last request");
}

#[test]
fn endless_input_ends_at_a_limit_a_closed_pipe_or_a_signal() {
    let scripts = Scripts::new();
    scripts.create(&["/s"]);
    scripts.stdout(r#"$RK cli create /s/i '{"address":"host"}'"#);
    for words in [
        "queue push /q",
        "topic publish /t",
        "group join /g --data-file -",
        "discover pick /s --each",
    ] {
        scripts.assert_fails(&format!("$RK {words} < /dev/zero"), "limit of 64 MiB");
    }

    let endless_line = "(echo one; cat /dev/zero) | $RK queue push /q --lines";
    scripts.assert_fails(endless_line, "limit of 64 MiB; lines sent before that: 1");
    let output = scripts.stdout("yes | $RK discover pick /s --each | head -n 1");
    assert_eq!(output, "host\n");

    scripts.stdout("mkfifo endless; sh -c 'exec yes > endless' > /dev/null 2>&1 &");
    let mut command = scripts.spawn("endless", "topic publish /t --lines --file endless");
    scripts.wait_for_text("endless.out", "0\n");
    command.terminate();
    assert_eq!(command.wait(), Some(exit_code::TERMINATED));
}

#[test]
fn values_are_read_from_files_as_editors_save_them() {
    let scripts = Scripts::new();
    // The octal bytes are the byte order mark of UTF-8. The first two files have that mark and Windows line endings.
    scripts.stdout(r"printf '\357\273\277a\r\n\r\nb' > lines; printf '\357\273\277[1]\r\n' > json; printf c > text");
    let script = "$RK topic publish /t --lines --file lines; $RK topic publish /t --file text
        $RK topic subscribe /t --from first --count 4";
    // The two `publish` commands print the offsets 0 to 3, and `subscribe` prints the four messages.
    assert_eq!(scripts.stdout(script), "0\n1\n2\n3\na\n\nb\nc\n");

    // This input starts with the byte order mark of UTF-16.
    scripts.assert_fails(r"printf '\377\376a\0' | $RK queue push /q --lines", "UTF-16");
    scripts.assert_fails("$RK queue push /q --file typo", "cannot read typo");

    let _member = scripts.spawn("member", "group join /g --as m --data-file text");
    let _instance = scripts.spawn("instance", "discover register /s --payload-file json");
    until("the member", || scripts.stdout("$RK group list /g") == "m\tc\n");
    until("the instance", || {
        let listed = scripts.stdout("$RK discover list /s --json");
        listed.contains(r#""payload":[1]"#)
    });

    scripts.assert_fails("$RK discover register /s --payload-file text", "line 1");
}

/// Regression: a file was sent in batches like a pipe, so a failure left its first lines in the queue.
#[test]
fn the_lines_of_a_file_are_pushed_in_one_transaction() {
    let scripts = Scripts::new();
    scripts.stdout("seq 600 > lines; seq 30001 > many");
    // The script prints 1 if the first and the last item were created with the same zxid.
    for (queue, source) in [("/a", "< lines"), ("/b", "--file lines")] {
        let script = format!(
            "$RK queue push {queue} --lines {source}
            for n in 000 599; do $RK cli stat {queue}/entries/entry-100-0000000$n; done | grep cZxid | uniq -d | wc -l"
        );
        assert_eq!(scripts.stdout(&script), "1\n");
    }

    scripts.assert_fails("$RK queue push /q --lines < many", "at most 30000 lines");
    assert_eq!(scripts.stdout("$RK queue list /q"), "");
}

#[test]
fn a_file_that_exceeds_one_request_is_pushed_only_if_every_line_fits() {
    let scripts = Scripts::new();
    // `printf` pads with spaces. `large` has three lines of 600 kB, each of which fits into one request. The second
    // line of `long` has 2 MB, and fits into none.
    scripts.stdout(r"printf '%600000s\n' header a b > large; printf 'a\n%2000000s\n' b > long");
    scripts.assert_fails("$RK queue push /q --lines < long", "too large");
    assert_eq!(scripts.stdout("$RK queue list /q"), "");

    let without_header = "(head -n 1 > /dev/null; $RK queue push /q --lines) < large";
    scripts.assert_exit(without_header, 0, "sent in parts");
    let output = scripts.stdout("$RK queue list /q | wc -l; $RK queue pop /q | tr -d ' '");
    assert_eq!(output, "2\na\n");
}

//! With `--json`, a listing command prints one object per line.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use support::command::without_host_env;
use support::wait::until;

use super::Dev;
use super::addressing::command;
use crate::command_line::commands::binary;

fn parse(text: &str) -> Vec<Value> {
    text.lines()
        .map(|line| serde_json::from_str(line).expect(line))
        .collect()
}

#[test]
fn listings_are_printed_as_json() {
    let dev = Dev::start(&["--members", "1", "--port", "0"]);
    let server = &dev.rows()[0].clients;
    let folder = dev.folder.path();
    let output = |words: &str| command(&dev, server, words).expect_success(words).stdout;
    let list = |words: &str| parse(&output(&format!("{words} --json")));

    for words in [
        "queue push /q a --priority 7",
        "cli create /g",
        "cli create /g/amy \"",
        "backup --all backup",
    ] {
        output(words);
    }

    assert_eq!(
        list("queue list /q"),
        [json!({ "priority": 7, "number": 0, "taken": false })]
    );
    assert_eq!(list("group list /g"), [json!({ "name": "amy", "data": "\"" })]);
    assert_eq!(list("verify backup")[0]["snapshots"], 1);

    std::os::unix::fs::symlink(binary(), folder.join("ringkeeper")).unwrap();
    assert_eq!(
        list("elect /e --id amy -- ./ringkeeper elect /e --show"),
        [json!({ "id": "amy", "leads": true })]
    );

    fs::write(folder.join("zoo.cfg"), "tickTime=700\ndataDir=data\nclientPort=2181").unwrap();
    let tick_time = json!({ "key": "tickTime", "value": "700", "origin": "zoo.cfg:1" });
    assert!(list("check-config zoo.cfg").contains(&tick_time));

    let added = json!({ "change": "added", "name": "amy", "data": "\"" });
    assert_eq!(first_changes_of_group(server, folder), [added]);
}

/// Runs `group watch` on `/g` until it has printed a line, and returns its output.
fn first_changes_of_group(server: &str, folder: &Path) -> Vec<Value> {
    let changes = folder.join("changes");
    let mut watch = Command::new(binary());
    watch
        .args(["group", "watch", "/g", "--json", "--server", server])
        .stdout(fs::File::create(&changes).expect("the test owns the directory"));
    let mut watch = without_host_env(&mut watch).spawn().expect("the binary runs");

    let printed = || fs::read_to_string(&changes).expect("the file exists");
    until("a line is printed", || printed().ends_with('\n'));
    watch.kill().expect("the process is our child");
    watch.wait().expect("the process is our child");
    parse(&printed())
}

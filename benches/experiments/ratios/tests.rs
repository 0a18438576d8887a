//! Checks that every command, route and opcode has a row in one of the tables, or a reason for having none.

use std::collections::BTreeSet;

use proto::opcode::OpCode;

use super::{commands, offline, opcodes, routes};

/// Each reason, with the names that it applies to.
const OMITTED: &[(&str, &[&str])] = &[
    (
        "Other experiments measure it, or run its code, at several sizes.",
        &["server", "proxy", "bench", "notification"],
    ),
    ("It only starts servers.", &["dev"]),
    (
        "Its input is the host or a report, whatever the size of the tree.",
        &["tune", "doctor", "bench report"],
    ),
    (
        "Its input is the list of members, and it waits for an election or for the other members.",
        &["recover", "reconfig", "cli reconfig", "transfer-leader"],
    ),
    (
        "It closes connections at the rate that the operator sets.",
        &["drain", "rebalance", "POST /commands/drain", "POST /commands/rebalance"],
    ),
    (
        "It concerns only the shell and its session.",
        &[
            "cli close",
            "cli connect",
            "cli help",
            "cli history",
            "cli printwatches",
            "cli quit",
            "cli redo",
            "cli removewatches",
            "cli version",
        ],
    ),
    ("It sends one write, whose opcode has a row.", &["POST /page/change"]),
    (
        "It replaces the state that is measured. The command `import` reads the same format.",
        &["POST /commands/restore"],
    ),
    (
        "It ends one session, which the row of `closeSession` measures.",
        &["cli close-session"],
    ),
    ("It only returns an error.", &["GET /commands/restore"]),
    ("Clients cannot send it.", &["error", "deleteContainer"]),
    ("It is valid only in a multi, which has a row with checks.", &["check"]),
    ("It is one step of a login, and has a fixed size.", &["sasl"]),
    (
        "It is another name of a route.",
        &["GET /commands/", "POST /commands/rest", "POST /commands/shed"],
    ),
];

/// The other names of routes below `GET /commands`.
const SHORT_NAMES: &str = "conf config cons crst env envi gtmk icfg isro lead lsnp mntr obsr orst rest snap srst srvr \
    stat stmk sysp wchc wchp wchs";

#[test]
fn everything_has_either_a_row_or_a_reason() {
    let mut omitted = BTreeSet::new();
    for (_, names) in OMITTED {
        omitted.extend(names.iter().map(|&name| name.to_owned()));
    }
    omitted.extend(SHORT_NAMES.split(' ').map(|name| format!("GET /commands/{name}")));

    let unmeasured: BTreeSet<String> = all_names().into_iter().filter(|name| !has_row(name)).collect();
    let missing: Vec<_> = unmeasured.difference(&omitted).collect();
    assert!(missing.is_empty(), "add a row or a reason for {missing:?}");
    let outdated: Vec<_> = omitted.difference(&unmeasured).collect();
    assert!(outdated.is_empty(), "remove the reason for {outdated:?}");
}

/// Returns the names of all commands, routes and opcodes.
fn all_names() -> Vec<String> {
    let mut names = admin::routes("/commands");
    names.extend(OpCode::ALL.iter().map(|op| op.name().to_owned()));
    names.extend(
        shell::operations::COMMANDS
            .iter()
            .map(|spec| format!("cli {}", spec.name)),
    );
    for parent in command::definition()
        .get_subcommands()
        .filter(|parent| !parent.is_hide_set())
    {
        let name = parent.get_name();
        if !parent.is_subcommand_required_set() {
            names.push(name.to_owned());
        }
        names.extend(
            parent
                .get_subcommands()
                .map(|child| format!("{name} {}", child.get_name())),
        );
    }
    names
}

fn has_row(name: &str) -> bool {
    let mut rows: Vec<&str> = offline::LINES.to_vec();
    for (_, lines) in commands::GROUPS {
        rows.extend(lines.iter().copied().flatten().map(|(line, _)| line));
    }
    rows.extend(routes::SHARED);
    rows.extend(routes::OWN.iter().map(|(request, _)| request));
    rows.extend(opcodes::ROWS.iter().map(|(op, ..)| op.name()));
    rows.extend(opcodes::SESSION_OPCODES.map(OpCode::name));

    rows.iter().any(|row| {
        let row = row.replace(" --backup backup", "");
        row.strip_prefix(name)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '?']))
    })
}

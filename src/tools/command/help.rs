//! Groups the commands in `ringkeeper --help`. clap has headings only for options.

use clap::Command;

/// Each heading, with the names of its commands.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Run servers", &["server", "dev", "proxy", "check-config"]),
    (
        "Operate an ensemble",
        &["status", "reconfig", "transfer-leader", "drain", "rebalance"],
    ),
    (
        "Back up, recover and migrate data",
        &[
            "backup", "verify", "restore", "repair", "recover", "detach", "import", "export",
        ],
    ),
    (
        "Use znodes and recipes",
        &[
            "cli",
            "lock",
            "elect",
            "semaphore",
            "barrier",
            "counter",
            "queue",
            "topic",
            "discover",
            "group",
            "config",
        ],
    ),
    ("Measure and diagnose", &["bench", "tune", "doctor"]),
    ("Other commands", &["completions", "version", "help"]),
];
/// The description of `help`. clap adds that command only while it parses, so the description cannot be looked up.
const ABOUT_HELP: &str = "Print this message, or the help of a command";
const NAME_WIDTH: usize = 17;
/// With the indentation and the name, a line has at most 80 columns.
const ABOUT_WIDTH: usize = 61;

/// Replaces the list of commands in the help of `root`.
pub(crate) fn group_commands(root: Command) -> Command {
    let header = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();
    let line_break = format!("\n  {:NAME_WIDTH$}", "");

    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for name in names {
            let about = match root.find_subcommand(name).and_then(Command::get_about) {
                Some(about) => about.to_string(),
                None => ABOUT_HELP.to_owned(),
            };
            let about = wrap(&about).join(&line_break);
            template += &format!("  {literal}{name:NAME_WIDTH$}{literal:#}{about}\n");
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    root.help_template(template)
}

/// Splits `text` into lines of at most [`ABOUT_WIDTH`] bytes.
fn wrap(text: &str) -> Vec<String> {
    let mut lines = Vec::<String>::new();
    for word in text.split(' ') {
        match lines.last_mut().filter(|line| line.len() + word.len() < ABOUT_WIDTH) {
            Some(line) => line.extend([" ", word]),
            None => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        let mut root = crate::definition().term_width(0);
        let help = root.render_help().to_string();
        assert!(help.contains("\nOperate an ensemble:\n  status           Show"));
        let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
        let mut names: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        names.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, names);
    }
}

//! Generates a man page in roff for every command and subcommand, from the clap definitions.
//!
//! A page has the same content as `--help`. Examples are laid out as in the terminal: the command, with its description
//! indented below.

use std::io;

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};
use proto::VERSION_TEXT;

/// The headings that start the examples in a command's `after_help`.
const EXAMPLES: [&str; 2] = ["Examples:", "Example:"];

/// Returns the file name and text of the pages for `root` and all its subcommands.
pub(crate) fn pages(root: Command) -> io::Result<Vec<(String, String)>> {
    // Pages for the `help` subcommand would duplicate the others.
    let mut root = root.disable_help_subcommand(true);
    root.build();
    let mut pages = Vec::new();
    add(&root, &mut pages)?;
    Ok(pages)
}

/// Adds the pages of `command` and of its visible subcommands.
fn add(command: &Command, pages: &mut Vec<(String, String)>) -> io::Result<()> {
    let source = format!("Ringkeeper {}", env!("CARGO_PKG_VERSION"));
    let man = Man::new(command.clone())
        .date(date())
        .source(source)
        .manual("Ringkeeper");
    pages.push((man.get_filename(), render(&man, command)?));

    for subcommand in visible_subcommands(command) {
        add(subcommand, pages)?;
    }
    Ok(())
}

fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set())
}

/// Returns the text of one page. `man` provides the standard sections.
fn render(man: &Man, command: &Command) -> io::Result<String> {
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let (notes, examples) = split_notes_and_examples(&help);

    let mut text = Vec::new();
    man.render_title(&mut text)?;
    name(command).to_writer(&mut text)?;
    man.render_synopsis_section(&mut text)?;
    man.render_description_section(&mut text)?;
    paragraphs(notes).to_writer(&mut text)?;
    man.render_options_section(&mut text)?;
    if visible_subcommands(command).next().is_some() {
        man.render_subcommands_section(&mut text)?;
    }
    examples_section(examples).to_writer(&mut text)?;

    let text = String::from_utf8(text).expect("help texts are UTF-8");
    Ok(tidied(&text))
}

/// Returns the date of this version.
fn date() -> &'static str {
    let (_, date) = VERSION_TEXT
        .split_once("built on ")
        .expect("ZooKeeper's version format includes a build date");
    &date[.."YYYY-MM-DD".len()]
}

/// Removes the roff definitions that every section repeats, and the doubled line breaks in lists of values.
fn tidied(page: &str) -> String {
    let definitions = ".ie \\n(.g .ds Aq \\(aq\n.el .ds Aq '\n";
    format!(
        "{definitions}{}",
        page.replace(definitions, "").replace(".br\n\n.br\n", ".br\n")
    )
}

/// Returns the NAME section: the one-line summary that `apropos` searches.
fn name(command: &Command) -> Roff {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let sentence = about
        .split_once(". ")
        .map_or(about.trim_end_matches('.'), |(first, _)| first);
    let name = command.get_display_name().unwrap_or_else(|| command.get_name());
    let mut section = Roff::default();
    section
        .control("SH", ["NAME"])
        .text([roman(format!("{name} - {sentence}"))]);
    section
}

/// Splits `after_help` into the notes and the examples.
fn split_notes_and_examples(help: &str) -> (&str, &str) {
    let parts = EXAMPLES.iter().find_map(|heading| help.split_once(heading));
    parts.unwrap_or((help, ""))
}

/// Renders the notes as paragraphs. An indented line starts a new output line.
fn paragraphs(text: &str) -> Roff {
    let mut section = Roff::default();
    for paragraph in text.split("\n\n").filter(|paragraph| !paragraph.trim().is_empty()) {
        section.control("PP", []);
        for line in paragraph.lines() {
            if line.starts_with(' ') {
                section.control("br", []);
            }
            section.text([roman(line.trim())]);
        }
    }
    section
}

/// Renders the EXAMPLES section. In the input, commands are indented by two spaces and their descriptions by more.
fn examples_section(examples: &str) -> Roff {
    let mut section = Roff::default();
    for (number, line) in examples.lines().filter(|line| !line.trim().is_empty()).enumerate() {
        if line.starts_with("   ") {
            section
                .control("RS", ["4"])
                .text([roman(line.trim())])
                .control("RE", []);
        } else {
            if number == 0 {
                section.control("SH", ["EXAMPLES"]);
            } else {
                section.control("PP", []);
            }
            section.text([bold(line.trim())]);
        }
    }
    section
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::CommandLine;

    /// The longest summary that still reads as one line in the output of `apropos`.
    const NAME_LINE_LEN_MAX: usize = 140;

    #[test]
    fn every_command_has_a_page_with_a_short_name_and_its_examples() {
        let pages = pages(CommandLine::command()).unwrap();
        let root = CommandLine::command();

        for command in visible_subcommands(&root) {
            let file = format!("ringkeeper-{}.1", command.get_name());
            let (_, text) = pages
                .iter()
                .find(|(name, _)| *name == file)
                .unwrap_or_else(|| panic!("no {file}"));
            assert!(text.contains("\n.SH EXAMPLES\n"), "{text}");
            let name = text.lines().skip_while(|line| *line != ".SH NAME").nth(1).unwrap();
            assert!(name.len() <= NAME_LINE_LEN_MAX, "{} bytes: {name}", name.len());
        }
    }

    #[test]
    fn a_hidden_command_has_no_page() {
        let pages = pages(CommandLine::command()).unwrap();
        assert!(pages.iter().all(|(name, _)| !name.contains("package-files")));
    }

    #[test]
    fn notes_and_examples_are_split_and_rendered() {
        assert_eq!(
            split_notes_and_examples("Exits with 0.\n\nExamples:\n  ringkeeper"),
            ("Exits with 0.\n\n", "\n  ringkeeper")
        );
        assert_eq!(split_notes_and_examples("Exits with 0."), ("Exits with 0.", ""));
        let text = examples_section("\n  ringkeeper status\n      shows the leader").to_roff();
        assert!(
            text.contains(".SH EXAMPLES\n\\fBringkeeper status\\fR\n.RS 4\nshows the leader\n.RE\n"),
            "{text}"
        );
    }
}

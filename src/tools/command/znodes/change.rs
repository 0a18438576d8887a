//! The kinds of change that the `watch` subcommands of `config`, `discover` and `group` print.

/// What has happened to a setting, an instance or a member.
#[derive(Clone, Copy)]
pub(super) enum Change {
    Added,
    Changed,
    Removed,
}

impl Change {
    /// Returns the character that starts a line of text output.
    pub(crate) fn sign(self) -> char {
        match self {
            Change::Added => '+',
            Change::Changed => '~',
            Change::Removed => '-',
        }
    }

    /// Returns the value of the field `change` in JSON output.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Change::Added => "added",
            Change::Changed => "changed",
            Change::Removed => "removed",
        }
    }
}

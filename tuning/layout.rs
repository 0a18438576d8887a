//! The configured assignment of roles to CPUs, and its text syntax.

use std::fmt;
use std::str::FromStr;

use crate::role::Role;
use crate::topology::parse_cpu_list;

/// The layout that the configuration asks for.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum Layout {
    /// `auto`: one executor per role if there are four CPUs that no other server uses, and otherwise one executor.
    #[default]
    Auto,
    /// `single`: one executor runs every role, on any CPU.
    Single,
    /// `dedicated`: replica, link and log have a core each, and by default all other CPUs serve. Needs four CPUs.
    Dedicated,
    /// An explicit assignment, such as `replica+log=2/link=3/serve=4-7`. A group with only serve gets one executor per
    /// CPU.
    Explicit(Vec<Group>),
}

/// Roles that share an executor, and their CPU. Only a group with just the serve role may have several CPUs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The roles, without repetition.
    pub roles: Vec<Role>,
    /// The CPUs, ascending.
    pub cpus: Vec<usize>,
}

/// The text is not a valid layout.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("auto, single, dedicated, or roles on CPUs as in replica+log=2/link=3/serve=4-7")]
pub struct LayoutParseError;

impl FromStr for Layout {
    type Err = LayoutParseError;

    fn from_str(text: &str) -> Result<Layout, LayoutParseError> {
        match text {
            "auto" => Ok(Layout::Auto),
            "single" => Ok(Layout::Single),
            "dedicated" => Ok(Layout::Dedicated),
            _ => {
                let groups = text.split('/').map(parse_group).collect::<Result<_, _>>()?;
                Ok(Layout::Explicit(groups))
            }
        }
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Layout::Auto => f.write_str("auto"),
            Layout::Single => f.write_str("single"),
            Layout::Dedicated => f.write_str("dedicated"),
            Layout::Explicit(groups) => {
                for (index, group) in groups.iter().enumerate() {
                    let separator = if index == 0 { "" } else { "/" };
                    let roles = joined(&group.roles, "+");
                    let cpus = joined(&group.cpus, ",");
                    write!(f, "{separator}{roles}={cpus}")?;
                }
                Ok(())
            }
        }
    }
}

fn parse_group(text: &str) -> Result<Group, LayoutParseError> {
    let (roles, cpus) = text.split_once('=').ok_or(LayoutParseError)?;
    let roles = roles.split('+').map(parse_role).collect::<Result<Vec<_>, _>>()?;
    let well_formed = cpus
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'-' || byte == b',');
    let cpus = parse_cpu_list(cpus);
    if !well_formed || cpus.is_empty() {
        return Err(LayoutParseError);
    }
    Ok(Group { roles, cpus })
}

fn parse_role(text: &str) -> Result<Role, LayoutParseError> {
    Role::ALL
        .into_iter()
        .find(|role| role.name() == text.trim())
        .ok_or(LayoutParseError)
}

/// Joins items with a separator.
pub(crate) fn joined<T: fmt::Display>(items: &[T], separator: &str) -> String {
    items.iter().map(T::to_string).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_text_round_trips() {
        for text in ["auto", "single", "dedicated", "replica+log=2/link=3/serve=4,5,6"] {
            assert_eq!(text.parse::<Layout>().unwrap().to_string(), text);
        }

        for text in [
            "",
            "both",
            "replica",
            "replica=",
            "replica=x",
            "replica=1,x",
            "boss=1",
            "replica=1//log=2",
        ] {
            assert_eq!(text.parse::<Layout>(), Err(LayoutParseError), "{text:?}");
        }
    }
}

//! Maps an authenticated name, `first[/host][@realm]`, to the identity that ACLs use, by the rules of
//! `security.auth_to_local`.
//!
//! Invariant: a name keeps its full form if no rule applies, or if the rule that applies fails or returns an empty
//! result. Such names therefore stay distinct. ZooKeeper instead uses the identity that the client requests in the
//! first two cases, and an empty one in the third.

use super::rule::{Outcome, Rule};

/// An authenticated name.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Principal<'n> {
    first: &'n str,
    host: Option<&'n str>,
    realm: Option<&'n str>,
}

impl Principal<'_> {
    /// Returns `None` for a malformed name, or one with an empty part.
    fn read(name: &str) -> Option<Principal<'_>> {
        let Some((names, realm)) = name.split_once('@') else {
            return (!name.is_empty()).then_some(Principal {
                first: name,
                host: None,
                realm: None,
            });
        };
        let (first, host) = names
            .split_once('/')
            .map_or((names, None), |(first, host)| (first, Some(host)));
        let is_plain = |part: &str| !part.is_empty() && !part.contains(['/', '@']);
        let is_one = is_plain(first) && host.is_none_or(is_plain) && is_plain(realm);
        is_one.then_some(Principal {
            first,
            host,
            realm: Some(realm),
        })
    }
}

/// The rules that map authenticated names to identities.
#[derive(Clone, Debug)]
pub struct PrincipalMapping {
    rules: Vec<Rule>,
    /// The text of the setting. It is used to compare rule lists.
    text: String,
    /// The default realm, which the rule `DEFAULT` applies to.
    pub realm: Option<String>,
    /// `kerberos.removeHostFromPrincipal`.
    pub removes_host: bool,
    /// `kerberos.removeRealmFromPrincipal`.
    pub removes_realm: bool,
}

impl PartialEq for PrincipalMapping {
    fn eq(&self, other: &PrincipalMapping) -> bool {
        let all = |names: &PrincipalMapping| {
            (
                names.text.clone(),
                names.realm.clone(),
                names.removes_host,
                names.removes_realm,
            )
        };
        all(self) == all(other)
    }
}

impl Default for PrincipalMapping {
    /// Returns the mapping that applies when nothing is configured.
    fn default() -> PrincipalMapping {
        PrincipalMapping::new("DEFAULT").expect("DEFAULT is a valid rule")
    }
}

/// An invalid rule.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct RuleError(String);

impl PrincipalMapping {
    /// Parses a list of rules.
    ///
    /// # Errors
    /// If a rule is invalid, or its regular expression is not supported.
    pub fn new(text: &str) -> Result<PrincipalMapping, RuleError> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let (rule, after) = Rule::parse(rest).map_err(|problem| RuleError(format!("found {rest:?}; {problem}")))?;
            rules.push(rule);
            rest = after.trim_start();
        }
        Ok(PrincipalMapping {
            rules,
            text: text.to_owned(),
            realm: None,
            removes_host: false,
            removes_realm: false,
        })
    }

    /// Describes the rules that ZooKeeper accepts at startup, but that fail for every name.
    pub fn warnings(&self) -> Vec<String> {
        let defects = self
            .rules
            .iter()
            .zip(1..)
            .filter_map(|(rule, number)| Some((number, rule.defect()?)));
        defects
            .map(|(number, defect)| format!("rule {number} {defect}, so its principals keep their full names"))
            .collect()
    }

    /// Returns the identity of an authenticated name, or `None` if the name is malformed.
    pub fn identity(&self, name: &str) -> Option<String> {
        let Principal { first, host, realm } = Principal::read(name)?;
        let Some(realm) = realm else {
            return Some(name.to_owned());
        };
        let parts: Vec<&str> = [realm, first].into_iter().chain(host).collect();
        let outcome = self
            .rules
            .iter()
            .find_map(|rule| rule.apply(&parts, self.realm.as_deref()));
        let Some(Outcome::Mapped(mut identity)) = outcome else {
            return Some(name.to_owned());
        };
        if let Some(host) = host.filter(|_| !self.removes_host) {
            identity += &format!("/{host}");
        }
        if !self.removes_realm {
            identity += &format!("@{realm}");
        }
        Some(identity)
    }
}

/// Fuzz target: parses the first line as rules, and maps the other lines as names.
///
/// # Panics
/// If an identity is empty, which is a bug.
pub fn fuzz_auth_to_local(bytes: &[u8]) {
    let mut lines = std::str::from_utf8(bytes).unwrap_or_default().lines();
    let Ok(names) = PrincipalMapping::new(lines.next().unwrap_or_default()) else {
        return;
    };
    let names = PrincipalMapping {
        removes_host: true,
        removes_realm: true,
        ..names
    };
    for name in lines {
        assert_ne!(names.identity(name).as_deref(), Some(""));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(rules: &str, name: &str) -> Option<String> {
        let names = PrincipalMapping {
            realm: Some("OURS".to_owned()),
            ..PrincipalMapping::new(rules).unwrap()
        };
        names.identity(name)
    }

    #[test]
    fn names_keep_what_no_setting_removes() {
        let names = |removes_host, removes_realm| PrincipalMapping {
            realm: Some("OURS".to_owned()),
            removes_host,
            removes_realm,
            ..PrincipalMapping::new("DEFAULT").unwrap()
        };
        for (name, with_all, alone) in [
            ("bob", "bob", "bob"),
            ("bob@OURS", "bob@OURS", "bob"),
            ("zk/one.example@OURS", "zk/one.example@OURS", "zk"),
            // No rule applies, so the name is unchanged.
            ("bob@THEIRS", "bob@THEIRS", "bob@THEIRS"),
        ] {
            assert_eq!(names(false, false).identity(name).as_deref(), Some(with_all));
            assert_eq!(names(true, true).identity(name).as_deref(), Some(alone));
        }
        for name in ["", "a@b@c", "a/b/c@R", "@R", "a@"] {
            assert_eq!(names(true, true).identity(name), None, "{name}");
        }
    }

    #[test]
    fn hadoops_lower_case_flag_and_groups_in_a_filter_are_accepted() {
        assert_eq!(identity("RULE:[1:$1]/L", "Bob@OURS").as_deref(), Some("bob@OURS"));
        assert_eq!(
            identity("RULE:[1:$1]s/b/X/g/L DEFAULT", "Bob@OURS").as_deref(),
            Some("box@OURS")
        );
        assert_eq!(
            identity("RULE:[1:$1]((al|b)ob)s/(o)/$1w/", "bob@OURS").as_deref(),
            Some("bowb@OURS")
        );
    }

    #[test]
    fn unicode_categories_and_numbers_in_braces_are_accepted() {
        let rules = r"RULE:[1:$1](\p{Lu}\p{L}+\pN\x{41}+)s/(.)/${1}_x/";
        assert_eq!(identity(rules, "\u{c4}b7A@OURS").as_deref(), Some("\u{c4}_xb7A@OURS"));
    }

    #[test]
    fn what_java_reads_differently_is_refused_and_defects_are_reported() {
        for pattern in ["(?!a)b", r"(a)\1", "a*+a", r"\v", "[+--]", r"\p{InGreek}"] {
            let error = PrincipalMapping::new(&format!("RULE:[1:$1]s/{pattern}/x/")).unwrap_err();
            assert!(error.to_string().contains("not supported"), "{pattern}: {error}");
        }
        assert_eq!(
            PrincipalMapping::new("RULE:[1:$2] DEFAULT RULE:[1:$1]s/a/$1/")
                .unwrap()
                .warnings()
                .len(),
            2
        );
    }

    #[test]
    fn the_first_matching_rule_is_used() {
        let rules = "RULE:[2:$1;$2](^admin;.*)s/;.*// RULE:[1:$1@$0](.*@THEIRS)s/@.*/-guest/ DEFAULT";
        assert_eq!(identity(rules, "admin/one@THEIRS").as_deref(), Some("admin/one@THEIRS"));
        assert_eq!(identity(rules, "eve@THEIRS").as_deref(), Some("eve-guest@THEIRS"));
        assert_eq!(identity(rules, "bob@OURS").as_deref(), Some("bob@OURS"));
        assert_eq!(
            identity("RULE:[1:$1@$0]", "bob@OURS").as_deref(),
            Some("bob@OURS"),
            "a result that contains @ is rejected"
        );
        for wrong in [
            "default",
            "RULE:[1:$1",
            "RULE:[x:$1]",
            "RULE:[1:$1](",
            "RULE:[1:$1]s/a/b",
            "RULE:[1:$1]s/a/b/x",
        ] {
            assert!(PrincipalMapping::new(wrong).is_err(), "{wrong}");
        }
    }
}

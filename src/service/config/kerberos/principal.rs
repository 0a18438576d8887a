//! Maps an authenticated name, `first[/host][@realm]`, to the identity that ACLs use, by the rules of
//! `security.auth_to_local`.
//!
//! Invariant: a name keeps its full form if no rule applies, or if the rule that applies fails or returns an empty
//! result. Such names therefore stay distinct. ZooKeeper differs: if no rule applies or the rule fails, it uses the
//! identity that the client requests, and it accepts an empty result.

use super::rule::{Outcome, Rule};

/// An authenticated name.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Principal<'n> {
    first: &'n str,
    host: Option<&'n str>,
    realm: Option<&'n str>,
}

impl Principal<'_> {
    /// Splits a name into its parts. Returns `None` for a malformed name, or one with an empty part.
    fn parse(name: &str) -> Option<Principal<'_>> {
        if name.is_empty() {
            return None;
        }
        let Some((names, realm)) = name.split_once('@') else {
            return Some(Principal {
                first: name,
                host: None,
                realm: None,
            });
        };

        let (first, host) = match names.split_once('/') {
            Some((first, host)) => (first, Some(host)),
            None => (names, None),
        };
        let is_plain = |part: &str| !part.is_empty() && !part.contains(['/', '@']);
        let is_well_formed = is_plain(first) && host.is_none_or(is_plain) && is_plain(realm);
        is_well_formed.then_some(Principal {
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
        self.text == other.text
            && self.realm == other.realm
            && self.removes_host == other.removes_host
            && self.removes_realm == other.removes_realm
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
        let mut warnings = Vec::new();
        for (rule, number) in self.rules.iter().zip(1..) {
            if let Some(defect) = rule.defect() {
                warnings.push(format!(
                    "rule {number} {defect}, so its principals keep their full names"
                ));
            }
        }
        warnings
    }

    /// Returns the identity of an authenticated name, or `None` if the name is malformed.
    pub fn identity(&self, name: &str) -> Option<String> {
        let Principal { first, host, realm } = Principal::parse(name)?;
        let Some(realm) = realm else {
            return Some(name.to_owned());
        };

        let parts = match host {
            Some(host) => vec![realm, first, host],
            None => vec![realm, first],
        };
        let default_realm = self.realm.as_deref();
        let outcome = self.rules.iter().find_map(|rule| rule.apply(&parts, default_realm));
        let Some(Outcome::Mapped(mut identity)) = outcome else {
            return Some(name.to_owned());
        };

        if let Some(host) = host
            && !self.removes_host
        {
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
        let keeping = PrincipalMapping {
            realm: Some("OURS".to_owned()),
            ..PrincipalMapping::new("DEFAULT").unwrap()
        };
        let removing = PrincipalMapping {
            removes_host: true,
            removes_realm: true,
            ..keeping.clone()
        };

        for (name, full, short) in [
            ("bob", "bob", "bob"),
            ("bob@OURS", "bob@OURS", "bob"),
            ("zk/one.example@OURS", "zk/one.example@OURS", "zk"),
            // No rule applies, so the name is unchanged.
            ("bob@THEIRS", "bob@THEIRS", "bob@THEIRS"),
        ] {
            assert_eq!(keeping.identity(name).as_deref(), Some(full));
            assert_eq!(removing.identity(name).as_deref(), Some(short));
        }

        for name in ["", "a@b@c", "a/b/c@R", "@R", "a@"] {
            assert_eq!(removing.identity(name), None, "{name}");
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

        // The first rule names a second component that it does not have. The last one names a group that does not
        // exist.
        let defective = PrincipalMapping::new("RULE:[1:$2] DEFAULT RULE:[1:$1]s/a/$1/").unwrap();
        assert_eq!(defective.warnings().len(), 2);
    }

    #[test]
    fn the_first_matching_rule_is_used() {
        let rules = "RULE:[2:$1;$2](^admin;.*)s/;.*// RULE:[1:$1@$0](.*@THEIRS)s/@.*/-guest/ DEFAULT";
        assert_eq!(identity(rules, "admin/one@THEIRS").as_deref(), Some("admin/one@THEIRS"));
        assert_eq!(identity(rules, "eve@THEIRS").as_deref(), Some("eve-guest@THEIRS"));
        assert_eq!(identity(rules, "bob@OURS").as_deref(), Some("bob@OURS"));
    }

    #[test]
    fn a_name_stays_unchanged_if_the_result_has_a_realm() {
        assert_eq!(
            identity("RULE:[1:$1@$0]", "bob@OURS").as_deref(),
            Some("bob@OURS"),
            "a result that contains @ is rejected"
        );
    }

    #[test]
    fn malformed_rules_are_rejected() {
        for invalid in [
            "default",
            "RULE:[1:$1",
            "RULE:[x:$1]",
            "RULE:[1:$1](",
            "RULE:[1:$1]s/a/b",
            "RULE:[1:$1]s/a/b/x",
        ] {
            assert!(PrincipalMapping::new(invalid).is_err(), "{invalid}");
        }
    }
}

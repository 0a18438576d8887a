//! Parses Java's login configuration (JAAS), as used with ZooKeeper.
//!
//! ```text
//! file     { section }
//! section  name "{" { class flag { key "=" value } ";" } "}" ";"
//! flag     required, requisite, sufficient or optional, in any case
//! ```
//!
//! Names and values are words, or quoted strings with `\"`, `\\`, `\n` and octal escapes. In a value, `${property}`
//! expands to a system property. Comments are `//` and `/* */`. As in Java, a single `/` also starts a line comment, the
//! end of a line closes a string, and the end of the file closes a comment.
//!
//! Invariant: a file that Java rejects is also rejected here, and the error names the line.

use std::collections::BTreeMap;

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// One login module of a section.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Entry {
    /// The name of the Java class.
    pub class: String,
    /// The module's options. If a key occurs twice, the last value is used.
    pub options: BTreeMap<String, String>,
}

/// Sections by name.
pub type Sections = BTreeMap<String, Vec<Entry>>;

/// A syntax error in a login file.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct LoginFileError {
    /// The line number, starting at 1.
    pub line: usize,
    /// A description of the error.
    pub problem: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Token {
    /// A word or a quoted string.
    Text(String),
    /// One of `{ } ; =`.
    Sign(char),
}

/// Parses a login file. `property` looks up a system property.
///
/// # Errors
/// If Java would reject the file.
pub fn parse(text: &str, property: impl Fn(&str) -> Option<String>) -> Result<Sections, LoginFileError> {
    let mut tokens = Tokens {
        rest: text.trim_start_matches('\u{feff}'),
        line: 1,
        property: &property,
    };
    let mut sections = Sections::new();
    while let Some(token) = tokens.next()? {
        let Token::Text(name) = token else {
            return Err(tokens.error("expected the name of a section"));
        };
        tokens.expect('{')?;
        let mut entries = Vec::new();
        while let Some(class) = tokens.text_or('}')? {
            entries.push(tokens.entry(class)?);
        }
        tokens.expect(';')?;
        if sections.insert(name.clone(), entries).is_some() {
            return Err(tokens.error(&format!("the section {name} is defined twice")));
        }
    }
    Ok(sections)
}

struct Tokens<'t> {
    rest: &'t str,
    line: usize,
    property: &'t dyn Fn(&str) -> Option<String>,
}

impl Tokens<'_> {
    fn error(&self, problem: &str) -> LoginFileError {
        LoginFileError {
            line: self.line,
            problem: problem.to_owned(),
        }
    }

    fn entry(&mut self, class: String) -> Result<Entry, LoginFileError> {
        match self.next()? {
            Some(Token::Text(flag)) if FLAGS.iter().any(|known| known.eq_ignore_ascii_case(&flag)) => {}
            _ => return Err(self.error("expected required, requisite, sufficient or optional after the class name")),
        }
        let mut options = BTreeMap::new();
        while let Some(key) = self.text_or(';')? {
            self.expect('=')?;
            match self.next()? {
                Some(Token::Text(value)) => drop(options.insert(key, self.expanded(&value)?)),
                _ => return Err(self.error(&format!("expected a value for {key}; numbers and paths need quotes"))),
            }
        }
        Ok(Entry { class, options })
    }

    /// Like Java, refuses a value that expands to nothing: an unset variable in a start script must not become an empty password.
    fn expanded(&self, value: &str) -> Result<String, LoginFileError> {
        match expand(value, self.property) {
            Ok(text) if text.is_empty() && !value.is_empty() => Err(self.error(&format!("{value} expands to nothing"))),
            expanded => expanded.map_err(|problem| self.error(&problem)),
        }
    }

    fn expect(&mut self, sign: char) -> Result<(), LoginFileError> {
        match self.next()? {
            Some(Token::Sign(found)) if found == sign => Ok(()),
            _ => Err(self.error(&format!("expected {sign:?}"))),
        }
    }

    /// Returns the next word or string, or `None` if the next token is `sign`.
    fn text_or(&mut self, sign: char) -> Result<Option<String>, LoginFileError> {
        match self.next()? {
            Some(Token::Text(text)) => Ok(Some(text)),
            Some(Token::Sign(found)) if found == sign => Ok(None),
            _ => Err(self.error(&format!("expected a name or {sign:?}"))),
        }
    }

    fn skip(&mut self, len: usize) {
        let (skipped, rest) = self.rest.split_at(len);
        self.line += skipped.matches('\n').count();
        self.rest = rest;
    }

    fn skip_blanks(&mut self) {
        loop {
            self.skip(
                self.rest.len()
                    - self
                        .rest
                        .trim_start_matches(|c: char| c <= ' ' || c.is_whitespace())
                        .len(),
            );
            let len = match self.rest.strip_prefix("/*") {
                Some(comment) => comment.find("*/").map(|len| len + "/**/".len()),
                None if self.rest.starts_with('/') => self.rest.find(['\n', '\r']),
                None => return,
            };
            self.skip(len.unwrap_or(self.rest.len()));
        }
    }

    fn next(&mut self) -> Result<Option<Token>, LoginFileError> {
        self.skip_blanks();
        let Some(first) = self.rest.chars().next() else {
            return Ok(None);
        };
        if "{};=".contains(first) {
            self.skip(1);
            return Ok(Some(Token::Sign(first)));
        }
        if first == '"' {
            return self.quoted().map(|text| Some(Token::Text(text)));
        }
        let is_first = starts_word(first);
        let len = self
            .rest
            .find(|c: char| !starts_word(c) && !matches!(c, '0'..='9' | '-' | '.'))
            .unwrap_or(self.rest.len());
        if !is_first {
            return Err(self.error(&format!(
                "unexpected {first:?}; put the text that contains it in quotes"
            )));
        }
        let word = self.rest[..len].to_owned();
        self.skip(len);
        Ok(Some(Token::Text(word)))
    }

    fn quoted(&mut self) -> Result<String, LoginFileError> {
        let mut text = String::new();
        let mut letters = self.rest.char_indices().skip(1).peekable();
        let end = loop {
            match letters.next() {
                None => return Err(self.error("unterminated quoted string")),
                Some((at, '\n' | '\r')) => break at,
                Some((at, '"')) => break at + 1,
                Some((_, '\\')) => {
                    let Some((_, escaped)) = letters.next() else { continue };
                    let mut code = escaped.to_digit(8);
                    for _ in 0..2 {
                        let digit = letters.peek().and_then(|(_, next)| next.to_digit(8));
                        let longer = code
                            .zip(digit)
                            .map(|(code, digit)| code * 8 + digit)
                            .filter(|code| *code < 256);
                        let Some(longer) = longer else { break };
                        code = Some(longer);
                        letters.next();
                    }
                    text.push(code.and_then(char::from_u32).unwrap_or(match escaped {
                        'n' => '\n',
                        't' => '\t',
                        'r' => '\r',
                        'a' => '\x07',
                        'b' => '\x08',
                        'v' => '\x0b',
                        'f' => '\x0c',
                        other => other,
                    }));
                }
                Some((_, letter)) => text.push(letter),
            }
        };
        self.skip(end);
        Ok(text)
    }
}

fn starts_word(c: char) -> bool {
    c.is_ascii_alphabetic() || "_$*".contains(c) || c > '\u{a0}' && !c.is_whitespace()
}

/// Replaces each `${name}` by the system property of that name, and `${/}` by the file separator.
///
/// # Errors
/// If a property is not set.
pub fn expand(text: &str, property: &dyn Fn(&str) -> Option<String>) -> Result<String, String> {
    let unset = |name: &str| format!("the property {name} is not set; set it with -D{name}=VALUE");
    let mut out = String::new();
    let mut rest = text;
    while let Some(begin) = rest.find("${") {
        let (before, behind) = rest.split_at(begin);
        out.push_str(before);
        // `${{…}}` is left for the login module to interpret.
        let (len, inner) = match (behind.starts_with("${{"), behind.find('}')) {
            (true, _) => (behind.find("}}").map_or(behind.len(), |end| end + 2), None),
            (false, Some(end)) => (end + 1, Some(&behind[2..end])),
            (false, None) => (behind.len(), None),
        };
        match inner {
            None => out.push_str(&behind[..len]),
            Some("/") => out.push('/'),
            Some(name) => out.push_str(&property(name).ok_or_else(|| unset(name))?),
        }
        rest = &behind[len..];
    }
    Ok(out + rest)
}

/// Fuzz target: parses arbitrary bytes as a login file.
pub fn fuzz_login_file(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    if let Ok(sections) = parse(text, |_| None) {
        let len: usize = sections
            .values()
            .flatten()
            .map(|entry| entry.class.len() + entry.options.len())
            .sum();
        assert!(len <= text.len(), "the result is not larger than the input");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Sections, LoginFileError> {
        parse(text, |name| (name == "user.home").then(|| "/of/bob".to_owned()))
    }

    #[test]
    fn a_typical_file_is_parsed() {
        let text = r#"
            // ours
            Server { /* who may
                        log in */
                org.apache.zookeeper.server.auth.DigestLoginModule Required
                user_super="adminsecret" user_super="later"
                "user_zk/host@REALM"="a\"b\\c\101" file="${user.home}${/}x ${{not}}";
            };
            Any { a.B required principal=* "${key}"=""; };
            Empty { };"#;
        let sections = read(text).unwrap();
        let [entry] = &sections["Server"][..] else {
            panic!("{sections:?}")
        };
        assert_eq!(entry.class, "org.apache.zookeeper.server.auth.DigestLoginModule");
        let options: Vec<(&str, &str)> = entry.options.iter().map(|(key, value)| (&**key, &**value)).collect();
        let expected = [
            ("file", "/of/bob/x ${{not}}"),
            ("user_super", "later"),
            ("user_zk/host@REALM", "a\"b\\cA"),
        ];
        assert_eq!(options, expected);
        assert_eq!(sections["Empty"], []);
        assert_eq!(
            sections["Any"][0].options,
            [("${key}".into(), "".into()), ("principal".into(), "*".into())].into()
        );
    }

    #[test]
    fn unusual_forms_that_java_accepts_are_accepted() {
        for text in [
            "// a\rA { a.B required b=\"€\"; };",
            "/ a\nA { a.B required b=€; };\x1a",
            "/*/ a */ A { a.B required b=\"€\n; }; /* no end",
        ] {
            assert_eq!(read(text).expect(text)["A"][0].options["b"], "€");
        }
    }

    #[test]
    fn what_java_refuses_is_refused_with_its_line() {
        for (text, line) in [
            ("Server { a.B required }", 1),
            ("Server { a.B required; }", 1),
            ("Server { a.B required\n\n a=1; };", 3),
            ("# comment", 1),
            ("Server { a.B needed; };", 1),
            ("A { };\nA { };", 2),
            ("A { a.B required b=\"${no.such}\"; };", 1),
            ("A { a.B required b=\"c\n\"; };", 2),
            ("A { a.B required b=c, d=e; };", 1),
        ] {
            assert_eq!(read(text).map_err(|error| error.line), Err(line), "{text}");
        }
    }
}

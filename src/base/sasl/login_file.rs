//! Parses Java's login configuration (JAAS), as used with ZooKeeper.
//!
//! ```text
//! file     { section }
//! section  name "{" { class flag { key "=" value } ";" } "}" ";"
//! flag     required, requisite, sufficient or optional, in any case
//! ```
//!
//! Names and values are words, or quoted strings with `\"`, `\\`, `\n` and octal escapes. In a value, `${property}`
//! expands to a system property. Comments are `//` and `/* */`. As in Java, a single `/` also starts a line comment,
//! the end of a line closes a string, and the end of the file closes a comment.
//!
//! Invariant: a file that Java rejects is also rejected here, and the error names the line.

use std::collections::BTreeMap;
use std::iter::Peekable;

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

/// A text refers to a system property that is not set.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the property {name} is not set; set it with -D{name}=VALUE")]
pub struct UnsetProperty {
    name: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Token {
    /// A word or a quoted string.
    Text(String),
    /// One of `{ } ; =`.
    Punctuation(char),
}

/// Parses a login file. `property` looks up a system property.
///
/// # Errors
/// If Java would reject the file, or a name or a value contains U+FFFD, which a decoder writes for invalid bytes.
pub fn parse(text: &str, property: impl Fn(&str) -> Option<String>) -> Result<Sections, LoginFileError> {
    let mut tokens = Tokens {
        rest: text,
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
        while let Some(class) = tokens.text_unless('}')? {
            entries.push(tokens.entry(class)?);
        }
        tokens.expect(';')?;
        let earlier = sections.insert(name.clone(), entries);
        if earlier.is_some() {
            return Err(tokens.error(&format!("the section {name} is defined twice")));
        }
    }
    Ok(sections)
}

/// A parser that reads the tokens of a login file from the front.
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

    /// Parses the rest of a login module after its `class`, up to the semicolon.
    fn entry(&mut self, class: String) -> Result<Entry, LoginFileError> {
        match self.next()? {
            Some(Token::Text(flag)) if FLAGS.iter().any(|known| known.eq_ignore_ascii_case(&flag)) => {}
            _ => return Err(self.error("expected required, requisite, sufficient or optional after the class name")),
        }
        let mut options = BTreeMap::new();
        while let Some(key) = self.text_unless(';')? {
            self.expect('=')?;
            let Some(Token::Text(value)) = self.next()? else {
                return Err(self.error(&format!("expected a value for {key}; numbers and paths need quotes")));
            };
            options.insert(key, self.expanded(&value)?);
        }
        Ok(Entry { class, options })
    }

    /// Expands the properties in a value. Like Java, it refuses a value that expands to nothing: an unset variable in a
    /// start script must not become an empty password.
    fn expanded(&self, value: &str) -> Result<String, LoginFileError> {
        let text = expand(value, self.property).map_err(|error| self.error(&error.to_string()))?;
        if text.is_empty() && !value.is_empty() {
            return Err(self.error(&format!("{value} expands to nothing")));
        }
        Ok(text)
    }

    fn expect(&mut self, punctuation: char) -> Result<(), LoginFileError> {
        match self.next()? {
            Some(Token::Punctuation(found)) if found == punctuation => Ok(()),
            _ => Err(self.error(&format!("expected {punctuation:?}"))),
        }
    }

    /// Returns the next word or string, or `None` if the next token is `punctuation`.
    fn text_unless(&mut self, punctuation: char) -> Result<Option<String>, LoginFileError> {
        match self.next()? {
            Some(Token::Text(text)) => Ok(Some(text)),
            Some(Token::Punctuation(found)) if found == punctuation => Ok(None),
            _ => Err(self.error(&format!("expected a name or {punctuation:?}"))),
        }
    }

    fn skip(&mut self, len: usize) {
        let (skipped, rest) = self.rest.split_at(len);
        self.line += skipped.matches('\n').count();
        self.rest = rest;
    }

    /// Skips white space and comments.
    fn skip_blanks(&mut self) {
        loop {
            let trimmed = self
                .rest
                .trim_start_matches(|character: char| character <= ' ' || character.is_whitespace());
            self.skip(self.rest.len() - trimmed.len());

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
            return Ok(Some(Token::Punctuation(first)));
        }
        if first == '"' {
            let text = self.quoted()?;
            return self.text_token(text).map(Some);
        }
        if !starts_word(first) {
            let problem = format!("unexpected {first:?}; put the text that contains it in quotes");
            return Err(self.error(&problem));
        }

        let end = self.rest.find(|character| !continues_word(character));
        let len = end.unwrap_or(self.rest.len());
        let word = self.rest[..len].to_owned();
        self.skip(len);
        self.text_token(word).map(Some)
    }

    /// Rejects text that had invalid bytes, because different passwords would become equal.
    fn text_token(&self, text: String) -> Result<Token, LoginFileError> {
        if text.contains(char::REPLACEMENT_CHARACTER) {
            return Err(self.error("found bytes that are not UTF-8; save the file as UTF-8"));
        }
        Ok(Token::Text(text))
    }

    /// Parses the quoted string at the front, and resolves its escapes. The end of the line also closes it.
    fn quoted(&mut self) -> Result<String, LoginFileError> {
        let mut text = String::new();
        let mut characters = self.rest.char_indices().skip(1).peekable();
        let end = loop {
            match characters.next() {
                None => return Err(self.error("unterminated quoted string")),
                Some((at, '\n' | '\r')) => break at,
                Some((at, '"')) => break at + 1,
                Some((_, '\\')) => {
                    let Some((_, escaped)) = characters.next() else {
                        continue;
                    };
                    text.push(unescape(escaped, &mut characters));
                }
                Some((_, character)) => text.push(character),
            }
        };
        self.skip(end);
        Ok(text)
    }
}

/// Returns the character for an escape that starts with `first`. An octal escape takes up to two more `characters`.
fn unescape(first: char, characters: &mut Peekable<impl Iterator<Item = (usize, char)>>) -> char {
    let Some(mut code) = first.to_digit(8) else {
        return match first {
            'n' => '\n',
            't' => '\t',
            'r' => '\r',
            'a' => '\x07',
            'b' => '\x08',
            'v' => '\x0b',
            'f' => '\x0c',
            other => other,
        };
    };
    for _ in 0..2 {
        let Some(digit) = characters.peek().and_then(|(_, next)| next.to_digit(8)) else {
            break;
        };
        let longer = code * 8 + digit;
        if longer > u32::from(u8::MAX) {
            break;
        }
        code = longer;
        characters.next();
    }
    char::from(code as u8)
}

fn starts_word(character: char) -> bool {
    let is_beyond_ascii = character > '\u{a0}' && !character.is_whitespace();
    character.is_ascii_alphabetic() || "_$*".contains(character) || is_beyond_ascii
}

fn continues_word(character: char) -> bool {
    starts_word(character) || matches!(character, '0'..='9' | '-' | '.')
}

/// Replaces each `${name}` by the system property of that name, and `${/}` by the file separator.
///
/// # Errors
/// If a property is not set.
pub fn expand(text: &str, property: &dyn Fn(&str) -> Option<String>) -> Result<String, UnsetProperty> {
    let mut out = String::new();
    let mut rest = text;
    while let Some(begin) = rest.find("${") {
        let (before, reference) = rest.split_at(begin);
        out.push_str(before);

        if reference.starts_with("${{") {
            // `${{…}}` is left for the login module to interpret.
            let len = reference.find("}}").map_or(reference.len(), |end| end + "}}".len());
            out.push_str(&reference[..len]);
            rest = &reference[len..];
            continue;
        }
        let Some((name, after)) = reference["${".len()..].split_once('}') else {
            return Ok(out + reference);
        };
        match name {
            "/" => out.push('/'),
            _ => {
                let value = property(name).ok_or_else(|| UnsetProperty { name: name.to_owned() })?;
                out.push_str(&value);
            }
        }
        rest = after;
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
    fn only_a_comment_may_have_invalid_bytes() {
        read("// caf\u{fffd}\nA { b required /* \u{fffd} */ c=\"d\"; };").unwrap();

        let error = read("A {\nb required c=\"caf\u{fffd}\"; };").unwrap_err().to_string();
        assert!(error.starts_with("line 2: found bytes that are not UTF-8"), "{error}");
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

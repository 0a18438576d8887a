//! Reads PEM files, and tolerates the changes that editors, templates and `cat` make to them.
//!
//! It accepts a byte order mark, CRLF, indentation, any text between sections, and a missing line break between two
//! sections. A section that is commented out is skipped.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

const DASHES: &str = "-----";
const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
/// `cat` leaves the mark of each further file in the middle of the text, where the decoder keeps it.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// The part of a file from a `BEGIN` line to its `END` line.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Section {
    pub label: String,
    pub contents: Vec<u8>,
}

/// Why a file cannot be read. A number is the line on which the section begins.
#[derive(PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum PemError {
    #[error("the section at line {0} has no END line")]
    Truncated(usize),
    #[error("the section at line {0} is not valid base64")]
    Base64(usize),
    #[error("the key at line {0} has OpenSSL's legacy encryption (DEK-Info); convert it with `openssl pkcs8 -topk8`")]
    LegacyEncryption(usize),
}

/// Returns the sections of a file, in order.
pub(super) fn sections(file: &[u8]) -> Result<Vec<Section>, PemError> {
    let text = user_file::lossy_text(file);
    let mut parts = text.split(BEGIN);
    let mut before = parts.next().unwrap_or_default();
    let mut sections = Vec::new();
    let mut line = 1;
    for part in parts {
        line += before.matches('\n').count();
        if starts_section(before) {
            sections.push(section(part, line)?);
        }
        before = part;
    }
    Ok(sections)
}

/// Whether the [`BEGIN`] marker that follows the text `before` starts a section. The marker must be first on its line,
/// or directly follow an `END` marker.
fn starts_section(before: &str) -> bool {
    let prefix = before.rsplit(['\n', '\r']).next().unwrap_or_default();
    let prefix = prefix.trim_matches(|char: char| char.is_whitespace() || char == BYTE_ORDER_MARK);
    let is_end_line = prefix.starts_with(END) && prefix.ends_with(DASHES);
    prefix.is_empty() || is_end_line
}

/// Reads the text that follows [`BEGIN`].
fn section(text: &str, line: usize) -> Result<Section, PemError> {
    let (label, rest) = text.split_once(DASHES).ok_or(PemError::Truncated(line))?;
    let (body, _) = rest.split_once(END).ok_or(PemError::Truncated(line))?;
    if body.contains("DEK-Info:") {
        return Err(PemError::LegacyEncryption(line));
    }
    let contents = STANDARD
        .decode(body.split_whitespace().collect::<String>())
        .map_err(|_| PemError::Base64(line))?;
    Ok(Section {
        label: label.to_owned(),
        contents,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN A-----\nAQID\nBA==\n-----END A-----\n";

    #[test]
    fn layout_does_not_change_the_sections() {
        let commented = format!("# {}\n", ONE.replace('\n', "\n# "));
        for (text, count) in [
            (format!("\u{feff}{ONE}\u{feff}{ONE}"), 2),
            (ONE.replace('\n', "\r\n\t "), 1),
            (ONE.trim_end().repeat(3), 3),
            (format!("{commented}{ONE}"), 1),
        ] {
            let found = sections(text.as_bytes()).unwrap();
            assert_eq!(found.len(), count, "{text}");
            for section in found {
                assert_eq!(section.label, "A", "{text}");
                assert_eq!(section.contents, [1, 2, 3, 4], "{text}");
            }
        }
    }

    #[test]
    fn damage_is_reported_with_its_line() {
        let read = |second: &str| sections(format!("{ONE}{second}{ONE}").as_bytes());
        assert_eq!(read("-----BEGIN A-----\nAQID\n"), Err(PemError::Truncated(5)));
        assert_eq!(read(&ONE.replace('Q', "?")), Err(PemError::Base64(5)));
        assert_eq!(
            read(&ONE.replace("AQID", "DEK-Info: x")),
            Err(PemError::LegacyEncryption(5))
        );
    }
}

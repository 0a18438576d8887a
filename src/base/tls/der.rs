//! Minimal DER support, without a schema: tags, lengths and contents.

use x509_parser::asn1_rs::{FromBer as _, Header, Length, ToDer as _};

/// The tag of an `INTEGER`.
pub(super) const INTEGER: u8 = 2;
/// The tag of an `OCTET STRING`.
pub(super) const OCTETS: u8 = 4;
/// The tag of a `SEQUENCE`.
pub(super) const SEQUENCE: u8 = 0x30;
/// The tag bit of an element that contains other elements.
pub(super) const CONSTRUCTED: u8 = 0x20;
/// The maximum nesting depth. A certificate inside an OCSP response adds eight levels to the response's own.
const DEPTH_MAX: usize = 32;

/// Returns the contents of the first element of `der`, and the bytes after it. Returns `None` if the element is
/// truncated, or does not state its length.
pub(super) fn split(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, header) = Header::from_ber(der).ok()?;
    rest.split_at_checked(header.length().definite().ok()?)
}

/// Returns whether every element has its declared length and none is nested deeper than [`DEPTH_MAX`]. This guards
/// parsers that allocate the declared length up front.
pub(super) fn is_whole(der: &[u8]) -> bool {
    fn fits(mut der: &[u8], depth: usize) -> bool {
        while let [tag, ..] = der {
            let Some((contents, rest)) = split(der) else {
                return false;
            };
            let has_elements = tag & CONSTRUCTED != 0;
            if has_elements && (depth == DEPTH_MAX || !fits(contents, depth + 1)) {
                return false;
            }
            der = rest;
        }
        true
    }
    fits(der, 0)
}

/// Encodes an element whose contents are the concatenation of `parts`.
pub(super) fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let contents = parts.concat();
    let mut der = vec![tag];
    let written = Length::Definite(contents.len()).write_der_header(&mut der);
    written.expect("a vector accepts every write");
    der.extend(contents);
    der
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_round_trip() {
        for len in [0, 1, 127, 128, 255, 256, 40_000, 70_000] {
            let contents = vec![7; len];
            let mut der = element(OCTETS, &[&contents[..len / 2], &contents[len / 2..]]);
            assert!(split(&der[..der.len() - 1]).is_none());
            der.push(9);
            assert_eq!(split(&der), Some((&contents[..], &[9][..])));
        }
        assert_eq!(element(SEQUENCE, &[&element(INTEGER, &[&[3]])]), [0x30, 3, 2, 1, 3]);
    }

    #[test]
    fn wrong_lengths_and_deep_nesting_are_detected() {
        let null = [5, 0];
        let nested = |levels: usize| (0..levels).fold(null.to_vec(), |inner, _| element(SEQUENCE, &[&inner]));
        assert!(is_whole(&nested(DEPTH_MAX)));
        assert!(!is_whole(&nested(DEPTH_MAX + 1)));

        assert!(
            is_whole(&[SEQUENCE, 4, OCTETS, 2, OCTETS, 9]),
            "the contents of an octet string are not inspected"
        );
        let inner_byte_missing = [SEQUENCE, 2, OCTETS, 1];
        let huge_inner_length = [SEQUENCE, 6, OCTETS, 0x84, 2, 0xe9, 0x30, 0x82];
        let length_missing = [SEQUENCE];
        let contents_missing = [OCTETS, 1];
        for claimed in [
            &inner_byte_missing[..],
            &huge_inner_length,
            &length_missing,
            &contents_missing,
        ] {
            assert!(!is_whole(claimed), "{claimed:?}");
        }
    }
}

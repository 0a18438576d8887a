//! Searches paths eight bytes at a time.
//!
//! Every write scans its path several times. Paths are too short for the vectorised loops of the compiler and of the
//! standard library, which handle them byte by byte.
//!
//! A *word* is eight bytes as a big-endian number, so its last byte is its lowest. A *mask* marks bytes of a word by
//! their highest bits. Its lowest mark is exact, but a carry or a borrow from that byte may also mark higher ones.

const WORD_LEN: usize = size_of::<u64>();

/// Returns whether a path that starts with '/' is certainly valid: it is printable ASCII, and no '/' is last or
/// followed by '/' or '.'. Nearly all paths pass, unless they are too short to be worth it.
pub(super) fn is_plain(path: &[u8]) -> bool {
    let Some(last_start) = path.len().checked_sub(WORD_LEN + 1) else {
        return false;
    };

    // The last word may overlap the one before it.
    let mut suspects = suspects_after(path, last_start);
    let mut start = 0;
    while start < last_start {
        suspects |= suspects_after(path, start);
        start += WORD_LEN;
    }
    suspects == 0 && path.last() != Some(&b'/')
}

/// Returns the position of the last '/'.
#[inline]
pub(super) fn last_slash(path: &[u8]) -> Option<usize> {
    let mut rest = path;
    while let Some((before, word)) = rest.split_last_chunk() {
        let slashes = zero_bytes(u64::from_be_bytes(*word) ^ repeated(b'/'));
        if slashes != 0 {
            let bytes_after = (slashes.trailing_zeros() / u8::BITS) as usize;
            return Some(rest.len() - 1 - bytes_after);
        }
        rest = before;
    }
    rest.iter().rposition(|&byte| byte == b'/')
}

/// Returns whether `path` contains a NUL.
pub(super) fn has_nul(path: &[u8]) -> bool {
    let Some(last) = path.last_chunk() else {
        return path.contains(&0);
    };
    let is_in = |word: &[u8; WORD_LEN]| zero_bytes(u64::from_be_bytes(*word)) != 0;
    let (words, _) = path.as_chunks();
    is_in(last) || words.iter().any(is_in)
}

/// Returns the mask of those among the eight bytes after `start` that are not printable ASCII, or are a '/' or '.'
/// after a '/'.
#[inline]
fn suspects_after(path: &[u8], start: usize) -> u64 {
    let window = &path[start..][..=WORD_LEN];
    let previous = first_word(window);
    let word = first_word(&window[1..]);

    let below_space = word.wrapping_sub(repeated(b' '));
    let above_tilde = word.wrapping_add(repeated(1)) | word;
    let unprintable = (below_space | above_tilde) & repeated(0x80);

    // '.' differs from '/' only in its lowest bit.
    let not_slash_or_dot = (word | repeated(1)) ^ repeated(b'/');
    let not_after_slash = previous ^ repeated(b'/');
    unprintable | zero_bytes(not_slash_or_dot | not_after_slash)
}

#[inline]
fn first_word(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(*bytes.first_chunk().expect("the caller passes at least a word"))
}

/// Returns the mask of the bytes that are zero.
#[inline]
fn zero_bytes(word: u64) -> u64 {
    word.wrapping_sub(repeated(1)) & !word & repeated(0x80)
}

/// Returns the word that consists only of `byte`.
#[inline]
const fn repeated(byte: u8) -> u64 {
    u64::from_be_bytes([byte; WORD_LEN])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_matches_bytewise_scan(path: &[u8]) {
        assert_eq!(
            last_slash(path),
            path.iter().rposition(|&byte| byte == b'/'),
            "{path:?}"
        );
        assert_eq!(has_nul(path), path.contains(&0), "{path:?}");

        let is_printable = path.iter().all(|byte| (b' '..=b'~').contains(byte));
        let has_suspect_component = path.windows(2).any(|pair| pair == b"//" || pair == b"/.");
        let expected = path.len() > WORD_LEN && is_printable && !has_suspect_component && !path.ends_with(b"/");
        assert_eq!(is_plain(path), expected, "{path:?}");
    }

    #[test]
    fn any_byte_at_any_position_gives_the_same_result_as_a_bytewise_scan() {
        for len in 2..=3 * WORD_LEN + 2 {
            for at in 1..len {
                for previous in [b'a', b'/', b'.', 0, 0xff] {
                    for byte in 0..=u8::MAX {
                        let mut path = alloc::vec![b'a'; len];
                        path[at - 1] = previous;
                        path[at] = byte;
                        path[0] = b'/';
                        assert_matches_bytewise_scan(&path);
                    }
                }
            }
        }
    }
}

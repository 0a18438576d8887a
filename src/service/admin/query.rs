//! Reads the parameters in the query string of a request.

use std::borrow::Cow;

use ids::Zxid;

/// Returns the decoded value of the first parameter called `name`.
pub(super) fn parameter<'q>(query: &'q str, name: &str) -> Option<Cow<'q, str>> {
    let mut pairs = form_urlencoded::parse(query.as_bytes());
    pairs.find(|(key, _)| key == name).map(|(_, value)| value)
}

/// Like [`parameter`], for a zxid such as `0x5`.
pub(super) fn zxid_parameter(query: &str, name: &str) -> Option<Zxid> {
    let value = parameter(query, name)?;
    let digits = value.strip_prefix("0x")?;
    u64::from_str_radix(digits, 16).ok().map(Zxid::from_u64)
}

/// Returns whether the parameter `name` has the value `expected`, in any case.
pub(super) fn has_value(query: &str, name: &str, expected: &str) -> bool {
    parameter(query, name).is_some_and(|value| value.eq_ignore_ascii_case(expected))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_found_by_their_whole_name_and_decoded() {
        let query = "zxids=1&zxid=0x1f&mask=%2D1&mask=2&streaming=False";
        assert_eq!(zxid_parameter(query, "zxid"), Some(Zxid::from_u64(0x1f)));
        assert_eq!(parameter(query, "mask").as_deref(), Some("-1"));
        assert_eq!(parameter(query, "stream"), None);
        assert!(has_value(query, "streaming", "false"));
    }
}

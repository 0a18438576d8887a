//! Adds a znode's data to the JSON output of a recipe, without losing a byte.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

/// Adds `data` to `object`: in the field `name` if it is UTF-8, and otherwise in the field `base64`, as `cli export`
/// does.
pub(super) fn with_data(mut object: Value, name: &str, data: &[u8]) -> Value {
    match str::from_utf8(data) {
        Ok(text) => object[name] = text.into(),
        Err(_) => object["base64"] = STANDARD.encode(data).into(),
    }
    object
}

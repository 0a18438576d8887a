//! Service instances, in the JSON format of Curator's x-discovery. The serverset and nerve formats can also be read.
//!
//! Invariant: an unreadable instance is skipped and does not affect the others. Payloads are passed through unchanged,
//! so no Java class is needed to read them.
//!
//! Curator casts each payload to the application's class, and fails for the whole service if one does not fit. A weight
//! is therefore stored in a field of its own, which Curator ignores.

use std::borrow::{Borrow, Cow};

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

/// The maximum weight. It is limited because each unit of weight uses memory.
pub const WEIGHT_MAX: u32 = 1000;
/// The maximum length of a URI, in bytes. HTTP servers accept far less.
const URI_LEN_MAX: usize = 64 << 10;
/// The characters of an address other than letters and digits. None of them ends a value in a configuration file.
const ADDRESS_PUNCTUATION: &str = ".-_:%/[]";

/// A service instance. The field names and their order are Curator's.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Instance {
    /// The name of the service.
    #[serde(default)]
    pub name: String,
    /// The instance id, unique within the service.
    #[serde(default)]
    pub id: String,
    /// The host name or IP address.
    #[serde(default)]
    pub address: Option<String>,
    /// The plaintext port.
    #[serde(default, deserialize_with = "deserialize_port")]
    pub port: Option<u16>,
    /// The TLS port.
    #[serde(default, deserialize_with = "deserialize_port")]
    pub ssl_port: Option<u16>,
    /// Arbitrary application data.
    #[serde(default)]
    pub payload: Value,
    /// The registration time, in ms since the Unix epoch.
    #[serde(default, rename = "registrationTimeUTC")]
    pub registration_time: i64,
    /// The lifetime of the registration, such as `DYNAMIC`.
    #[serde(default = "default_service_type")]
    pub service_type: String,
    /// The template for the instance's URI.
    #[serde(default)]
    pub uri_spec: Option<UriSpec>,
    /// Whether the instance accepts traffic. Curator writes this field only if the application asks for it.
    #[serde(default = "enabled_by_default", skip_serializing_if = "is_true")]
    pub enabled: bool,
}

/// A URI template.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct UriSpec {
    /// The parts, in order.
    #[serde(default)]
    pub parts: Vec<Part>,
}

/// A part of a URI template: literal text or a variable.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Part {
    /// The text, or the name of the variable.
    pub value: String,
    /// Whether `value` names a variable.
    pub variable: bool,
}

/// The data of a serverset or nerve znode.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ServersetMember {
    #[serde(default)]
    service_endpoint: Option<Endpoint>,
    #[serde(default)]
    status: Option<String>,
    #[serde(flatten)]
    nerve: Option<Endpoint>,
}

#[derive(Debug, Deserialize)]
struct Endpoint {
    host: String,
    port: u16,
    #[serde(default)]
    weight: Option<u64>,
}

/// An instance with the weight that is stored next to its fields.
#[derive(Deserialize, Serialize)]
struct Weighted<I> {
    #[serde(flatten)]
    instance: I,
    #[serde(default)]
    weight: Value,
}

fn default_service_type() -> String {
    "DYNAMIC".to_owned()
}

fn enabled_by_default() -> bool {
    true
}

/// Returns the flag. serde passes the field by reference.
fn is_true(flag: &impl Borrow<bool>) -> bool {
    *flag.borrow()
}

/// Deserializes a port. Like Curator, it also accepts a number in quotes.
fn deserialize_port<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u16>, D::Error> {
    let value = Value::deserialize(from)?;
    let number = match &value {
        Value::Null => return Ok(None),
        Value::String(text) => text.trim().parse().ok(),
        number => number.as_u64().and_then(|number| u16::try_from(number).ok()),
    };
    number
        .map(Some)
        .ok_or_else(|| serde::de::Error::custom(format!("{value} is not a valid port")))
}

impl Instance {
    /// Creates an instance with only a service name and an id.
    pub fn new(name: &str, id: &str) -> Instance {
        Instance {
            name: name.to_owned(),
            id: id.to_owned(),
            address: None,
            port: None,
            ssl_port: None,
            payload: Value::Null,
            registration_time: 0,
            service_type: default_service_type(),
            uri_spec: None,
            enabled: true,
        }
    }

    /// Decodes the data of the service's znode named `id`. If it has a weight and no payload, the payload becomes
    /// `{"weight": N}`.
    ///
    /// # Errors
    /// If the data is not in a known format, or the instance is [invalid](Instance::validate).
    pub fn read(id: &str, data: &[u8]) -> Result<Instance, String> {
        let instance = Instance::decode(id, data)?;
        instance.validate()?;
        Ok(instance)
    }

    /// Checks the address and the URI, which clients print in lists and write into configuration files.
    ///
    /// # Errors
    /// If the address has a character that no host name or IP address has, or the URI has white space, a control
    /// character, or more than 64 KiB.
    pub fn validate(&self) -> Result<(), String> {
        let address = self.address.as_deref().unwrap_or_default();
        let is_of_address = |character: char| character.is_alphanumeric() || ADDRESS_PUNCTUATION.contains(character);
        if let Some(character) = address.chars().find(|character| !is_of_address(*character)) {
            return Err(format!(
                "its address contains {character:?}; use a host name or an IP address"
            ));
        }

        // A template can repeat a long variable many times, so the URI is checked before it is built.
        let mut uri_len = 0;
        for part in self.uri_spec.iter().flat_map(|spec| &spec.parts) {
            let text = self.text_of(part);
            uri_len += text.len();
            if uri_len > URI_LEN_MAX {
                return Err(format!("its URI is longer than {URI_LEN_MAX} bytes"));
            }
            let ends_uri = |character: &char| character.is_whitespace() || character.is_control();
            if let Some(character) = text.chars().find(ends_uri) {
                return Err(format!("its URI contains {character:?}; remove or percent-encode it"));
            }
        }
        Ok(())
    }

    fn decode(id: &str, data: &[u8]) -> Result<Instance, String> {
        if let Some(instance) = Instance::read_serverset(id, data) {
            return Ok(instance);
        }

        let Weighted::<Instance> { mut instance, weight } =
            serde_json::from_slice(data).map_err(|error| error.to_string())?;
        if instance.payload.is_null() && weight.is_u64() {
            instance.payload = json!({ "weight": weight });
        }
        // The znode's name overrides the id in the data.
        Ok(Instance {
            id: id.to_owned(),
            ..instance
        })
    }

    /// Decodes the serverset and nerve formats. Returns `None` for any other data.
    fn read_serverset(id: &str, data: &[u8]) -> Option<Instance> {
        let member: ServersetMember = serde_json::from_slice(data).ok()?;
        let Endpoint { host, port, weight } = member.service_endpoint.or(member.nerve)?;
        // These formats do not name the service.
        let service = "";
        Some(Instance {
            address: Some(host),
            port: Some(port),
            payload: weight.map_or(Value::Null, |weight| json!({ "weight": weight })),
            // An instance that is starting or stopping must not get traffic.
            enabled: member.status.is_none_or(|status| status == "ALIVE"),
            ..Instance::new(service, id)
        })
    }

    /// Encodes the instance as Curator does.
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings and numbers always serialize")
    }

    /// Encodes an instance that has no payload, together with a load-balancing weight.
    pub fn to_weighted_json(&self, weight: u32) -> Vec<u8> {
        let weighted = Weighted {
            instance: self,
            weight: weight.into(),
        };
        serde_json::to_vec(&weighted).expect("strings and numbers always serialize")
    }

    /// Returns the host and port, or `None` if the instance has no address.
    pub fn address(&self) -> Option<String> {
        let address = self.address.as_deref().filter(|address| !address.is_empty())?;
        let host = if address.contains(':') {
            Cow::Owned(format!("[{address}]"))
        } else {
            Cow::Borrowed(address)
        };
        Some(match self.port.or(self.ssl_port) {
            Some(port) => format!("{host}:{port}"),
            None => host.into_owned(),
        })
    }

    /// Returns the instance's relative capacity: the payload's `weight`, as in nerve. The default is 1.
    pub fn weight(&self) -> u32 {
        let Some(weight) = self.payload.get("weight").and_then(Value::as_u64) else {
            return 1;
        };
        u32::try_from(weight).unwrap_or(u32::MAX).min(WEIGHT_MAX)
    }

    /// Returns the instance's URI, from its template or else from its scheme, address and port.
    pub fn uri(&self) -> Option<String> {
        let Some(spec) = &self.uri_spec else {
            return Some(format!("{}://{}", self.scheme(), self.address()?));
        };
        Some(spec.parts.iter().map(|part| self.text_of(part)).collect())
    }

    fn text_of(&self, part: &Part) -> String {
        if part.variable {
            self.variable(&part.value)
        } else {
            part.value.clone()
        }
    }

    fn scheme(&self) -> &'static str {
        if self.ssl_port.is_some() { "https" } else { "http" }
    }

    /// Returns the value of a variable of a URI template. An unknown one is empty.
    fn variable(&self, name: &str) -> String {
        let port = |port: Option<u16>| port.map_or_else(String::new, |port| port.to_string());
        match name {
            "scheme" => self.scheme().to_owned(),
            "name" => self.name.clone(),
            "id" => self.id.clone(),
            "address" => self.address.clone().unwrap_or_default(),
            "port" => port(self.port),
            "ssl-port" => port(self.ssl_port),
            "registration-time-utc" => self.registration_time.to_string(),
            "service-type" => self.service_type.to_lowercase(),
            "[" => "{".to_owned(),
            "]" => "}".to_owned(),
            _ => String::new(),
        }
    }
}

impl Part {
    fn literal(text: &str) -> Part {
        Part {
            value: text.to_owned(),
            variable: false,
        }
    }

    fn variable(name: &str) -> Part {
        Part {
            value: name.to_owned(),
            variable: true,
        }
    }
}

impl UriSpec {
    /// Parses a template such as `{scheme}://{address}:{port}`.
    pub fn parse(text: &str) -> UriSpec {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((literal, after_brace)) = rest.split_once('{')
            && let Some((name, after_variable)) = after_brace.split_once('}')
        {
            if !literal.is_empty() {
                parts.push(Part::literal(literal));
            }
            parts.push(Part::variable(name));
            rest = after_variable;
        }

        if !rest.is_empty() {
            parts.push(Part::literal(rest));
        }
        UriSpec { parts }
    }
}

/// Fuzz target: decodes `bytes` as the data of an instance znode.
///
/// # Panics
/// If a decoded instance does not survive encoding and decoding again, which is a bug.
pub fn fuzz_instance(bytes: &[u8]) {
    if let Ok(instance) = Instance::read("id", bytes) {
        let again = Instance::read("id", &instance.to_json()).expect("an encoded instance can be decoded");
        assert_eq!(again.address(), instance.address());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENABLED: bool = true;
    const DISABLED: bool = false;
    /// Captured from Curator 5.4.
    const CURATOR: &str = concat!(
        r#"{"name":"plain","id":"i-1","address":"10.0.0.1","port":8080,"sslPort":null,"payload":"hello","#,
        r#""registrationTimeUTC":1797559450074,"serviceType":"DYNAMIC","uriSpec":{"parts":["#,
        r#"{"value":"scheme","variable":true},{"value":"://","variable":false},{"value":"address","variable":true},"#,
        r#"{"value":":","variable":false},{"value":"port","variable":true}]}}"#
    );

    #[test]
    fn curators_json_round_trips() {
        let instance = Instance::read("i-1", CURATOR.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(instance.to_json()).unwrap(), CURATOR);
        assert_eq!(instance.uri().as_deref(), Some("http://10.0.0.1:8080"));
        assert_eq!(instance.uri_spec, Some(UriSpec::parse("{scheme}://{address}:{port}")));
    }

    #[test]
    fn an_address_or_uri_that_could_end_a_value_is_invalid() {
        let is_valid = |json: Value| Instance::read("x", json.to_string().as_bytes()).is_ok();
        for address in ["web-1.example", "my_host", "10.0.0.1", "fe80::1%eth0", "bücher.example"] {
            assert!(is_valid(json!({ "address": address })), "{address}");
        }
        for address in ["a\nb", "a b", "a;b", "a}", "a\"", "a#", "$a", "a\u{1b}", "a\u{2028}"] {
            assert!(!is_valid(json!({ "address": address })), "{address:?}");
            assert!(!is_valid(json!({ "host": address, "port": 1 })), "{address:?}");
        }

        let with_uri = |uri: &str| json!({ "address": "a", "name": "b\nc", "uriSpec": UriSpec::parse(uri) });
        assert!(is_valid(with_uri("http://{address}/?a=b;c")));
        assert!(!is_valid(with_uri("http://{address}/\n")));
        assert!(!is_valid(with_uri("http://{address}/{name}")));
        assert!(!is_valid(with_uri(&"{address}".repeat(URI_LEN_MAX + 1))));
    }

    #[test]
    fn serverset_and_nerve_formats_are_read() {
        let assert_read = |json: &str, address: &str, enabled: bool| {
            let instance = Instance::read("x", json.as_bytes()).unwrap();
            assert_eq!(instance.address().as_deref(), Some(address), "{json}");
            assert_eq!(instance.enabled, enabled, "{json}");
        };

        let serverset =
            r#"{"serviceEndpoint":{"host":"h","port":1},"additionalEndpoints":{},"status":"ALIVE","shard":0}"#;
        assert_read(serverset, "h:1", ENABLED);
        assert_read(&serverset.replace("ALIVE", "STOPPING"), "h:1", DISABLED);
        assert_read(r#"{"host":"n","port":2,"name":"i"}"#, "n:2", ENABLED);
        assert_read(
            r#"{"name":"s","address":"::1","port":"80","unknown":[1]}"#,
            "[::1]:80",
            ENABLED,
        );

        assert!(Instance::read("x", br#"{"name":"s","port":"many"}"#).is_err());
        assert!(Instance::read("x", b"").is_err());
    }
}

//! Parses the values of the proxy's settings: listen addresses, sizes and durations.

use std::error::Error;
use std::fmt::Display;
use std::ops::RangeInclusive;

use client::connect_string::{Address, ConnectStringError};
use time_format::duration;

/// The highest weight of a server.
pub(super) const WEIGHT_MAX: u32 = 1000;
/// The metrics port that an error gives as an example.
const METRICS_PORT_EXAMPLE: u16 = 7001;

/// Why the value of a setting is invalid. Bounds are given as text, because the settings have different number types.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ValueError {
    #[error(transparent)]
    Address(#[from] ConnectStringError),
    #[error("expected a port up to 65535, but found {0}")]
    Port(String),
    #[error("expected an address with a port, as in {example}")]
    NoPort { example: Address },
    #[error("expected a host and a port, as in one.example:{0}")]
    NoHost(String),
    #[error("expected a weight between 1 and {WEIGHT_MAX}")]
    Weight,
    #[error(transparent)]
    Duration(Box<dyn Error + Send + Sync>),
    #[error("expected a duration from {min} ms to {max} ms")]
    DurationRange { min: String, max: String },
    #[error("expected a size, as in 512KiB, 64MiB or 1GB, or a number of bytes")]
    Size,
    #[error("expected at least {min} bytes")]
    TooSmall { min: String },
    #[error("expected at most {max} bytes")]
    TooLarge { max: String },
}

/// Parses the address of a client port. The host defaults to 0.0.0.0, and the port to 2181.
pub(super) fn client_listen(text: &str) -> Result<Address, ValueError> {
    if !is_port_only(text) {
        return Ok(text.parse()?);
    }
    let port = text
        .trim_start_matches(':')
        .parse()
        .map_err(|_| ValueError::Port(text.to_owned()))?;
    Ok(Address {
        host: "0.0.0.0".into(),
        port,
    })
}

/// Parses the address of the metrics port, which has no default port.
pub(super) fn metrics_listen(text: &str) -> Result<Address, ValueError> {
    let address = client_listen(text)?;
    let lacks_port = text.trim_matches(['[', ']']) == &*address.host;
    if lacks_port {
        let example = Address {
            port: METRICS_PORT_EXAMPLE,
            ..address
        };
        return Err(ValueError::NoPort { example });
    }
    Ok(address)
}

/// Returns whether `text` has the form `2181` or `:2181`. `0` is a host, which resolvers read as 0.0.0.0.
pub(super) fn is_port_only(text: &str) -> bool {
    text != "0" && text.strip_prefix(':').unwrap_or(text).parse::<u64>().is_ok()
}

/// Returns a parser for a duration in whole milliseconds.
pub(super) fn millis<T>(range: RangeInclusive<T>) -> impl Fn(&str) -> Result<T, ValueError> + Clone
where
    T: TryFrom<i64> + PartialOrd + Display + Clone,
{
    move |text| {
        let parsed = duration::millis(text).map_err(|cause| ValueError::Duration(cause.into()))?;
        match T::try_from(duration::to_millis(parsed)) {
            Ok(ms) if range.contains(&ms) => Ok(ms),
            _ => Err(ValueError::DurationRange {
                min: range.start().to_string(),
                max: range.end().to_string(),
            }),
        }
    }
}

/// Returns a parser for a size in bytes, which may have a unit.
pub(super) fn bytes<T>(range: RangeInclusive<T>) -> impl Fn(&str) -> Result<T, ValueError> + Clone
where
    T: TryFrom<u64> + PartialOrd + Display + Clone,
{
    move |text| {
        let size = size(text).ok_or(ValueError::Size)?;
        match T::try_from(size) {
            Ok(size) if range.contains(&size) => Ok(size),
            Ok(size) if size < *range.start() => Err(ValueError::TooSmall {
                min: range.start().to_string(),
            }),
            _ => Err(ValueError::TooLarge {
                max: range.end().to_string(),
            }),
        }
    }
}

/// Parses a size in bytes. A unit of a single letter is a power of 1024, as in the options of Java and Docker.
fn size(text: &str) -> Option<u64> {
    let unit_start = text.find(char::is_alphabetic).unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_start);
    let unit_bytes: u32 = match &*unit.trim().to_ascii_lowercase() {
        "" | "b" => return number.trim().parse().ok(),
        "k" | "ki" | "kib" => 1 << 10,
        "m" | "mi" | "mib" => 1 << 20,
        "g" | "gi" | "gib" => 1 << 30,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        _ => return None,
    };
    let size = number.trim().parse::<f64>().ok()? * f64::from(unit_bytes);
    let fits_u64 = (0.0..u64::MAX as f64).contains(&size);
    fits_u64.then(|| size.round() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_alone_means_all_addresses_and_only_client_ports_have_a_default() {
        for (text, expected) in [
            ("2190", "0.0.0.0:2190"),
            (":2190", "0.0.0.0:2190"),
            ("[::1]:2181", "[::1]:2181"),
        ] {
            assert_eq!(client_listen(text).unwrap().to_string(), expected);
            assert_eq!(metrics_listen(text).unwrap(), client_listen(text).unwrap());
        }

        for host in ["127.0.0.1", "localhost", "::1", "[::1]", "0"] {
            assert_eq!(client_listen(host).unwrap().port, 2181);

            let error = metrics_listen(host).unwrap_err();
            assert!(error.to_string().contains("with a port"), "{host}");
        }
    }

    #[test]
    fn sizes_take_binary_and_decimal_units() {
        for (text, expected) in [
            ("7", 7),
            ("64MiB", 64 << 20),
            ("256Mi", 256 << 20),
            ("1.5g", 3 << 29),
            ("2 kB", 2000),
        ] {
            assert_eq!(size(text), Some(expected), "{text}");
        }

        for text in [
            "",
            "MiB",
            "-1k",
            "1.5",
            "1,5G",
            "1e3",
            "inf",
            "5x",
            "5µ",
            "99999999999GiB",
        ] {
            assert_eq!(size(text), None, "{text}");
        }
    }
}

//! A shared counter, compatible with Curator and kazoo.
//!
//! An update reads the value and its version, and then writes the new value exactly once, conditional on that version.
//! It retries if another client wrote first.
//!
//! Invariant: an update that would overflow is rejected and changes nothing. The counter never wraps around.

use std::fmt;

use client::internal::set;
use client::path::parent;
use client::{Client, ClientError, CreateMode};
use proto::record::NO_WATCH;
use tree::code::Code;

use crate::acl::creator_of_root;
use crate::once::{ExactlyOnce, OnceError};

/// How the number is encoded in the znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Eight bytes, big-endian: Curator's DistributedAtomicLong.
    Long,
    /// Four bytes: Curator's SharedCount and DistributedAtomicInteger, and kazoo's `Counter(support_curator=True)`.
    Int,
    /// Text: kazoo's Counter.
    Text,
}

/// Why data could not be decoded as a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormError {
    /// The data is text, and also has the length of a binary integer.
    Ambiguous,
    /// The data is neither a text nor a binary integer.
    None,
}

impl fmt::Display for FormError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            FormError::Ambiguous => "the value looks like text, but could also be a binary integer",
            FormError::None => "the value is not an integer in text, 4-byte or 8-byte form",
        })
    }
}

impl Form {
    /// Decodes a number, and returns it with its encoding. If `form` is given, only that encoding is tried.
    ///
    /// Any 4 or 8 bytes are a binary integer, but data that is also text, such as `true`, is decoded only if `form` is
    /// given. This affects no number from -180,000,000 to 150,000,000.
    ///
    /// # Errors
    /// See [`FormError`].
    pub fn read(data: &[u8], form: Option<Form>) -> Result<(i64, Form), FormError> {
        let has_binary_length = data.len() == size_of::<i32>() || data.len() == size_of::<i64>();
        if form.is_none() && has_binary_length && is_text(data) {
            return Err(FormError::Ambiguous);
        }

        let candidates = match &form {
            Some(form) => std::slice::from_ref(form),
            None => &[Form::Text, Form::Int, Form::Long],
        };
        for &candidate in candidates {
            if let Some(value) = candidate.decode(data) {
                return Ok((value, candidate));
            }
        }
        Err(FormError::None)
    }

    fn decode(self, data: &[u8]) -> Option<i64> {
        match self {
            Form::Long => data.try_into().ok().map(i64::from_be_bytes),
            Form::Int => data.try_into().ok().map(i32::from_be_bytes).map(i64::from),
            Form::Text => str::from_utf8(data).ok()?.trim().parse().ok(),
        }
    }

    /// Encodes a number, or returns `None` if it does not fit.
    pub fn write(self, value: i64) -> Option<Vec<u8>> {
        Some(match self {
            Form::Long => value.to_be_bytes().to_vec(),
            Form::Int => i32::try_from(value).ok()?.to_be_bytes().to_vec(),
            Form::Text => value.to_string().into_bytes(),
        })
    }
}

/// Returns whether a write was rejected because the znode has changed, or appeared, since it was read.
fn is_conflict(code: i32) -> bool {
    code == Code::BadVersion || code == Code::NodeExists
}

fn is_text(data: &[u8]) -> bool {
    let is_printable = |character: char| !character.is_control() || character.is_whitespace();
    std::str::from_utf8(data).is_ok_and(|text| text.chars().all(is_printable))
}

/// A handle to a shared counter.
pub struct Counter {
    client: Client,
    path: String,
    form: Option<Form>,
    once: ExactlyOnce,
}

/// What a read has found in a counter's znode.
struct Reading {
    value: i64,
    form: Form,
    /// The znode's version, or `None` if it does not exist.
    version: Option<i32>,
}

impl Counter {
    /// Creates a handle for the counter at `path`. `form` selects the encoding if the data is ambiguous.
    pub fn new(client: &Client, path: &str, form: Option<Form>) -> Counter {
        Counter {
            client: client.clone(),
            path: path.to_owned(),
            form,
            once: ExactlyOnce::new(client, path),
        }
    }

    /// Reads the counter. A missing or empty znode has the value 0.
    async fn read(&self) -> Result<Reading, ClientError> {
        let node = self.client.get(&self.path, NO_WATCH).await?;
        let (value, form) = match &node {
            Some(node) if !node.data.is_empty() => Form::read(&node.data, self.form)
                .map_err(|error| ClientError::invalid_data(&self.path, error.to_string()))?,
            _ => (0, self.form.unwrap_or(Form::Long)),
        };
        let version = node.map(|node| node.stat.version);
        Ok(Reading { value, form, version })
    }

    /// Returns the current value.
    ///
    /// # Errors
    /// If the server rejects a request, or the znode does not hold a number.
    pub async fn get(&self) -> Result<i64, ClientError> {
        self.client.sync(&self.path).await?;
        Ok(self.read().await?.value)
    }

    /// Applies `change` to the value and returns the new value. `change` returns `None` on overflow.
    ///
    /// # Errors
    /// If the server rejects a request, the new value does not fit, or the outcome can no longer be determined.
    pub async fn change(&mut self, change: impl Fn(i64) -> Option<i64>) -> Result<i64, ClientError> {
        loop {
            let Reading { value, form, version } = self.read().await?;
            let overflow = || {
                let problem = format!("the counter is {value}, and the update would overflow");
                ClientError::invalid_data(&self.path, problem)
            };
            let next = change(value).ok_or_else(overflow)?;
            let data = form.write(next).ok_or_else(overflow)?;

            let op = match version {
                Some(version) => set(&self.path, &data, version),
                None => {
                    let creator = creator_of_root(&self.client, &self.path).await?;
                    creator.create_op(self.path.as_str(), &data, CreateMode::Persistent)
                }
            };
            match self.once.commit(&[op]).await {
                Ok(_) => return Ok(next),
                Err(OnceError::Refused { op: 0, code }) if code == Code::NoNode => {
                    let creator = creator_of_root(&self.client, &self.path).await?;
                    creator.ensure(parent(&self.path), CreateMode::Persistent).await?;
                }
                // Another client updated the counter first.
                Err(OnceError::Refused { op: 0, code }) if is_conflict(code) => {}
                Err(error) => return Err(error.into_client_error(&self.path)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_detected_from_the_data() {
        for (form, value, data) in [
            (Form::Long, 1, &b"\0\0\0\0\0\0\0\x01"[..]),
            (Form::Int, -2, b"\xff\xff\xff\xfe"),
            (Form::Text, 42, b"42"),
            (Form::Text, -7, b"-7"),
        ] {
            assert_eq!(Form::read(data, None), Ok((value, form)));
            assert_eq!(form.write(value).as_deref(), Some(data));
        }

        for text in ["2024", "true", "yes\n", "día", "disabled"] {
            assert_eq!(Form::read(text.as_bytes(), None), Err(FormError::Ambiguous), "{text}");
        }
        assert_eq!(Form::read(b"2024", Some(Form::Text)), Ok((2024, Form::Text)));
        assert_eq!(Form::read(b"1.5", None), Err(FormError::None));
        assert_eq!(Form::Int.write(1 << 40), None);
    }
}

//! A number that many change, as Curator and kazoo keep it.
//!
//! Flow       read it with its version -> write it for that version, exactly once -> again if somebody was faster.
//! Invariant  what would not fit is refused and changes nothing: nobody's number begins again from the other end.

use std::fmt;

use client::error::ClientError;
use client::handle::Client;
use client::znodes::{Life, parent, set};
use tree::code::Code;

use crate::once::{Once, OnceError};

/// How the number stands in the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Eight bytes, the highest first: Curator's DistributedAtomicLong.
    Long,
    /// Four bytes: Curator's SharedCount and DistributedAtomicInteger, and kazoo's `Counter(support_curator=True)`.
    Int,
    /// Text: kazoo's Counter.
    Text,
}

/// Why data is not taken for a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormError {
    /// It may be text or bytes.
    Ambiguous,
    /// It is neither.
    None,
}

impl fmt::Display for FormError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            FormError::Ambiguous => "this may be a number as text, or as bytes: say --form",
            FormError::None => "this is no whole number: neither text, nor 4 or 8 bytes",
        })
    }
}

impl Form {
    /// What data means, and in which form it is; in this one if it is given.
    ///
    /// # Errors
    /// See [`FormError`].
    pub fn read(data: &[u8], form: Option<Form>) -> Result<(i64, Form), FormError> {
        let text = || std::str::from_utf8(data).ok().and_then(|text| text.trim().parse().ok());
        let int = || data.try_into().ok().map(|bytes| i64::from(i32::from_be_bytes(bytes)));
        let long = || data.try_into().ok().map(i64::from_be_bytes);
        let all = [(Form::Text, text()), (Form::Int, int()), (Form::Long, long())];
        let mut possible = all.into_iter().filter(|(one, _)| form.is_none_or(|form| form == *one));
        let mut found = possible.by_ref().filter_map(|(form, value)| Some((value?, form)));
        match (found.next(), found.next()) {
            (Some(only), None) => Ok(only),
            (Some(_), Some(_)) => Err(FormError::Ambiguous),
            (None, _) => Err(FormError::None),
        }
    }

    /// The number in this form; `None` if it does not fit.
    pub fn write(self, value: i64) -> Option<Vec<u8>> {
        Some(match self {
            Form::Long => value.to_be_bytes().to_vec(),
            Form::Int => i32::try_from(value).ok()?.to_be_bytes().to_vec(),
            Form::Text => value.to_string().into_bytes(),
        })
    }
}

/// See the head of the file.
pub struct Counter {
    client: Client,
    path: String,
    form: Option<Form>,
    once: Once,
}

impl Counter {
    /// The counter of a node. `form` is for nodes of which it is not clear.
    pub fn new(client: &Client, path: &str, form: Option<Form>) -> Counter {
        Counter { client: client.clone(), path: path.to_owned(), form, once: Once::new(client, path) }
    }

    /// The number, and the node's version; 0 and `None` where there is no node.
    async fn read(&self) -> Result<(i64, Form, Option<i32>), ClientError> {
        let Some(node) = self.client.get(&self.path, false).await? else {
            return Ok((0, self.form.unwrap_or(Form::Long), None));
        };
        if node.data.is_empty() {
            return Ok((0, self.form.unwrap_or(Form::Long), Some(node.stat.version)));
        }
        let (value, form) =
            Form::read(&node.data, self.form).map_err(|error| ClientError::nonsense(&self.path, error.to_string()))?;
        Ok((value, form, Some(node.stat.version)))
    }

    /// The number, as it was a moment ago.
    ///
    /// # Errors
    /// When the server refuses, or the node holds something else.
    pub async fn get(&self) -> Result<i64, ClientError> {
        self.client.sync(&self.path).await?;
        self.read().await.map(|(value, ..)| value)
    }

    /// Changes the number, and gives the new one. `change` says `None` where there is none.
    ///
    /// # Errors
    /// When the server refuses, the new number does not fit, or nobody can say any more whether it was done.
    pub async fn change(&mut self, change: impl Fn(i64) -> Option<i64>) -> Result<i64, ClientError> {
        loop {
            let (value, form, version) = self.read().await?;
            let next = change(value).and_then(|next| Some((next, form.write(next)?)));
            let (next, data) = next.ok_or_else(|| {
                ClientError::nonsense(&self.path, format!("the number is {value}, and the next one does not fit"))
            })?;
            let op = match version {
                Some(version) => set(&self.path, &data, version),
                None => self.client.create_op(self.path.as_str(), &data, Life::Persistent),
            };
            match self.once.commit(&[op]).await {
                Ok(_) => return Ok(next),
                Err(OnceError::Refused { op: 0, code }) if code == Code::NoNode.to_i32() => {
                    self.client.ensure(parent(&self.path), Life::Persistent).await?;
                }
                // Somebody was faster.
                Err(OnceError::Refused { op: 0, code })
                    if [Code::BadVersion, Code::NodeExists].map(Code::to_i32).contains(&code) => {}
                Err(error) => return Err(error.about(&self.path)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_known_by_its_bytes() {
        for (form, value, data) in [
            (Form::Long, 1, &b"\0\0\0\0\0\0\0\x01"[..]),
            (Form::Int, -2, b"\xff\xff\xff\xfe"),
            (Form::Text, 42, b"42"),
            (Form::Text, -7, b"-7"),
        ] {
            assert_eq!(Form::read(data, None), Ok((value, form)));
            assert_eq!(form.write(value).as_deref(), Some(data));
        }
        assert_eq!(Form::read(b"2024", None), Err(FormError::Ambiguous));
        assert_eq!(Form::read(b"2024", Some(Form::Text)), Ok((2024, Form::Text)));
        assert_eq!(Form::read(b"1.5", None), Err(FormError::None));
        assert_eq!(Form::Int.write(1 << 40), None);
    }
}

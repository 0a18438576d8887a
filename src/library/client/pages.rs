//! Reads child lists of any length in sorted pages.
//!
//! Paging is an extension of Ringkeeper, and other servers return each list as one page. The pages of a list are
//! separate reads. Together they contain every child that existed the whole time, and may or may not contain children
//! that were created or deleted meanwhile.

use std::borrow::Cow;

use proto::jute::{Reader, Record, encode};
use proto::record::{
    ChildPage, GetChildren2Response, GetChildrenRequest, GetChildrenResponse, NO_WATCH, Request, Stat,
};
use tree::code::Code;

use crate::error::ClientError;
use crate::handle::Client;

/// The size limit of a first page, in bytes. It is small, because hundreds of first pages are requested at once.
const SHORT_PAGE_BYTES: u32 = 64 << 10;
/// The size limit of any other page, in bytes. It is large, because the server visits all children for each page.
const PAGE_BYTES: u32 = 16 << 20;

/// The name after which the first page begins. It sorts before every child.
const FROM_START: &str = "";

/// One page of a child list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The names, sorted.
    pub names: Vec<String>,
    /// The name after which the next page begins, if there is one.
    pub next_after: Option<String>,
}

impl Page {
    /// Decodes the reply to a `getChildren` request for the first page of `path`, or for its whole list.
    pub fn decode_first(record: &[u8], path: &str) -> Result<Page, ClientError> {
        let (response, trailer) = decode_start::<GetChildrenResponse<'_>>(record, path)?;
        Ok(Page::new(response.children, FROM_START, trailer))
    }

    /// Builds the page after the name `after` from a reply's names, and the bytes that follow its record.
    fn new(names: Vec<Cow<'_, str>>, after: &str, trailer: &[u8]) -> Page {
        let mut names: Vec<String> = names
            .into_iter()
            .filter(|name| **name > *after)
            .map(Cow::into_owned)
            .collect();
        names.sort_unstable();
        let has_more = Reader::new(trailer).bool().unwrap_or(false);
        let next_after = if has_more { names.last().cloned() } else { None };
        Page { names, next_after }
    }
}

#[doc(hidden)]
impl Client {
    /// Reads the page of a znode's children that follows the name `after`, and the znode's stat. Returns `None` if the
    /// znode does not exist.
    ///
    /// # Errors
    /// If the server rejects the request, or no server responds.
    pub async fn page_after(&self, path: &str, after: &str, watch: bool) -> Result<Option<(Page, Stat)>, ClientError> {
        let request = Request::GetChildren2(GetChildrenRequest {
            path: path.into(),
            watch,
        });
        let suffix = encode(&ChildPage {
            after: after.into(),
            len_max: PAGE_BYTES,
        });
        let Some(reply) = self.read_with(&request, &suffix, path).await? else {
            return Ok(None);
        };
        let (response, trailer) = decode_start::<GetChildren2Response<'_>>(&reply.record, path)?;
        Ok(Some((Page::new(response.children, after, trailer), response.stat)))
    }

    /// Reads the next page of a list, after the name `after`. If the znode has been deleted, returns an empty last
    /// page.
    ///
    /// # Errors
    /// If the server rejects the request, or no server responds.
    pub async fn next_page(&self, path: &str, after: &str) -> Result<Page, ClientError> {
        let found = self.page_after(path, after, NO_WATCH).await?;
        Ok(found.map(|(page, _)| page).unwrap_or_default())
    }
}

/// Returns the suffix with which a `getChildren` request asks for a short first page.
pub fn short_first_page() -> Vec<u8> {
    encode(&ChildPage {
        after: FROM_START.into(),
        len_max: SHORT_PAGE_BYTES,
    })
}

/// Decodes the record at the start of a reply, and returns the bytes after it too.
pub(crate) fn decode_start<'a, T: Record<'a>>(bytes: &'a [u8], path: &str) -> Result<(T, &'a [u8]), ClientError> {
    let mut reader = Reader::new(bytes);
    let record = T::decode(&mut reader).map_err(|_| ClientError::refused(Code::MarshallingError, path))?;
    Ok((record, reader.rest()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_list_continues_the_pages_of_another_server() {
        let names = || vec!["c".into(), "a".into(), "d".into(), "b".into()];
        let has_more = [1];

        let rest_of_whole_list = Page::new(names(), "b", &[]);
        assert_eq!(rest_of_whole_list.names, ["c", "d"]);
        assert_eq!(rest_of_whole_list.next_after, None);

        assert_eq!(
            Page::new(names(), FROM_START, &has_more).next_after.as_deref(),
            Some("d")
        );
        assert_eq!(
            Page::new(names(), "d", &has_more),
            Page::default(),
            "a page without progress ends the list"
        );
    }
}

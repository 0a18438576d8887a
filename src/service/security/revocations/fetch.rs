//! Fetches revocation lists from `http:` and `file:` addresses, and OCSP responses from `http:` addresses.
//!
//! One fetch takes at most [`TIMEOUT`], including up to [`REDIRECTS_MAX`] redirects. A redirect may only lead to
//! another `http:` address, so a server cannot make us read a file.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use http::client::{Connection, HttpError, read_body};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HOST, LOCATION};
use hyper::{Method, Request, Response, StatusCode};
use runtime::blocking::{BlockingError, ThreadPool};
use rustix::fs::{Mode, OFlags};
use tls::revocation::strip_scheme;
use tokio::net::TcpStream;
use tokio::time::timeout;
use url::{Position, Url};

const TIMEOUT: Duration = Duration::from_secs(15);
const HTTP_PORT: u16 = 80;
/// The maximum number of redirects in one fetch. This is Java's default for `http.maxRedirects`.
const REDIRECTS_MAX: usize = 20;
/// The maximum size of a revocation list. It is enough for more than a million revoked certificates.
const LIST_MAX_BYTES: usize = 64 << 20;
/// The maximum size of an OCSP response, which normally contains only one or two certificates.
const RESPONSE_MAX_BYTES: usize = 64 << 10;

/// Reads `file:` addresses, which can hang on a network file system.
static FILE_READS: LazyLock<ThreadPool> = LazyLock::new(|| ThreadPool::parallel("crl-file", super::LISTS_MAX));

/// Why a fetch failed. The text follows the address in a message.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("is not a valid address")]
    InvalidAddress,
    #[error("is not an absolute path on this host")]
    NotLocal,
    #[error("timed out after {:?}", TIMEOUT)]
    TimedOut,
    #[error("cannot connect to {server}: {cause}")]
    Connect { server: String, cause: io::Error },
    #[error("returns {0}")]
    Status(StatusCode),
    #[error("redirects to {0:?}, which is not an http: address")]
    ForbiddenRedirect(String),
    #[error("redirects more than {} times", REDIRECTS_MAX)]
    TooManyRedirects,
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error(transparent)]
    File(io::Error),
    #[error(transparent)]
    ThreadPool(#[from] BlockingError),
}

/// Returns the revocation list at `address`.
pub(super) async fn list(address: &str) -> Result<Bytes, FetchError> {
    let Some(location) = strip_scheme(address, "file:") else {
        return with_timeout(download(address, None, LIST_MAX_BYTES)).await;
    };
    let path = local_path(location).ok_or(FetchError::NotLocal)?;
    let read = FILE_READS.run(move || read_file(&path));
    with_timeout(async { read.await?.map_err(FetchError::File) }).await
}

/// Sends `request` to the OCSP responder at `address`, and returns its response.
pub(super) async fn ocsp_response(address: &str, request: Vec<u8>) -> Result<Bytes, FetchError> {
    with_timeout(download(address, Some(request.into()), RESPONSE_MAX_BYTES)).await
}

async fn with_timeout(fetch: impl Future<Output = Result<Bytes, FetchError>>) -> Result<Bytes, FetchError> {
    timeout(TIMEOUT, fetch).await.unwrap_or(Err(FetchError::TimedOut))
}

/// Converts `/path`, `///path` or `//localhost/path` to a path, and decodes percent escapes.
fn local_path(location: &str) -> Option<PathBuf> {
    // `Url` would make a relative path absolute.
    if !location.starts_with('/') {
        return None;
    }
    let url = Url::parse(&format!("file:{location}")).ok()?;
    url.to_file_path().ok()
}

fn read_file(path: &Path) -> io::Result<Bytes> {
    // Without NONBLOCK, opening a named pipe would wait for a writer.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("is not a regular file"));
    }

    let mut bytes = Vec::new();
    file.take(LIST_MAX_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > LIST_MAX_BYTES {
        return Err(io::Error::other(format!("is larger than {} MiB", LIST_MAX_BYTES >> 20)));
    }
    Ok(bytes.into())
}

/// Sends a GET request, or a POST request if there is a `body`, and repeats it after each redirect.
async fn download(address: &str, body: Option<Bytes>, len_max: usize) -> Result<Bytes, FetchError> {
    let mut url = Url::parse(address).map_err(|_| FetchError::InvalidAddress)?;
    for _ in 0..=REDIRECTS_MAX {
        let response = send(&url, body.clone()).await?;
        let location = response
            .headers()
            .get(LOCATION)
            .and_then(|location| location.to_str().ok());
        match (response.status(), location) {
            (StatusCode::OK, _) => return Ok(read_body(response, len_max).await?),
            (status, Some(location)) if status.is_redirection() => {
                url = resolve(&url, location).ok_or_else(|| FetchError::ForbiddenRedirect(location.to_owned()))?;
            }
            (status, _) => return Err(FetchError::Status(status)),
        }
    }
    Err(FetchError::TooManyRedirects)
}

/// Resolves the target of a redirect against `base`. Returns `None` unless the result is an `http:` address.
fn resolve(base: &Url, location: &str) -> Option<Url> {
    base.join(location).ok().filter(|target| target.scheme() == "http")
}

/// Sends one request on a new connection: a POST of an OCSP request if there is a `body`, or else a GET.
async fn send(url: &Url, body: Option<Bytes>) -> Result<Response<Incoming>, FetchError> {
    let server = &url[Position::BeforeHost..Position::AfterPort];
    let host = url.host_str().ok_or(FetchError::InvalidAddress)?;
    let host = host.trim_matches(['[', ']']);
    let port = url.port().unwrap_or(HTTP_PORT);
    let stream = TcpStream::connect((host, port))
        .await
        .map_err(|cause| FetchError::Connect {
            server: server.to_owned(),
            cause,
        })?;

    let path = &url[Position::BeforePath..Position::AfterQuery];
    let mut request = Request::builder().uri(path).header(HOST, server);
    if body.is_some() {
        request = request
            .method(Method::POST)
            .header(CONTENT_TYPE, "application/ocsp-request");
    }

    let mut connection = Connection::open(stream).await?;
    Ok(connection.send(request, body.unwrap_or_default()).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_lead_only_to_http() {
        let base = Url::parse("http://a:81/b/c/d.crl?e").unwrap();
        for (location, expected) in [
            ("HTTP://x/y", Some("http://x/y")),
            ("//x:82/y", Some("http://x:82/y")),
            ("/y?at=1:2", Some("http://a:81/y?at=1:2")),
            ("y", Some("http://a:81/b/c/y")),
            ("./../y", Some("http://a:81/b/y")),
            ("?y", Some("http://a:81/b/c/d.crl?y")),
            ("file:///y", None),
            ("https://x/y", None),
        ] {
            let resolved = resolve(&base, location).map(String::from);
            assert_eq!(resolved.as_deref(), expected, "{location}");
        }
    }

    #[test]
    fn file_addresses_name_local_paths() {
        for location in ["/a%20b", "///a b", "//localhost/a%20b"] {
            assert_eq!(local_path(location), Some("/a b".into()), "{location}");
        }
        for location in ["a", "//host/a", "//localhost.example/a"] {
            assert_eq!(local_path(location), None, "{location}");
        }
    }

    #[test]
    fn an_oversized_file_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(LIST_MAX_BYTES as u64 + 1).unwrap();
        assert_eq!(read_file(file.path()).unwrap_err().to_string(), "is larger than 64 MiB");
    }
}

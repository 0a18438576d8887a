//! Lets a copy create children below a parent whose own ACL forbids that.
//!
//! Such a parent gets a staged ACL: its final entries, and full access for a random password. A second session uses
//! that password, so that it never becomes an identity of the user's session. The staged entries are removed when the
//! copy ends, however it ends.
//!
//! Invariant: the password exists only in this process. Entries that a killed command leaves behind grant nothing.

use client::ClientError;
use client::internal::{decoded, owned_acl, sockets};
use futures_lite::future;
use proto::record::{Acl, GetAclRequest, GetAclResponse, Request, WhoAmIResponse};
use sha1::Digest as _;
use tree::acl::perms;
use tree::code::Code;

use crate::failure::{ATTEMPTS_MAX, CliError, INTERRUPTED};
use crate::records::{STAGING_USER, ZnodeRecord, is_hidden, is_staged, set_acl};
use crate::session::{Cli, ZnodeLocation};
use crate::show::base64;

/// Number of ACLs that are set in one batch. They fill the window of a pipeline.
const BATCH_LEN: usize = 200;
/// The time limit for restoring ACLs after a signal. It is short, because the process must end within three seconds of
/// the signal.
const AFTER_SIGNAL_MS: i64 = 1_500;

/// The staged ACLs of one command. They are stored outside the command's future, so that they can still be restored
/// after a signal has dropped that future.
#[derive(Default)]
pub(super) struct StagedAcls {
    /// The copy's target, with the second session as its client. `None` while that session is not open.
    pub target: Option<ZnodeLocation>,
    /// The ACL entries that are appended to each staged ACL. `None` until the first ACL is staged, and empty if the
    /// second session could not be opened.
    entries: Option<Vec<Acl<'static>>>,
    /// The absolute paths of the znodes that may have a staged ACL.
    paths: Vec<String>,
    /// Whether the user's session is known to have an identity for the `auth` scheme.
    is_authenticated: bool,
}

impl StagedAcls {
    /// Appends the staged entries to the ACL of `record` if `needs_access` is set, which means that the copy needs
    /// access that this ACL may not grant.
    ///
    /// An ACL with the `auth` scheme is always staged. The server expands that scheme to all identities of the second
    /// session, which include the random password, so the resulting entry must be removed afterwards too.
    pub(crate) async fn stage(
        &mut self,
        cli: &Cli,
        to: &ZnodeLocation,
        record: &mut ZnodeRecord,
        needs_access: bool,
    ) -> Result<(), CliError> {
        let has_auth_scheme = record
            .acl
            .iter()
            .any(|entry| entry.id.scheme.as_deref() == Some("auth"));
        if !has_auth_scheme && !needs_access {
            return Ok(());
        }
        if has_auth_scheme && !self.is_authenticated {
            check_authenticated(cli, to, &record.path).await?;
            self.is_authenticated = true;
        }

        if self.entries.is_none() {
            let password = random::nonce().map_err(CliError::new)?;
            self.entries = Some(self.connect(cli, to, &password).await);
        }

        self.paths.push(to.absolute(&record.path));
        record.acl.extend(self.entries.iter().flatten().cloned());
        Ok(())
    }

    /// Returns the location to write to. It uses the second session if that is open, because only that session has the
    /// access that staged ACLs grant. Otherwise it is `to`, with the user's session.
    pub(crate) fn target_or<'a>(&'a self, to: &'a ZnodeLocation) -> &'a ZnodeLocation {
        self.target.as_ref().unwrap_or(to)
    }

    /// Removes the staged entries, and closes the second session. Returns whether any znode had such entries.
    pub(crate) async fn restore(&mut self) -> Result<bool, CliError> {
        let Some(to) = &self.target else { return Ok(false) };
        let mut was_staged = false;
        for batch in self.paths.chunks(BATCH_LEN) {
            was_staged |= to.while_responsive(restore_batch(to, batch)).await?;
        }
        self.close().await;
        Ok(was_staged)
    }

    /// Restores the ACLs after a command has failed or was interrupted, and adds the outcome to its error.
    pub(crate) async fn abandon(mut self, error: CliError) -> CliError {
        let Some(client) = self.target.as_ref().map(|to| to.client.clone()) else {
            return error;
        };
        let timeout = async {
            if error.code != INTERRUPTED {
                return future::pending().await;
            }
            client.sleep_until(client.now().plus(AFTER_SIGNAL_MS)).await;
            None
        };

        let restored = async { self.restore().await.ok() };
        let was_staged = future::or(restored, timeout).await;
        let outcome = match was_staged {
            Some(false) => return error,
            Some(true) => "have their final ACLs",
            // Restoring has failed or timed out.
            None => &format!("may keep ACL entries for digest:{STAGING_USER}, which grant nothing"),
        };

        self.close().await;
        error.followed_by(&format!(
            "The copy is incomplete. Its protected parents {outcome}. To continue, you need read and admin permission \
             on them"
        ))
    }

    /// Opens the second session, and returns the ACL entries that grant it full access. If the server does not accept
    /// the session, the result is an empty list rather than an error, because the user's own permissions may be
    /// sufficient for the copy.
    async fn connect(&mut self, cli: &Cli, to: &ZnodeLocation, password: &str) -> Vec<Acl<'static>> {
        let secret = format!("{STAGING_USER}:{password}");
        let mut config = cli.session_config.clone();
        config.identities.push(("digest".into(), secret.as_bytes().into()));
        // If the target is on another ensemble, the user has typed it as a connect string, which names the servers.
        let ensemble = match to.text.parse() {
            Ok(other) if !to.client.is_same(&cli.client) => other,
            _ => cli.target.clone(),
        };

        let client = sockets::client(ensemble.servers, config);
        cli.sessions.add(&client);
        let target = self.target.insert(ZnodeLocation {
            client,
            path: to.path.clone(),
            text: to.text.clone(),
        });
        if target.while_responsive(target.sync()).await.is_err() {
            self.close().await;
            return Vec::new();
        }
        staged_entries(&secret)
    }

    async fn close(&mut self) {
        if let Some(to) = self.target.take() {
            to.client.close().await;
        }
    }
}

/// Returns entries that grant full access to `secret`. There is one for each algorithm, because clients cannot ask
/// which `digestAlg` the servers use.
fn staged_entries(secret: &str) -> Vec<Acl<'static>> {
    let hashes: [&[u8]; 4] = [
        &sha1::Sha1::digest(secret),
        &sha2::Sha256::digest(secret),
        &sha2::Sha384::digest(secret),
        &sha2::Sha512::digest(secret),
    ];
    let entry = |hash| {
        let id = format!("{STAGING_USER}:{}", base64(hash));
        owned_acl(Acl::new(perms::ALL, "digest", &id))
    };
    hashes.map(entry).into()
}

/// Fails as the server would for an `auth` entry at `path`, if the user's session has no identity to expand it to.
async fn check_authenticated(cli: &Cli, to: &ZnodeLocation, path: &str) -> Result<(), CliError> {
    let identities = &cli.session_config.identities;
    let has_credentials = identities.iter().any(|(scheme, _)| &**scheme != "ip");
    if !has_credentials && is_anonymous(to).await.map_err(|error| to.map_error(error))? {
        return Err(CliError::refused(Code::InvalidAcl, &to.name(path)));
    }
    Ok(())
}

/// Returns whether the server knows the session only by its IP address.
async fn is_anonymous(to: &ZnodeLocation) -> Result<bool, ClientError> {
    let Some(reply) = to.client.read(&Request::WhoAmI, "").await? else {
        return Ok(true);
    };
    let response: WhoAmIResponse<'_> = decoded(&reply.record, "")?;
    Ok(response.client_info.iter().all(|info| info.auth_scheme == "ip"))
}

/// Removes the staged entries from the znodes at `paths`. Returns whether any had such entries.
async fn restore_batch(to: &ZnodeLocation, paths: &[String]) -> Result<bool, CliError> {
    for _ in 0..ATTEMPTS_MAX {
        let requests = removals(to, paths).await.map_err(|error| to.map_error(error))?;
        let replies = to.client.write_each(&requests, Request::clone).await;
        if replies.iter().all(Result::is_ok) {
            return Ok(!requests.is_empty());
        }
    }
    Err(format!("setting the final ACLs in {} failed {ATTEMPTS_MAX} times", to.name("")).into())
}

/// Returns the requests that remove the staged entries, from those znodes whose ACL this session may set.
async fn removals(to: &ZnodeLocation, paths: &[String]) -> Result<Vec<Request<'static>>, ClientError> {
    let reads: Vec<_> = paths
        .iter()
        .map(|path| Request::GetAcl(GetAclRequest { path: path.into() }))
        .collect();
    let mut requests = Vec::new();
    let replies = to.client.read_all(&reads, paths).await;

    for (path, reply) in paths.iter().zip(replies) {
        let reply = match reply {
            Ok(Some(reply)) => reply,
            Ok(None) => continue,
            Err(error) if error.is(Code::NoAuth) => continue,
            Err(error) => return Err(error),
        };
        let GetAclResponse { acl, stat } = decoded(&reply.record, path)?;
        let (staged, acl): (Vec<_>, Vec<_>) = acl.into_iter().map(owned_acl).partition(is_staged);
        // Skip a znode without staged entries, and one whose ACL this session may not set. The server reveals password
        // hashes only to a session that may set the ACL, so hidden hashes identify the second case.
        if staged.iter().any(|entry| !is_hidden(entry)) {
            requests.push(set_acl(path, acl, stat.aversion));
        }
    }
    Ok(requests)
}

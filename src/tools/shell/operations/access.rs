//! Commands for ACLs and authentication: `setAcl -R`, `addauth`, `whoami`, and the output of `getAcl`.

use std::mem::take;

use client::internal::walk::WalkDetail;
use client::internal::{decoded, owned_acl};
use output::stdout::print_json;
use output::{errln, outln};
use proto::record::{Acl, GetAclResponse, Request, SetAclResponse, WhoAmIResponse};
use serde_json::json;
use tree::acl::letters;

use super::nodes::show_stat;
use crate::copier::BATCH_LEN;
use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::records::set_acl;
use crate::session::{Cli, ZnodeLocation};
use crate::show::{acl_text, one_line, parse_acl, stat_json, stat_text};

/// Prints the reply to `getAcl`, with each entry on two lines, as zkCli does.
pub(super) fn show_acl(cli: &Cli, args: &ParsedArgs, response: &GetAclResponse<'_>) {
    if cli.as_json {
        let list: Vec<String> = response.acl.iter().map(acl_text).collect();
        let json = json!({ "acl": list, "stat": stat_json(&response.stat) });
        print_json(&json);
        return;
    }

    for acl in &response.acl {
        let scheme = one_line(acl.id.scheme.as_deref().unwrap_or_default());
        let id = one_line(acl.id.id.as_deref().unwrap_or_default());
        outln!("'{scheme},'{id}\n: {}", letters(acl.perms));
    }

    if args.has("s") {
        outln!("{}", stat_text(&response.stat));
    }
}

/// Runs `setAcl -R`. It continues after a znode whose ACL it cannot set.
pub(super) async fn set_acls(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let mut change = AclChange {
        cli,
        acl: parse_owned_acl(&args.words[1])?,
        version: args.version()?,
        location: cli.resolve(&args.words[0])?,
        shows_stat: args.has("s"),
        batch: Vec::new(),
        has_failed: false,
    };

    let _progress = cli.show_progress();
    let mut walk = change.location.walk(WalkDetail::Names);
    let mut next = cli.next_node(&mut walk).await;
    if next == Ok(None) {
        return Err(change.location.missing());
    }
    while let Ok(Some(visit)) = next {
        change.batch.push(visit.path);
        if change.batch.len() == BATCH_LEN {
            change.flush().await?;
        }
        next = cli.next_node(&mut walk).await;
    }

    // If the walk has failed, the znodes that it has reached still get the ACL.
    change.flush().await?;
    next?;
    if change.has_failed {
        return Err("the ACL of some znodes could not be set".into());
    }
    Ok(())
}

/// Parses the ACL in an argument, into entries that own their strings.
pub(super) fn parse_owned_acl(text: &str) -> Result<Vec<Acl<'static>>, CliError> {
    Ok(parse_acl(text)?.into_iter().map(owned_acl).collect())
}

/// One `setAcl -R` in progress.
struct AclChange<'c> {
    cli: &'c Cli,
    acl: Vec<Acl<'static>>,
    version: i32,
    location: ZnodeLocation,
    /// Whether the new stat of the top znode is printed.
    shows_stat: bool,
    /// The relative paths of the znodes that are changed next.
    batch: Vec<String>,
    has_failed: bool,
}

impl AclChange<'_> {
    /// Sets the ACLs of the batch, and prints an error for each that fails.
    async fn flush(&mut self) -> Result<(), CliError> {
        let batch = take(&mut self.batch);
        let request = |path: &String| set_acl(&self.location.absolute(path), self.acl.clone(), self.version);
        let outcomes = self.cli.client.write_each(&batch, request).await;

        for (path, outcome) in batch.iter().zip(outcomes) {
            let name = self.location.name(path);
            match outcome {
                Ok(written) if path.is_empty() && self.shows_stat => {
                    let response = decoded::<SetAclResponse>(&written.reply.record, &name);
                    show_stat(self.cli, &response.map_err(|error| CliError::about(error, &name))?.stat);
                }
                Ok(_) => {}
                Err(error) => {
                    self.cli.progress.before_output();
                    errln!("{}", CliError::about_one_of_many(error, &name).text);
                    self.has_failed = true;
                }
            }
        }
        Ok(())
    }
}

/// Runs `addauth`. Sessions that are opened later, with other ensembles, use the same credentials.
pub(super) fn add_auth(cli: &mut Cli, args: &ParsedArgs) {
    let scheme = args.words[0].as_str();
    let secret = args.words.get(1).map(String::as_bytes).unwrap_or_default();
    cli.session_config.identities.push((scheme.into(), secret.into()));
    cli.client.authenticate(scheme, secret);
}

/// Runs `whoami`, which prints the scheme and the user of each of the session's identities.
pub(super) async fn who_am_i(cli: &Cli) -> Result<(), CliError> {
    let reply = cli.read(&Request::WhoAmI, "").await?;
    let response: WhoAmIResponse<'_> = decoded(&reply.record, "").map_err(|error| cli.map_error(error))?;
    if !cli.as_json {
        outln!("Auth scheme: User");
    }

    for info in &response.client_info {
        let scheme = &info.auth_scheme;
        let user = &info.user;
        cli.print(
            format_args!("{scheme}: {user}"),
            || json!({ "scheme": scheme, "user": user }),
        );
    }
    Ok(())
}

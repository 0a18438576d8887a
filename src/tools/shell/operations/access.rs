//! Commands for ACLs and authentication: `getAcl`, `setAcl`, `addauth` and `whoami`.

use client::internal::decoded;
use output::stdout::print_json;
use output::{errln, outln};
use proto::record::{GetAclRequest, GetAclResponse, Request, SetAclRequest, SetAclResponse, WhoAmIResponse};
use serde_json::json;
use tree::acl::letters;

use super::nodes::show_stat;
use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::session::Cli;
use crate::show::{acl_text, one_line, parse_acl, stat_json, stat_text};
use crate::walk::WalkDetail;

/// Runs `getAcl`, which prints each entry on two lines, as zkCli does.
pub(super) async fn get_acl(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let path = cli.path(typed_path)?.into();
    let reply = cli.read(&Request::GetAcl(GetAclRequest { path }), typed_path).await?;
    let response: GetAclResponse<'_> = decoded(&reply.record, typed_path).map_err(|error| cli.map_error(error))?;
    if cli.as_json {
        let list: Vec<String> = response.acl.iter().map(acl_text).collect();
        let json = json!({ "acl": list, "stat": stat_json(&response.stat) });
        print_json(&json);
        return Ok(());
    }

    for acl in &response.acl {
        let scheme = one_line(acl.id.scheme.as_deref().unwrap_or_default());
        let id = one_line(acl.id.id.as_deref().unwrap_or_default());
        outln!("'{scheme},'{id}\n: {}", letters(acl.perms));
    }

    if args.has("s") {
        outln!("{}", stat_text(&response.stat));
    }
    Ok(())
}

/// Runs `setAcl`. With `-R`, it continues after a znode whose ACL it cannot set.
pub(super) async fn set_acl(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let acl = parse_acl(&args.words[1])?;
    let version = args.version()?;
    let location = cli.resolve(typed_path)?;

    // Sets the ACL of the znode at a path relative to `location`. The empty path is `location` itself.
    let set = async |relative: &str| -> Result<(), CliError> {
        let request = Request::SetAcl(SetAclRequest {
            path: Some(location.absolute(relative).into()),
            acl: Some(acl.clone()),
            version,
        });
        let reply = cli.request(&request, &location.name(relative)).await?;
        if relative.is_empty() && args.has("s") {
            let response: SetAclResponse = decoded(&reply.record, typed_path).map_err(|error| cli.map_error(error))?;
            show_stat(cli, &response.stat);
        }
        Ok(())
    };

    if !args.has("R") {
        return set("").await;
    }

    let mut walk = location.walk(WalkDetail::Names).await?;
    // The result stays "no such znode" unless the walk visits the root, whose relative path is empty.
    let mut result = Err(location.missing());
    while let Some(visit) = cli.next_node(&mut walk).await? {
        match set(&visit.path).await {
            Ok(()) if visit.path.is_empty() => result = Ok(()),
            Ok(()) => {}
            Err(error) => {
                errln!("{}", error.text);
                result = Err("the ACL of some znodes could not be set".into());
            }
        }
    }
    result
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

//! Commands for ACLs and authentication: `getAcl`, `setAcl`, `addauth` and `whoami`.

use client::znodes::decoded;
use output::{errln, outln};
use proto::record::{GetAclRequest, GetAclResponse, Request, SetAclRequest, SetAclResponse, WhoAmIResponse};
use serde_json::json;
use tree::acl::letters;

use super::nodes::show_stat;
use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::session::Cli;
use crate::show::{acl_text, parse_acl, stat_json, stat_text};
use crate::walk::WalkDetail;

pub(super) async fn get_acl(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = &given.words[0];
    let reply = cli
        .read(
            &Request::GetAcl(GetAclRequest {
                path: cli.path(shown)?.into(),
            }),
            shown,
        )
        .await?;
    let response: GetAclResponse<'_> = decoded(&reply.record, shown).map_err(|error| cli.map_error(error))?;
    if cli.as_json {
        let list: Vec<String> = response.acl.iter().map(acl_text).collect();
        outln!("{}", json!({ "acl": list, "stat": stat_json(&response.stat) }));
        return Ok(());
    }
    for acl in &response.acl {
        let scheme = acl.id.scheme.as_deref().unwrap_or_default();
        let id = acl.id.id.as_deref().unwrap_or_default();
        outln!("'{scheme},'{id}\n: {}", letters(acl.perms));
    }
    if given.has("s") {
        outln!("{}", stat_text(&response.stat));
    }
    Ok(())
}

pub(super) async fn set_acl(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = &given.words[0];
    let acl = parse_acl(&given.words[1])?;
    let version = given.number("v")?.unwrap_or(-1);
    let request = |path: &str| {
        Request::SetAcl(SetAclRequest {
            path: Some(path.to_owned().into()),
            acl: Some(acl.clone()),
            version,
        })
    };
    let place = cli.local_location(&cli.path(shown)?, shown);
    let set = async |relative: &str| -> Result<(), CliError> {
        let reply = cli
            .request(&request(&place.absolute(relative)), &place.name(relative))
            .await?;
        if relative.is_empty() && given.has("s") {
            let response: SetAclResponse = decoded(&reply.record, shown).map_err(|error| cli.map_error(error))?;
            show_stat(cli, &response.stat);
        }
        Ok(())
    };
    if !given.has("R") {
        return set("").await;
    }
    let mut walk = place.walk(WalkDetail::Names).await?;
    let mut result = Err(place.missing());
    while let Some(visit) = walk.next_node().await.map_err(|error| cli.map_error(error))? {
        match set(&visit.path).await {
            Ok(()) if visit.path.is_empty() => result = Ok(()),
            Ok(()) => {}
            // Report the error, and continue with the remaining znodes.
            Err(problem) => {
                errln!("{}", problem.text);
                result = Err("the ACL of some znodes could not be set".into());
            }
        }
    }
    result
}

pub(super) fn add_auth(cli: &mut Cli, given: &ParsedArgs) {
    let proof = given.words.get(1).map_or(&[][..], |proof| proof.as_bytes());
    // Sessions that are opened later, with other ensembles, use the same credentials.
    cli.wishes
        .identities
        .push((given.words[0].as_str().into(), proof.into()));
    cli.client.authenticate(&given.words[0], proof);
}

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

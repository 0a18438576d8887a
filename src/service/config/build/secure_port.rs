//! Takes the secure client port from this server's `server.N` line, if that has one.
//!
//! Invariant: a member that has a plaintext port starts even if it cannot serve the listed secure one, which a
//! reconfiguration may have added.

use super::client_port::resolve;
use super::tls;
use crate::members::ServerLine;
use crate::settings::Settings;
use crate::value::Value;

const PORT: &str = "secureClientPort";
const ADDRESS: &str = "secureClientPortAddress";

/// Sets `secureClientPort` and its address from `line`. Conflicting settings are added to the problems.
pub(super) fn apply_listed(settings: &mut Settings, line: &ServerLine) {
    let Some((listed_host, listed_port)) = &line.member.secure_client else {
        return;
    };
    let has_plaintext_port = line.member.client.is_some() || settings.is_on("clientPort");
    if has_plaintext_port && let Some(problem) = store_problem(settings) {
        let text = format!("has a secure client port, which stays closed: {problem}");
        settings.warnings.push(line.diagnostic(&text));
        return;
    }

    check_conflicts(settings, line, listed_host.as_deref(), *listed_port);
    settings.set_implied(PORT, Value::Int((*listed_port).into()), &line.origin);
    if let Some(host) = listed_host {
        settings.set_implied(ADDRESS, Value::Text(host.clone()), &line.origin);
    }
}

/// Returns why the stores for clients are unusable, if they are, without recording that.
fn store_problem(settings: &mut Settings) -> Option<String> {
    let warning_count = settings.warnings.len();
    let (_, problems) = settings.catch_problems(|settings| tls::stores(settings, "ssl.", "TLS"));
    settings.warnings.truncate(warning_count);

    let problem = problems.first()?;
    Some(format!("{}: {}", problem.key, problem.text))
}

fn check_conflicts(settings: &mut Settings, line: &ServerLine, listed_host: Option<&str>, listed_port: u16) {
    let key = format!("server.{}", line.member.sid.to_u64());
    if let Some(port) = settings.int_over_zero::<u16>(PORT)
        && port != listed_port
    {
        let text = format!("found {port}, but {key} has the secure client port {listed_port}; remove {PORT}");
        settings.problem(PORT, text);
    }
    if line.member.client.is_none() && settings.int_over_zero("clientPort") == Some(listed_port) {
        let text = format!("found {listed_port}, which is the secure client port in {key}; remove clientPort");
        settings.problem("clientPort", text);
    }

    let host = settings.text_if_set(ADDRESS);
    let addresses = resolve(settings, &settings.origin(ADDRESS), ADDRESS, host.as_deref());
    if addresses.is_empty() {
        return;
    }
    let listed_addresses = resolve(settings, &line.origin, &key, listed_host);
    if !addresses.iter().any(|address| listed_addresses.contains(address)) {
        let text = format!("differs from the secure client address in {key}; remove {ADDRESS}");
        settings.problem(ADDRESS, text);
    }
}

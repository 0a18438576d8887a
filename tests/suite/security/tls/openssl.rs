//! Requests through OpenSSL's command line client.

use std::net::SocketAddr;
use std::process::{Command, Stdio};

use support::certificates::Authority;
use support::{command, needs};

use super::LIMIT;

/// Sends `ruok` with OpenSSL's client, using the certificate `name` if given. Returns whether the server answers
/// `imok`.
pub(crate) fn openssl_is_served(
    authority: &Authority,
    secure: SocketAddr,
    name: Option<&str>,
    options: &[&str],
) -> bool {
    openssl_request(authority, secure, name, options, "ruok") == "imok"
}

/// Sends `request` with OpenSSL's client and returns the response.
pub(super) fn openssl_request(
    authority: &Authority,
    secure: SocketAddr,
    name: Option<&str>,
    options: &[&str],
    request: &str,
) -> String {
    let mut client = needs::program("openssl");
    client.args(["s_client", "-quiet", "-verify_return_error", "-CAfile", "ca.pem"]);
    client.args(["-connect", &secure.to_string()]);
    client.args(options).current_dir(authority.path(""));
    if let Some(name) = name {
        client.args(["-cert", &format!("{name}.crt"), "-key", &format!("{name}.key")]);
    }

    // The shell prints `request`, which is its `$1`, as a format string, so escapes such as `\r\n` are expanded. It
    // then sleeps to keep the client's input open, so that the client exits only when the server closes the connection.
    let mut input = Command::new("sh");
    input
        .args(["-c", "printf \"$1\"; sleep 20", "sh", request])
        .stdout(Stdio::piped());
    let mut input = input.spawn().expect("there is a shell");
    let answer = command::run_with_stdin(&mut client, input.stdout.take().expect("it is a pipe"), LIMIT).stdout;
    input.kill().expect("the child is ours to kill");
    input.wait().expect("the child is ours to wait for");
    answer
}

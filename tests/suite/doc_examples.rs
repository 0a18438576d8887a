//! Runs the example commands of each documentation page in order, and compares their output with the page.

use support::server::Settings;
use support::transcript::Transcript;

use crate::start;

#[test]
fn documented_commands_print_the_documented_output() {
    for page in ["locks.md", "elections.md", "queues.md", "services.md", "shared-config.md", "cli.md"] {
        let server = start(Settings::new());
        Transcript::page(env!("CARGO_BIN_EXE_ringkeeper"), page).server(server.connect_string()).finish();
    }
}

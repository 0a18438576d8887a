//! The program with which the gate checks the published crates, `tests/api/packages.py`.

use std::time::Duration;

use support::command::run;
use support::peers;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/api");
const LIMIT: Duration = Duration::from_secs(120);

#[test]
#[ignore = "needs other programs"]
fn the_source_passes_the_linter_and_the_type_checker() {
    for (tool, words) in [
        ("ruff", "check --no-cache --config ../clients/ruff.toml"),
        ("ruff", "format --check --no-cache --config ../clients/ruff.toml"),
        ("ty", "check --error-on-warning --python-version 3.11"),
    ] {
        run(peers::tool(tool).current_dir(SOURCES).args(words.split(' ')), LIMIT).expect_success(tool);
    }
}

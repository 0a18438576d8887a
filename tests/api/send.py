"""Asks the compiler which functions return a `Send` value. rustdoc does not report that for futures and `impl Trait`."""

import json
import subprocess
import tempfile

from rustdoc import Workspace

PRELUDE = "fn any<T>() -> T { loop {} } fn send(_: impl Send) {}"
# If this call is accepted, the compiler has stopped before it checked the types.
NOT_SEND = "std::rc::Rc::<u8>::default"


def returning_send(workspace: Workspace, arities: dict[str, int]) -> set[str]:
    """Compiles a call of each function. One whose type parameters cannot be inferred is left out of the result."""
    arities = arities | {NOT_SEND: 0}
    by_line = dict(enumerate(arities, start=2))
    calls = [f"fn line_{line}() {{ send({path}({'any(), ' * arities[path]})) }}" for line, path in by_line.items()]
    with tempfile.TemporaryDirectory() as output:
        command = ["rustc", "-", "--edition=2024", "--crate-type=lib", "--emit=metadata", "--out-dir", output]
        command += ["--cap-lints=allow", "--error-format=json", *workspace.externs(workspace.members)]
        done = subprocess.run(command, input="\n".join([PRELUDE, *calls]), capture_output=True, text=True, check=False)
    spans = (span for line in done.stderr.splitlines() for span in json.loads(line)["spans"])
    rejected = {by_line.get(span["line_start"]) for span in spans if span["file_name"] == "<anon>"}
    if NOT_SEND not in rejected:
        raise SystemExit(f"error: rustc did not check which futures are Send:\n{done.stderr}")
    return set(arities) - rejected

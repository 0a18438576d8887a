"""Asks the compiler for the auto traits that rustdoc omits: those of futures, `impl Trait` and hidden types."""

import json
import subprocess
import tempfile

from rustdoc import Workspace

AUTO_TRAITS = ["Send", "Sync", "Unpin", "UnwindSafe", "RefUnwindSafe"]
PRELUDE = "use std::panic::*; fn any<T>() -> T { loop {} }" + "".join(
    f"fn is_{name}(_: impl {name}) {{}}" for name in AUTO_TRAITS
)
# An expression, in which `any()` has any type, and an auto trait of its value.
Claim = tuple[str, str]
# If this is accepted, the compiler has stopped before it checked the types.
FALSE_CLAIM = ("std::rc::Rc::new(0_u8)", "Send")


def confirmed(workspace: Workspace, claims: list[Claim]) -> set[Claim]:
    """Returns the claims that compile. Those with a type parameter that cannot be inferred do not."""
    by_line = dict(enumerate([*claims, FALSE_CLAIM], start=2))
    calls = [f"fn line_{line}() {{ is_{trait}({value}) }}" for line, (value, trait) in by_line.items()]
    with tempfile.TemporaryDirectory() as output:
        command = ["rustc", "-", "--edition=2024", "--crate-type=lib", "--emit=metadata", "--out-dir", output]
        command += ["--cap-lints=allow", "--error-format=json", *workspace.externs(workspace.members)]
        done = subprocess.run(command, input="\n".join([PRELUDE, *calls]), capture_output=True, text=True, check=False)
    spans = (span for line in done.stderr.splitlines() for span in json.loads(line)["spans"])
    rejected = {by_line.get(span["line_start"]) for span in spans if span["file_name"] == "<anon>"}
    if FALSE_CLAIM not in rejected:
        raise SystemExit(f"error: rustc did not check the auto traits:\n{done.stderr}")
    return set(claims) - rejected

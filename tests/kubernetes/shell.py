"""Runs programs, and waits for conditions."""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path

# Only a hang reaches these limits.
COMMAND_SECONDS_MAX = 600
WAIT_SECONDS_MAX = 240


class Failure(Exception):
    """A command or a check has failed."""


def run(*words: str | Path, stdin: str = "") -> str:
    """Returns the output of a command that must succeed."""
    try:
        result = subprocess.run(
            words, input=stdin, capture_output=True, text=True, timeout=COMMAND_SECONDS_MAX, check=False
        )
    except subprocess.TimeoutExpired as error:
        raise Failure(str(error)) from None
    if result.returncode != 0:
        command = " ".join(map(str, words))
        raise Failure(f"{command} exited with {result.returncode}:\n{result.stdout}{result.stderr}")
    return result.stdout


def check(condition: object, claim: str) -> None:
    """Fails unless the claim holds."""
    if not condition:
        raise Failure(f"expected that {claim}")


def check_refused(action: Callable[[], object], reason: str) -> None:
    """Fails unless the action fails, and gives this reason."""
    try:
        action()
    except Failure as failure:
        check(reason in str(failure), f"the error has {reason!r}: {failure}")
        return
    raise Failure(f"expected a failure with {reason!r}")


def wait_until(claim: str, condition: Callable[[], object]) -> None:
    """Waits until the condition returns something true. A failure counts as false."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    last = ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (Failure, OSError) as error:
            last = f": {error}"
        time.sleep(0.5)
    raise Failure(f"gave up waiting until {claim}{last}")

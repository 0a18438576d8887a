#!/usr/bin/env -S python3 -B
"""Tests the files of a release in a Kubernetes cluster with one node, which it starts and removes.

The cluster has its own namespaces and cgroups, and no route to other hosts. It can write only to a directory in
target/kubernetes, where its logs stay if a scenario fails.

Exit codes: 0 if every scenario has passed, 1 if one has failed, 2 for wrong usage, and 3 if the host cannot run it.
"""

import argparse
import platform
import shutil
import sys
import tempfile
import traceback
from pathlib import Path

import images
import node
import sandbox
from ensemble import Ensemble
from scenarios import SCENARIOS
from shell import Failure, run

CACHE = Path(__file__).resolve().parents[2] / "target/kubernetes"
HOST_UNFIT = 3


def parse_arguments() -> argparse.Namespace:
    """Returns the command line, with the archive and the chart that it leads to."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("release", type=Path, help="the directory with the release's files, such as target/package")
    parser.add_argument("previous", type=Path, help="the previous release's archive for this machine")
    parser.add_argument("scenarios", nargs="*", help=f"any of {', '.join(SCENARIOS)}; the default is all")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()

    archives = list(arguments.release.glob(f"ringkeeper-*-{platform.machine()}-linux.tar.gz"))
    charts = list(arguments.release.glob("ringkeeper-*.tgz"))
    if len(archives) != 1 or len(charts) != 1:
        parser.error(
            f"{arguments.release} needs one archive for this machine and one chart; see tuning/package/release"
        )
    if not arguments.previous.is_file():
        parser.error(f"{arguments.previous} is not a file")
    for name in set(arguments.scenarios) - set(SCENARIOS):
        parser.error(f"{name} is not a scenario; use {', '.join(SCENARIOS)}")

    arguments.archive = archives[0].resolve()
    arguments.chart = charts[0].resolve()
    arguments.previous = arguments.previous.resolve()
    return arguments


def run_outside() -> int:
    """Prepares what needs the network, and runs this program again in the sandbox."""
    obstacles = sandbox.obstacles(node.PROGRAMS + images.PROGRAMS)
    if obstacles:
        print("This host cannot run the cluster. CONTRIBUTING.md lists what it needs.", file=sys.stderr)
        print("\n".join(f"  - {obstacle}" for obstacle in obstacles), file=sys.stderr)
        return HOST_UNFIT

    CACHE.mkdir(parents=True, exist_ok=True)
    images.prepare_base(CACHE)
    work = Path(tempfile.mkdtemp(prefix="run-", dir=CACHE))
    code = sandbox.run([sys.executable, "-B", *sys.argv, "--inside", str(work)], work)
    if code == 0:
        shutil.rmtree(work)
    else:
        print(f"The logs are in {work / 'log'}.", file=sys.stderr)
    return code


def run_inside(arguments: argparse.Namespace) -> int:
    """Starts the cluster, and runs each scenario in a namespace of its own."""
    work: Path = arguments.inside
    try:
        sandbox.isolate(work)
        node.start(work)
    except Failure as failure:
        print(f"This host cannot run the cluster: {failure}", file=sys.stderr)
        return HOST_UNFIT
    print(run("kubelet", "--version").strip(), "is running")
    releases = images.load(CACHE, work, arguments.archive, arguments.previous)

    failed = []
    for name in arguments.scenarios or SCENARIOS:
        print(f"{name}:")
        ensemble = Ensemble(name, arguments.chart, releases)
        try:
            SCENARIOS[name](ensemble)
        except (Failure, OSError):
            traceback.print_exc()
            failed.append(name)
        ensemble.remove(work / "log")
    print(f"failed: {', '.join(failed)}" if failed else "passed")
    return 1 if failed else 0


def main() -> int:
    """Runs the half that the arguments select."""
    arguments = parse_arguments()
    try:
        return run_inside(arguments) if arguments.inside else run_outside()
    except Failure as failure:
        print(f"error: {failure}", file=sys.stderr)
        return 1


if __name__ == "__main__":
    sys.exit(main())

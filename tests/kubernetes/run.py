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
import s3
import sandbox
from ensemble import Ensemble
from scenarios import SCENARIOS
from shell import Failure, run

CACHE = Path(__file__).resolve().parents[2] / "target/kubernetes"
HOST_UNFIT = 3


def parse_arguments() -> argparse.Namespace:
    """Returns the command line, with the files of both releases."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("release", type=release_files, help="the directory with the release's files")
    parser.add_argument("previous", type=release_files, help="the directory with the previous release's files")
    parser.add_argument("scenarios", nargs="*", help=f"any of {', '.join(SCENARIOS)}; the default is all")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    for name in set(arguments.scenarios) - set(SCENARIOS):
        parser.error(f"{name} is not a scenario; use {', '.join(SCENARIOS)}")
    return arguments


def release_files(directory: str) -> images.ReleaseFiles:
    """Finds the archive and the chart in a directory such as target/package."""
    archives = list(Path(directory).glob(f"ringkeeper-*-{platform.machine()}-linux.tar.gz"))
    charts = list(Path(directory).glob("ringkeeper-*.tgz"))
    if len(archives) != 1 or len(charts) != 1:
        raise argparse.ArgumentTypeError(
            f"{directory} needs one archive for this machine and one chart; see tuning/package/release"
        )
    return images.ReleaseFiles(archives[0].resolve(), charts[0].resolve())


def run_outside() -> int:
    """Prepares what needs the network, and runs this program again in the sandbox."""
    obstacles = sandbox.obstacles(node.PROGRAMS + images.PROGRAMS + s3.PROGRAMS)
    if not (images.PEERS / "jars-log").is_dir():
        obstacles.append(f"ZooKeeper is not in {images.PEERS}; run tests/setup")
    if obstacles:
        print("This host cannot run the cluster. tuning/package/README.md lists what it needs.", file=sys.stderr)
        print("\n".join(f"  - {obstacle}" for obstacle in obstacles), file=sys.stderr)
        return HOST_UNFIT

    CACHE.mkdir(parents=True, exist_ok=True)
    images.prepare_base(CACHE)
    work = Path(tempfile.mkdtemp(prefix="run-", dir=CACHE))
    code = sandbox.run([sys.executable, "-B", *sys.argv, "--inside", str(work)], work, images.PEERS.resolve())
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
    releases = images.load(CACHE, work, arguments.release, arguments.previous)

    failed = []
    for name in arguments.scenarios or SCENARIOS:
        print(f"{name}:")
        ensemble = Ensemble(name, releases.current.chart, releases)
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

"""One ensemble in a namespace of its own: the operator's commands, and the checks after each step."""

import json
import re
import time
from collections.abc import Generator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from client import PARENT, Session, Tls, Writer, ask
from images import Release, Releases
from shell import Failure, check, run, wait_until

NAME = "ringkeeper"
# Five members with the chart's request would not fit on a small host.
CPU_REQUEST = "50m"
SERVER_CONTAINERS = ["ringkeeper", "zookeeper"]


def base_values(release: Release) -> list[str]:
    """Returns the values with which a release runs in this cluster."""
    return [
        f"image.repository={release.repository}",
        f"image.tag={release.tag}",
        f"resources.requests.cpu={CPU_REQUEST}",
    ]


def runs_zookeeper(pod: dict[str, Any]) -> bool:
    """Returns whether a pod is one of Bitnami's chart."""
    return pod["spec"]["containers"][0]["name"] == "zookeeper"


def as_options(*values: str) -> list[str]:
    """Returns the options of helm that set these values."""
    return [f"--set={value}" for value in values]


class Ensemble:
    """The release `ringkeeper`, in a namespace that enforces the security level "restricted"."""

    def __init__(self, namespace: str, chart: Path, releases: Releases) -> None:
        self.namespace = namespace
        self.chart = chart
        self.releases = releases
        # The StatefulSet and the clients' Service, and the labels of the members' pods.
        self.name = NAME
        self.selector = f"app.kubernetes.io/name={NAME}"
        self.helm_program = "helm"
        # How the checks connect.
        self.tls: Tls | None = None
        self.acknowledged: set[str] = set()
        run("kubectl", "create", "namespace", namespace)
        run("kubectl", "label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")
        wait_until("the namespace accepts pods", lambda: self.kubectl("get", "serviceaccount", "default"))

    def kubectl(self, *words: str | Path, stdin: str = "") -> str:
        """Runs kubectl in the namespace."""
        return run("kubectl", "--namespace", self.namespace, *words, stdin=stdin)

    def get(self, *words: str) -> dict[str, Any]:
        """Returns a resource, or a list of them."""
        return json.loads(self.kubectl("get", *words, "--output=json"))

    def helm(self, *words: str | Path) -> str:
        """Runs helm in the namespace."""
        return run(self.helm_program, "--namespace", self.namespace, *words)

    def install(self, *values: str) -> None:
        """Installs the chart with these values, and waits until clients can connect."""
        began = time.monotonic()
        self.helm("install", NAME, self.chart, "--wait", *as_options(*base_values(self.releases.current), *values))
        self.wait_until_reachable()
        print(f"  installing: {time.monotonic() - began:.0f} s")

    def upgrade(self, *values: str, options: tuple[str, ...] = ("--wait",)) -> None:
        """Changes some values."""
        self.helm("upgrade", NAME, self.chart, "--reuse-values", *options, *as_options(*values))

    def apply_manifest(self, release: Release) -> None:
        """Applies a release's plain manifest, and waits for its rollout."""
        manifest = release.manifest.read_text().replace(
            "image: ringkeeper\n", f"image: {release.repository}:{release.tag}\n"
        )
        self.kubectl("apply", "--filename=-", stdin=manifest.replace("500m", CPU_REQUEST))
        self.wait_for_rollout()

    def wait_for_rollout(self) -> None:
        """Waits until all pods are current and ready."""
        self.kubectl("rollout", "status", f"statefulset/{self.name}", "--timeout=5m")

    def wait_until_reachable(self) -> None:
        """Waits until the Service leads to a member."""
        wait_until("the Service works", lambda: Session(self.service_address(), self.tls).close() is None)

    def service_address(self) -> str:
        """Returns the address of the clients' Service."""
        return self.get("service", self.name)["spec"]["clusterIP"]

    def pods(self) -> list[dict[str, Any]]:
        """Returns the members' pods, in the order of their numbers."""
        return self.get("pods", f"--selector={self.selector}")["items"]

    def containers(self) -> list[dict[str, Any]]:
        """Returns the status of each member's container."""
        statuses = [status for pod in self.pods() for status in pod["status"].get("containerStatuses", [])]
        return [status for status in statuses if status["name"] in SERVER_CONTAINERS]

    def exec(self, number: int, *words: str) -> str:
        """Runs `ringkeeper` in a pod."""
        return self.kubectl("exec", f"{self.name}-{number}", "--", "ringkeeper", *words)

    def modes(self) -> list[str]:
        """Returns each member's role, if all of them serve."""
        return [self._mode(number, pod) for number, pod in enumerate(self.pods())]

    def _mode(self, number: int, pod: dict[str, Any]) -> str:
        if not runs_zookeeper(pod):
            return json.loads(self.exec(number, "status", "--json"))["mode"]
        mode = re.search("Mode: (.*)", ask(pod["status"].get("podIP", ""), "srvr"))
        if not mode:
            raise Failure(f"{pod['metadata']['name']} does not serve")
        return mode[1]

    def password(self) -> str:
        """Returns the super user's generated password, in base64."""
        return self.get("secret", f"{self.name}-super")["data"]["password"]

    def wait_for_log(self, number: int, text: str) -> None:
        """Waits until a member's container has logged this text."""
        wait_until(f"pod {number} logs {text!r}", lambda: text in self.kubectl("logs", f"{self.name}-{number}"))

    def control_container(self, number: int, *words: str) -> None:
        """Kills, pauses or resumes a member, without Kubernetes."""
        [status] = self.get("pod", f"{self.name}-{number}")["status"]["containerStatuses"]
        run("ctr", "--namespace=k8s.io", "tasks", *words, status["containerID"].removeprefix("containerd://"))

    @contextmanager
    def paused(self, number: int) -> Generator[None]:
        """Keeps a member frozen."""
        self.control_container(number, "pause")
        try:
            yield
        finally:
            self.control_container(number, "resume")

    def replace_volume(self, number: int) -> None:
        """Deletes a member's pod with its data."""
        self.kubectl("delete", "persistentvolumeclaim", f"data-{self.name}-{number}", "--wait=false")
        self.kubectl("delete", "pod", f"{self.name}-{number}")

    def create_claim(self, name: str) -> None:
        """Creates a claim that does not belong to the release."""
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}
        claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}
        self.kubectl("create", "--filename=-", stdin=json.dumps(claim))

    def back_up(self, name: str = NAME) -> None:
        """Runs the CronJob now, and waits until it has succeeded."""
        job = f"backup-{time.monotonic_ns()}"
        self.kubectl("create", "job", job, f"--from=cronjob/{name}-backup")
        self.kubectl("wait", "--for=condition=Complete", f"job/{job}", "--timeout=2m")

    @contextmanager
    def step(self, title: str, members: int = 3) -> Generator[None]:
        """Runs a step under writes, waits for all members, checks them, and prints the times."""
        began = time.monotonic()
        writer = Writer(self.service_address(), self.tls, self.acknowledged)
        try:
            wait_until("a first write succeeds", lambda: writer.has_written_since(began + 0.5))
            writer.longest_pause = 0
            began = time.monotonic()
            yield
            wait_until(f"{members} members serve", lambda: self._are_ready(members))
            ended = time.monotonic()
            wait_until("writes succeed again", lambda: writer.has_written_since(ended))
        finally:
            writer.stop()
        self.check_members(members)
        print(
            f"  {title}: {ended - began:.0f} s, longest pause {writer.longest_pause:.2f} s, {len(self.acknowledged)} writes kept"
        )

    def _are_ready(self, count: int) -> bool:
        return [container["ready"] for container in self.containers()] == [True] * count and len(self.modes()) == count

    def check_members(self, count: int) -> None:
        """Checks that the pods are the members of one ensemble, and that each has every acknowledged write."""
        modes = self.modes()
        if (count, modes) != (1, ["standalone"]):
            check(sorted(modes) == ["follower"] * (count - 1) + ["leader"], f"one of {count} members leads: {modes}")
        if modes != ["standalone"] and not runs_zookeeper(self.pods()[0]):
            listed = self.exec(0, "cli", "config")
            check(listed.count(":participant") == count, f"the list has {count} voters: {listed}")

        for pod in self.pods():
            session = Session(pod["status"]["podIP"], self.tls)
            lost = self.acknowledged - session.children(PARENT)
            session.close()
            check(not lost, f"{pod['metadata']['name']} has all writes, but it lacks {len(lost)}")

    def remove(self, logs: Path) -> None:
        """Saves the pods' logs and the events, and removes the pods."""
        with (logs / f"scenario-{self.namespace}").open("w") as file:
            file.write(self.kubectl("get", "events"))
            for pod in self.kubectl("get", "pods", "--output=name").split():
                with suppress(Failure):
                    file.write(self.kubectl("logs", "--prefix", pod))
        self.kubectl("delete", "cronjobs", "--all")
        # Only a pod's first deletion decides how long its preStop hook may run.
        self.kubectl("delete", "statefulsets", "--all", "--cascade=orphan")
        self.kubectl("delete", "pods", "--all", "--grace-period=1")

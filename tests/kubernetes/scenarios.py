"""The scenarios. Each step runs under writes, and ends with a check of every member. Times are printed, but decide nothing."""

import time
from collections.abc import Callable

from client import OK, PARENT, Session
from ensemble import NAME, Ensemble
from security import secure
from shell import check, check_refused, wait_until

# Longer than empty members would wait for an absent one, and than DNS remembers that a name did not exist.
ISOLATION_SECONDS = 40
SYSTEM_ERROR = -1


def failures(ensemble: Ensemble) -> None:
    """Installs the defaults, and takes members away."""
    ensemble.install()
    ensemble.helm("test", NAME)

    with ensemble.step("killing the leader"):
        leader = ensemble.modes().index("leader")
        ensemble.control_container(leader, "kill", "--signal=KILL")
        wait_until("it has restarted", lambda: ensemble.containers()[leader]["restartCount"] == 1)
    with ensemble.step("a rolling restart"):
        ensemble.kubectl("rollout", "restart", f"statefulset/{NAME}")
        ensemble.wait_for_rollout()
    with ensemble.step("changing a setting"):
        ensemble.upgrade("config.snapCount=4194304", "config.syncLimit=6")
    settings = ensemble.exec(0, "check-config", "/conf/zoo.cfg")
    check("snapCount=4194304" in settings and "syncLimit=6" in settings, f"the settings apply: {settings}")

    with ensemble.step("losing the first member's volume"):
        ensemble.replace_volume(0)
    with ensemble.step("deleting all pods"):
        ensemble.kubectl("delete", "pods", f"--selector=app.kubernetes.io/name={NAME}")


def upgrade(ensemble: Ensemble) -> None:
    """Applies this release's plain manifest over the previous one's."""
    ensemble.apply_manifest(ensemble.releases.previous)
    before = ensemble.exec(0, "version")
    with ensemble.step("upgrading from the previous release"):
        ensemble.apply_manifest(ensemble.releases.current)
    check(ensemble.exec(0, "version") != before, "the version has changed")


def scaling(ensemble: Ensemble) -> None:
    """Scales up and down, also on volumes that were left behind, and tries steps that must fail."""
    ensemble.install("replicaCount=1")
    scale_while_the_member_is_away(ensemble)
    for count in [5, 3, 1, 5]:
        with ensemble.step(f"scaling to {count}", count):
            ensemble.upgrade(f"replicaCount={count}")
    with ensemble.step("rolling back to 1", 1):
        ensemble.helm("rollback", NAME, "--wait")
    with ensemble.step("scaling to 3"):
        ensemble.upgrade("replicaCount=3")

    check_refused(lambda: ensemble.upgrade("replicaCount=2"), "tolerates no failure")
    with ensemble.step("refusing to scale to a member that is frozen"), ensemble.paused(0):
        wait_until("the member is not ready", lambda: not ensemble.containers()[0]["ready"])
        check_refused(lambda: ensemble.upgrade("replicaCount=1", "scaling.timeoutSeconds=15"), "could cost the quorum")
    with ensemble.step("restarting with the lists of the first start"):
        ensemble.kubectl("rollout", "restart", f"statefulset/{NAME}")
        ensemble.wait_for_rollout()


def scale_while_the_member_is_away(ensemble: Ensemble) -> None:
    """Lets two new pods run without the only member, first empty and then with its data. They must not serve."""

    def check_that_new_pods_wait() -> None:
        wait_until(
            "the new pods run", lambda: [status["started"] for status in ensemble.containers()][1:] == [True] * 2
        )
        time.sleep(ISOLATION_SECONDS)
        for number in [1, 2]:
            check_refused(lambda number=number: ensemble.exec(number, "status"), "not serving")

    with ensemble.step("repeating an upgrade to 3 that was interrupted while the member was frozen"):
        with ensemble.paused(0):
            ensemble.upgrade("replicaCount=3", options=("--no-hooks",))
            check_that_new_pods_wait()
        wait_until("the new pods follow", lambda: len(ensemble.modes()) == 3)
        with ensemble.paused(0):
            ensemble.kubectl("delete", "pods", f"{NAME}-1", f"{NAME}-2")
            check_that_new_pods_wait()
        ensemble.upgrade("replicaCount=3")


def restore(ensemble: Ensemble) -> None:
    """Backs up twice, loses all volumes, and follows the manual's steps for a restore."""
    backups = ["backup.existingClaim=backup", "networkPolicy.enabled=true"]
    restoring = ["replicaCount=1", "restore.existingClaim=backup"]
    ensemble.create_claim("backup")
    ensemble.install(*backups)
    with ensemble.step("a first backup"):
        ensemble.back_up()
    ensemble.back_up()
    Session(ensemble.service_address()).create([f"{PARENT}/after-the-backup"])

    restore_copy(ensemble, backups + restoring)

    ensemble.helm("uninstall", NAME, "--wait")
    check_refused(lambda: ensemble.install(*backups, *restoring), "an earlier ensemble")
    ensemble.kubectl("delete", "persistentvolumeclaim", f"data-{NAME}-0")
    check_refused(lambda: ensemble.install("replicaCount=1"), "an earlier ensemble")
    ensemble.kubectl("delete", "persistentvolumeclaims", f"--selector=app.kubernetes.io/name={NAME}")
    ensemble.install(*backups, *restoring)
    ensemble.check_members(1)
    restored = Session(ensemble.service_address()).children(PARENT)
    check("after-the-backup" not in restored, "the data comes from the backup")

    with ensemble.step("restarting the restored member", 1):
        ensemble.kubectl("delete", "pod", f"{NAME}-0")
    with ensemble.step("growing the restored ensemble"):
        ensemble.upgrade("restore.existingClaim=", "replicaCount=3")
    with ensemble.step("removing the data of the member that started alone"):
        ensemble.kubectl("exec", f"{NAME}-0", "--", "mv", "/data/version-2", "/data/aside")
        ensemble.kubectl("delete", "pod", f"{NAME}-0")
    with ensemble.step("continuing the backup"):
        ensemble.back_up()


def restore_copy(ensemble: Ensemble, values: list[str]) -> None:
    """Restores under another name, and lets that copy back up to the same claim. The original's backup must not change."""
    image = ensemble.releases.current
    values = [*values, f"restore.from={NAME}", f"image.repository={image.repository}", f"image.tag={image.tag}"]
    ensemble.helm("install", "copy", ensemble.chart, "--wait", *[f"--set={value}" for value in values])
    ensemble.helm("upgrade", "copy", ensemble.chart, "--wait", "--reuse-values", "--set=restore.existingClaim=")
    ensemble.kubectl("exec", f"copy-{NAME}-0", "--", "ringkeeper", "cli", "create", f"{PARENT}/after-the-backup")
    ensemble.back_up(f"copy-{NAME}")
    ensemble.helm("uninstall", "copy", "--wait")


def memory(ensemble: Ensemble) -> None:
    """Fills the tree to its limit in the default container, and makes members load and send it."""
    ensemble.install()
    session = Session(ensemble.service_address())
    batches = 0
    codes = [OK]
    while SYSTEM_ERROR not in codes:
        check(set(codes) == {OK}, f"writes succeed below the limit: {set(codes)}")
        parent = f"/fill-{batches}"
        codes = session.create([parent] + [f"{parent}/{number:030}" for number in range(1000)], bytes(200))
        batches += 1
    print(f"  writes were refused after {batches * 1000} znodes")

    # This makes room for the writer.
    for batch in range(10):
        ensemble.exec(0, "cli", "deleteall", f"/fill-{batch}")
    with ensemble.step("losing a volume at the limit"):
        ensemble.replace_volume(ensemble.modes().index("follower"))
    check(not any(status["restartCount"] for status in ensemble.containers()), "no member has run out of memory")
    with ensemble.step("a rolling restart at the limit"):
        ensemble.kubectl("rollout", "restart", f"statefulset/{NAME}")
        ensemble.wait_for_rollout()
    check(not any(status["restartCount"] for status in ensemble.containers()), "no member has run out of memory")


SCENARIOS: dict[str, Callable[[Ensemble], None]] = {
    "failures": failures,
    "upgrade": upgrade,
    "scaling": scaling,
    "security": secure,
    "restore": restore,
    "memory": memory,
}

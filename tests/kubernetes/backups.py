"""The scenarios that back up and restore, by the manual's steps."""

import base64
import json
import os
import time
from pathlib import Path
from typing import Any

import s3
from capture import recording
from client import OK, PARENT, Session
from ensemble import NAME, Ensemble
from images import RCLONE_IMAGE
from shell import Failure, check, check_refused, wait_until

# The 31st of February, so that only the scenario starts jobs.
NEVER = "backup.schedule=0 0 31 2 *"
UPLOAD = f"{NAME}-upload"
LATE_WRITE = "after-the-backup"
# How `ringkeeper backup` reports a gap.
GAP = "a new timeline begins"
# What `ringkeeper verify` advises for a damaged file.
DAMAGE = "Replace it from another copy"


def restore_from_claim(ensemble: Ensemble) -> None:
    """Backs up to a claim, and restores a copy. Then restores in place, and continues the backup."""
    ensemble.create_claim("backup")
    ensemble.install("backup.existingClaim=backup", NEVER)
    check_that_a_stuck_job_ends(ensemble)
    with ensemble.step("a first backup"):
        ensemble.back_up()
    ensemble.back_up()
    write_late(ensemble)
    restore_copy(ensemble)

    restoring = ["replicaCount=1", "restore.existingClaim=backup"]
    check_refused(lambda: ensemble.upgrade(*restoring), "a restore never replaces data")
    ensemble.check_members(3)
    restore_in_place(ensemble, *restoring)

    with ensemble.step("restarting the restored member", 1):
        ensemble.kubectl("delete", "pod", f"{NAME}-0")
    with ensemble.step("growing the restored ensemble"):
        ensemble.upgrade("restore.existingClaim=", "replicaCount=3")
    check_refused(lambda: ensemble.helm("rollback", NAME), "a restore never replaces data")
    with ensemble.step("removing the data of the member that started alone"):
        ensemble.kubectl("exec", f"{NAME}-0", "--", "mv", "/data/version-2", "/data/aside")
        ensemble.kubectl("delete", "pod", f"{NAME}-0")
    with ensemble.step("continuing the backup"):
        check_refused(lambda: run_job(ensemble, f"{NAME}-backup"), GAP)
        ensemble.back_up()

    damage(min(claim_directory(ensemble, "backup").glob(f"{NAME}/*/version-2/snapshot.*")))
    check_refused(lambda: run_job(ensemble, f"{NAME}-backup"), DAMAGE)


def restore_from_s3(ensemble: Ensemble) -> None:
    """Backs up to object storage, interrupts an upload, deletes all claims, and restores."""
    with s3.serving(Path(f"log/s3-{ensemble.namespace}")) as store:
        files = [f"--from-file={file}" for file in [store.configuration, store.certificate]]
        ensemble.kubectl("create", "secret", "generic", "rclone", *files)
        remote = [f"path={s3.BUCKET}", "existingSecret=rclone", f"image={RCLONE_IMAGE}"]
        ensemble.install(*[f"backup.remote.{value}" for value in remote], NEVER)
        place = f"{s3.BUCKET}/{ensemble.namespace}/{NAME}"

        with ensemble.step("three uploads"):
            for _ in range(3):
                run_job(ensemble, UPLOAD)
        check(complete_numbers(store, place) == [2, 3], "the storage keeps the two newest uploads")
        # The chart then generates another certificate, as it does at each rendering without a cluster.
        ensemble.kubectl("delete", "secret", f"{NAME}-admin-tls")
        ensemble.upgrade()
        check_that_the_network_sees_no_secret(ensemble)
        write_late(ensemble)
        interrupt_upload(ensemble, store, place)

        restore_in_place(ensemble, "replicaCount=1", "restore.fromRemote=true")
        with ensemble.step("growing the restored ensemble"):
            ensemble.upgrade("restore.fromRemote=false", "replicaCount=3")
        with ensemble.step("continuing the backup"):
            check_refused(lambda: run_job(ensemble, UPLOAD), GAP)
            check(complete_numbers(store, place) == [4, 5], "a backup with a gap is uploaded")
            run_job(ensemble, UPLOAD)
        check(len(folders(store, place)) == 2, f"the interrupted upload was removed: {folders(store, place)}")
        check_that_damage_is_not_uploaded(ensemble, store, place)


def prepare_job(ensemble: Ensemble, cron_job: str) -> dict[str, Any]:
    """Returns a job as the CronJob would create it."""
    words = ["create", "job", f"job-{time.monotonic_ns()}", f"--from=cronjob/{cron_job}"]
    return json.loads(ensemble.kubectl(*words, "--dry-run=client", "--output=json"))


def start_job(ensemble: Ensemble, job: dict[str, Any]) -> str:
    """Creates a job, and returns its name."""
    ensemble.kubectl("create", "--filename=-", stdin=json.dumps(job))
    return job["metadata"]["name"]


def await_job(ensemble: Ensemble, name: str) -> None:
    """Waits until a job has ended. If it has failed, fails with the reason and its logs."""

    def conditions() -> list[dict[str, str]]:
        found = ensemble.get("job", name)["status"].get("conditions", [])
        return [condition for condition in found if condition["type"] in ("Complete", "Failed")]

    wait_until("the job has ended", conditions)
    [condition] = conditions()
    if condition["type"] == "Failed":
        pods = ensemble.get("pods", f"--selector=job-name={name}")["items"]
        raise Failure(f"{condition['reason']}: {job_log(ensemble, pods)}")


def job_log(ensemble: Ensemble, pods: list[dict[str, Any]]) -> str:
    """Returns what the containers of these pods have printed, as far as they have run."""
    options = ["--all-containers", "--ignore-errors"]
    return "".join(ensemble.kubectl("logs", pod["metadata"]["name"], *options) for pod in pods)


def run_job(ensemble: Ensemble, cron_job: str) -> None:
    """Runs a job of the CronJob, which must succeed."""
    await_job(ensemble, start_job(ensemble, prepare_job(ensemble, cron_job)))


def write_late(ensemble: Ensemble) -> None:
    """Creates a znode that the backup lacks."""
    session = Session(ensemble.service_address())
    check(session.create([f"{PARENT}/{LATE_WRITE}"]) == [OK], "the write succeeds")
    session.close()


def restore_in_place(ensemble: Ensemble, *values: str) -> None:
    """Deletes the members with all their claims, and restores. The clients' Service must stay."""
    service = ensemble.get("service", NAME)["metadata"]["uid"]
    began = time.monotonic()
    # Pods that the StatefulSet's deletion removes would get their whole grace period, and wait to keep the quorum.
    at_once = ["--cascade=orphan", "--grace-period=1"]
    ensemble.kubectl("delete", "statefulset,pods,pvc", f"--selector={ensemble.selector}", *at_once)
    claims = ensemble.kubectl("get", "pvc", "--output=name")
    check(f"data-{NAME}-" not in claims, f"no member has a claim: {claims}")
    ensemble.upgrade(*values)
    ensemble.wait_until_reachable()
    print(f"  deleting all claims and restoring: {time.monotonic() - began:.0f} s")

    ensemble.check_members(1)
    check(LATE_WRITE not in Session(ensemble.service_address()).children(PARENT), "the data comes from the backup")
    check(ensemble.get("service", NAME)["metadata"]["uid"] == service, "the Service is the same")


def restore_copy(ensemble: Ensemble) -> None:
    """Restores under another name, and lets that copy back up to the same claim. The original's backup must not change."""
    values = Path(f"values-{ensemble.namespace}.json")
    values.write_text(ensemble.helm("get", "values", NAME, "--output=json"))
    restoring = f"--set=replicaCount=1,restore.existingClaim=backup,restore.from={NAME}"
    ensemble.helm("install", "copy", ensemble.chart, "--wait", "--values", values, restoring)
    ensemble.helm("upgrade", "copy", ensemble.chart, "--wait", "--reuse-values", "--set=restore.existingClaim=")
    ensemble.kubectl("exec", f"copy-{NAME}-0", "--", "ringkeeper", "cli", "create", f"{PARENT}/{LATE_WRITE}")
    ensemble.back_up(f"copy-{NAME}")
    ensemble.helm("uninstall", "copy", "--wait")


def check_that_a_stuck_job_ends(ensemble: Ensemble) -> None:
    """Runs a job whose claim does not exist, so that its pod never starts."""
    ensemble.upgrade("backup.existingClaim=missing", "backup.deadlineSeconds=5")
    check_refused(lambda: run_job(ensemble, f"{NAME}-backup"), "DeadlineExceeded")
    ensemble.upgrade("backup.existingClaim=backup", "backup.deadlineSeconds=3000")


def check_that_the_network_sees_no_secret(ensemble: Ensemble) -> None:
    """Records the packets of a job that fetches a new znode. A client's read shows that the recording would find it."""
    name = f"{PARENT}/not-in-plain-text"
    password = base64.b64decode(ensemble.get("secret", f"{NAME}-super")["data"]["password"])
    members = [pod["status"]["podIP"] for pod in ensemble.pods()]
    with recording(members) as packets:
        check(Session(ensemble.service_address()).create([name]) == [OK], "the write succeeds")
    check(name.encode() in packets, "the recording has a client's plain text")

    with recording(members) as packets:
        run_job(ensemble, UPLOAD)
    check(name.encode() not in packets, "no data is sent in plain text")
    check(password not in packets, "the password is not sent in plain text")


def folders(store: s3.Store, place: str) -> set[str]:
    """Returns the uploads that have a file. Unlike S3, SeaweedFS lists an emptied folder for a while."""
    return {file.split("/")[0] for file in store.rclone("lsf", "--recursive", "--files-only", place).split()}


def complete_numbers(store: s3.Store, place: str) -> list[int]:
    """Returns the numbers of the uploads that have a manifest."""
    manifests = store.rclone("lsf", "--recursive", "--files-only", "--include=manifest", place).split()
    return sorted(int(manifest.split("-")[0]) for manifest in manifests)


def interrupt_upload(ensemble: Ensemble, store: s3.Store, place: str) -> None:
    """Kills a slow upload once some of its files have arrived. The complete uploads must not change."""

    def checksums() -> set[str]:
        return set(store.rclone("md5sum", "--download", place).splitlines())

    # At this rate, the log would take a quarter of an hour.
    slow = [{"name": "RCLONE_BWLIMIT", "value": "4K"}]
    session = Session(ensemble.service_address())
    check(
        session.create([f"/large-{number}" for number in range(8)], os.urandom(500_000)) == [OK] * 8, "writes succeed"
    )
    before = checksums()
    job = prepare_job(ensemble, UPLOAD)
    job["spec"]["template"]["spec"]["containers"][0]["env"] = slow
    name = start_job(ensemble, job)
    wait_until("the upload has begun", lambda: checksums() != before)
    ensemble.kubectl("delete", "pods", f"--selector=job-name={name}")

    check_refused(lambda: await_job(ensemble, name), "BackoffLimitExceeded")
    check(checksums() > before, "the earlier uploads are unchanged")
    check(complete_numbers(store, place) == [3, 4], "the interrupted upload has no manifest")


def check_that_damage_is_not_uploaded(ensemble: Ensemble, store: s3.Store, place: str) -> None:
    """Damages the oldest snapshot of the newest upload, which only verifying reads. Then follows the manual's way out."""
    newest = f"{place}/{max(folders(store, place))}/"
    snapshot = newest + min(store.rclone("lsf", "--recursive", "--files-only", "--include=snapshot.*", newest).split())
    file = Path(f"snapshot-{ensemble.namespace}").resolve()
    store.rclone("copyto", snapshot, file)
    damage(file)
    store.rclone("copyto", file, snapshot)

    check_refused(lambda: run_job(ensemble, UPLOAD), DAMAGE)
    check(complete_numbers(store, place) == [5, 6], "the intact upload stays")
    store.rclone("purge", newest)
    run_job(ensemble, UPLOAD)
    print("  a damaged backup has failed its job, and was not uploaded")


def claim_directory(ensemble: Ensemble, claim: str) -> Path:
    """Returns where the node stores a claim's files."""
    volume = ensemble.get("pvc", claim)["spec"]["volumeName"]
    return Path(ensemble.get("persistentvolume", volume)["spec"]["local"]["path"])


def damage(file: Path) -> None:
    """Flips a bit in the middle of a file."""
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 1
    file.write_bytes(content)

"""Restores an encrypted backup of the chart, and a snapshot of etcd from outside of Kubernetes."""

import re

from ...hosts import Failure
from ...hosts.manual import Block, code_of, example
from ..cluster import field, kubectl
from ..manual import commands_of, fill_in
from ..members import expect_key, member_pods, raftkv, wait_for_members
from ..packages import image, run_in_archive
from ..processes import expect_in, refusal, wait_until
from . import statefulset
from .chart_tls import PASSWORD, check_logins, create_secrets, run_client_pod

ENCRYPT = Block("helm", "Encrypt the backups")
INSTALL_AGAIN = Block("helm", "Restore a backup")
SEND_FILE = Block("helm", "Restore a file from your machine")
SAVE_SNAPSHOT = Block("helm", "Move from Bitnami's etcd")
TEMPLATE = "restore-pod.yaml"

FORWARD_PORT = """
coproc kubectl port-forward etcd-0 2379 2>&1
trap "kill $COPROC_PID" EXIT
read -r <&"${COPROC[0]}"
export ETCDCTL_DIAL_TIMEOUT=120s
"""


def create_restore_objects(changes: dict[str, str]) -> None:
    kubectl("create --filename=-", fill_in(code_of(TEMPLATE, changes)))


def addition_to(place: str) -> str:
    """Reads the template's comment on the parts that the restore of an encrypted backup needs."""
    line = re.search(rf"^# - to {place}: `(.*)`$", example(TEMPLATE), re.MULTILINE)
    if line is None:
        raise Failure(f"{TEMPLATE} no longer names an addition to {place}")
    return line[1]


def install_on_restored_volume() -> None:
    kubectl("delete pod raftkv-restore")
    run_in_archive(commands_of(INSTALL_AGAIN))
    wait_for_members(3)
    expect_key()
    check_logins()


def encrypted_backup() -> None:
    run_in_archive(commands_of(ENCRYPT))
    kubectl("rollout status deployment/raftkv-backup")
    run_in_archive("kubectl exec deployment/raftkv-backup -- raftkv backup - >encrypted.backup")
    without_key = refusal(lambda: run_in_archive("raftkv verify encrypted.backup"))
    expect_in("a backup is unreadable without the key", without_key, "--key-file")
    # The schedule has made its first backup without the key, and makes the next one only after hours.
    kubectl("exec deployment/raftkv-backup -- raftkv backup /backups/manual.backup")
    raftkv("put greeting later")

    run_in_archive("helm get values raftkv -o yaml > values.yaml; helm uninstall raftkv")
    wait_until("all pods have ended", lambda: len(member_pods()), 0)
    kubectl("delete pvc data-raftkv-0 data-raftkv-1 data-raftkv-2")
    changes = {
        "/backups/FILE": "/backups/manual.backup",
        "volumeMounts: [": f"{addition_to('the container')}\n      volumeMounts: [{addition_to('volumeMounts')}, ",
        "  volumes:\n": f"  volumes:\n    - {addition_to('volumes')}\n",
    }
    create_restore_objects(changes)
    wait_until("the restore completes", lambda: field("pod/raftkv-restore", ".status.phase"), "Succeeded")
    install_on_restored_volume()


def move_from_bitnami() -> None:
    """Debian's etcd stands in for Bitnami's. It gets the same names of pods, and the same Secret."""
    kubectl(f"create secret generic etcd --from-literal=etcd-root-password={PASSWORD}")
    statefulset.etcdctl(f"user add root:{PASSWORD}")
    statefulset.etcdctl("auth enable")
    run_in_archive(FORWARD_PORT + commands_of(SAVE_SNAPSHOT))
    # A user keeps etcd for now. Here, it would only slow the guest.
    kubectl("delete statefulset etcd")

    create_secrets()
    run_client_pod()
    values = f"{{image: {image()}, tls: {{enabled: true, mode: login}}, auth: {{rootPassword: {PASSWORD}}}}}"
    run_in_archive(f"echo '{values}' >values.yaml")
    changes = {
        "/backups/FILE": '"-"',
        "      command:": "      stdin: true\n      stdinOnce: true\n      command:",
        ", { name: backups, mountPath: /backups }": "",
        "    - { name: backups, persistentVolumeClaim: { claimName: raftkv-backup } }\n": "",
    }
    create_restore_objects(changes)
    run_in_archive(commands_of(SEND_FILE).replace("monday.backup", "etcd.snapshot"))
    install_on_restored_volume()

"""Installs, resizes and uninstalls the chart with its defaults, and replaces and enlarges volumes."""

import json
import shlex

from ...hosts.manual import Block
from .. import NAMESPACE
from ..cluster import container_id, field, kubectl, restarts
from ..guest import on_guest
from ..manual import commands_of
from ..members import PODS, etcdctl, expect_key, member_pods, raftkv, wait_for_members, write_key
from ..metrics import MIB, memory_limit_in
from ..packages import run_in_archive
from ..processes import expect, expect_in, wait_until
from ..volumes import create_volumes, volume_of

INSTALL = Block("helm", "The Helm chart")
REPLACE_VOLUME = Block("helm", "Replace a member's volume")
ENLARGE_VOLUMES = Block("helm", "Enlarge the volumes")


def redis_cli(arguments: str) -> str:
    return kubectl(f"exec clients -- redis-cli -h raftkv {arguments}")


def memory_limit() -> int:
    return memory_limit_in(kubectl(f"get --raw /api/v1/namespaces/{NAMESPACE}/pods/raftkv-0:8001/proxy/metrics"))


def check_confinement() -> None:
    process = on_guest("pgrep --oldest --full --exact 'raftkv node'")
    status = on_guest(f"cat /proc/{process}/status")
    expect_in("a member runs as user 5001", status, "Uid:\t5001\t5001")
    expect_in("it has no capabilities", status, "CapBnd:\t0000000000000000")
    expect_in("it runs under a seccomp filter", status, "Seccomp:\t2")
    expect_in("its root file system is read-only", on_guest(f"cat /proc/{process}/mounts"), "overlay / overlay ro,")


def install() -> None:
    create_volumes()
    run_in_archive(commands_of(INSTALL))
    wait_for_members(3)
    write_key()
    expect("redis-cli reads that key", redis_cli("get greeting"), "hello")
    expect("redis-cli writes", redis_cli("incr visits"), "1")
    expect("etcdctl reads that key", etcdctl("get visits --print-value-only"), "1")
    expect("the member list leads to all members", etcdctl("endpoint status --cluster").count("raftkv-peers"), 3)
    check_confinement()
    expect("no container has restarted", [restarts(pod) for pod in PODS], [0, 0, 0])


def set_memory(size: str) -> None:
    resources = {"requests": {"memory": size}, "limits": {"memory": size}}
    patch = {"spec": {"containers": [{"name": "raftkv", "resources": resources}]}}
    kubectl(f"patch pod raftkv-0 --subresource=resize --patch={shlex.quote(json.dumps(patch))}")


def resize() -> None:
    container = container_id("raftkv-0")
    expect("a member knows the limit of its container", memory_limit(), 1024 * MIB)
    set_memory("1536Mi")
    wait_until("it follows a higher limit", memory_limit, 1536 * MIB)
    set_memory("512Mi")
    wait_until("it follows a lower limit", memory_limit, 512 * MIB)
    expect("it has not restarted", container_id("raftkv-0"), container)


def lost_volume() -> None:
    volume = volume_of("raftkv-0")
    run_in_archive(commands_of(REPLACE_VOLUME))
    wait_for_members(3)
    expect("the member has another volume", volume_of("raftkv-0") != volume, True)
    expect("it has the data again", raftkv("get greeting --server=localhost --read=any"), "hello")


def larger_volumes() -> None:
    """The local volumes have the new size already, so no storage driver takes part."""
    containers = [container_id(pod) for pod in PODS]
    run_in_archive(commands_of(ENLARGE_VOLUMES))
    wait_for_members(3)
    size = ".spec.resources.requests.storage"
    expect("the claims are larger", [field(f"pvc/data-{pod}", size) for pod in PODS], ["16Gi"] * 3)
    expect("a new claim would be as large", field("statefulset/raftkv", f".spec.volumeClaimTemplates[0]{size}"), "16Gi")
    expect("no member has restarted", [container_id(pod) for pod in PODS], containers)


def uninstall() -> None:
    run_in_archive("helm uninstall raftkv")
    wait_until("all pods have ended", lambda: len(member_pods()), 0)
    run_in_archive(commands_of(INSTALL))
    wait_for_members(3)
    expect_key()

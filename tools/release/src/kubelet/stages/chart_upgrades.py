"""Upgrades the chart: with all members, while one is down, and to another number of members."""

from ...hosts.manual import Block
from ..cluster import container_id, field, kubectl, readiness
from ..guest import on_guest, write_on_guest
from ..manual import commands_of
from ..members import expect_key, member_pods, pod_ids, wait_for_members, write_key
from ..packages import image, run_in_archive
from ..processes import expect, expect_in, refusal, wait_until
from ..volumes import volume_of

UPGRADE = Block("helm", "Upgrades")
GROW = Block("helm", "Change the number of members", "replicas=5")
SHRINK = Block("helm", "Change the number of members", "replicas=3")
# The preStop hook gives up after 30 s without a leader, and Kubernetes' default grace period is as long.
HOLD_S = 45
# Each write opens a new connection through kube-proxy, and is not repeated.
WRITER = """\
until [ -e /run/stop-writer ]; do
  redis-cli -h "$1" set probe value
  sleep 0.2
done >/run/answers 2>&1
"""


def upgrade() -> None:
    write_on_guest("/run/writer", WRITER)
    on_guest(f"systemd-run --unit=writer sh /run/writer {field('service/raftkv', '.spec.clusterIP')}")
    run_in_archive(commands_of(UPGRADE))
    wait_for_members(3)
    on_guest("touch /run/stop-writer")
    wait_until("the writer has ended", lambda: on_guest("systemctl is-active writer || true"), "inactive")
    answers = on_guest("cat /run/answers").splitlines()
    expect(f"all {len(answers)} writes during the rollout have succeeded", set(answers), {"OK"})
    images = {pod["spec"]["containers"][0]["image"] for pod in member_pods().values()}
    expect("all pods have the new image", images, {f"{image()}-next"})
    expect_key()


def set_data_mode(pod: str, mode: str) -> None:
    """Restarts the pod. Its member can't start with the mode 0."""
    on_guest(f"chmod {mode} /volumes/{volume_of(pod)}/data")
    kubectl(f"delete pod {pod}")


def is_terminating(pod: str) -> bool:
    return field(f"pod/{pod}", ".metadata.deletionTimestamp") != ""


def upgrade_with_pod_down() -> None:
    set_data_mode("raftkv-0", "0")
    wait_until("raftkv-0 is down", lambda: readiness("raftkv-0"), "False")
    old_pods = pod_ids()
    containers = [container_id("raftkv-1"), container_id("raftkv-2")]
    expect_in("helm upgrade fails in its check", refusal(lambda: run_in_archive(commands_of(UPGRADE))), "raftkv-check")
    expect_in("its log names the reason", kubectl("logs job/raftkv-check"), "keep node 3 running: node 1")
    expect("the template is unchanged", field("statefulset/raftkv", ".spec.template.spec.containers[0].image"), image())

    kubectl("rollout restart statefulset/raftkv")
    wait_until("a rollout deletes raftkv-2", lambda: is_terminating("raftkv-2"), True)
    # Only elapsed time can show that the hook holds. The guest's clock does not depend on this machine's load.
    on_guest(f"sleep {HOLD_S}")
    expect("both members keep running", [container_id("raftkv-1"), container_id("raftkv-2")], containers)
    write_key()

    set_data_mode("raftkv-0", "700")
    wait_for_members(3)
    expect("the rollout finishes once raftkv-0 is back", pod_ids() & old_pods, set())
    expect_key()


def replicas() -> None:
    plain_change = "helm upgrade raftkv ./chart --reset-then-reuse-values --set replicas=5"
    expect_in(
        "a plain change is refused with the steps", refusal(lambda: run_in_archive(plain_change)), "--cascade=orphan"
    )
    run_in_archive(commands_of(GROW))
    wait_for_members(5)
    run_in_archive(commands_of(SHRINK))
    wait_for_members(3)
    expect_key()

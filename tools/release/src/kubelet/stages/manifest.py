"""Applies kubernetes.yaml over the released one."""

import re

from ...hosts import REPOSITORY, Failure
from ...validate.previous_chart import RELEASED_COMMIT
from ..cluster import kubectl
from ..members import PODS, etcdctl, raftkv, wait_for_members
from ..packages import image, run_in_archive
from ..processes import expect, run
from ..volumes import create_volumes, volume_of


def apply_manifest(text: str) -> None:
    text, count = re.subn(r'image: "?raftkv"?$', f"image: {image()}", text, flags=re.MULTILINE)
    if count != 1:
        raise Failure(f"kubernetes.yaml names its image {count} times, instead of once")
    kubectl("apply --filename=-", text)


def apply_over_release() -> None:
    """Both files get the image under test. tools/release/upgrade tests the change of the program."""
    create_volumes()
    apply_manifest(run(["git", "-C", REPOSITORY, "show", f"{RELEASED_COMMIT}:tools/packaging/kubernetes.yaml"]))
    wait_for_members(3)
    raftkv("put greeting hello")
    volumes = [volume_of(pod) for pod in PODS]
    apply_manifest(run_in_archive("cat kubernetes.yaml"))
    wait_for_members(3)
    expect("the pods have kept their volumes", [volume_of(pod) for pod in PODS], volumes)
    expect("etcdctl reads the old key", etcdctl("get greeting --print-value-only"), "hello")

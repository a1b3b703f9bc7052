"""Reads and changes the objects of Kubernetes, from outside of the guest."""

import json
from typing import Any

from .processes import run_outside_guest, wait_until

Object = dict[str, Any]


def kubectl(arguments: str, stdin: str = "") -> str:
    return run_outside_guest(f"kubectl {arguments}", stdin)


def apply(*objects: Object) -> None:
    kubectl("apply --filename=-", json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def field(name: str, path: str) -> str:
    """`name` is like `pod/raftkv-0`, and `path` like `.metadata.uid`."""
    return kubectl(f"get {name} --output=jsonpath='{{{path}}}'")


def readiness(pod: str) -> str:
    return field(f"pod {pod}", '.status.conditions[?(@.type=="Ready")].status')


def restarts(pod: str) -> int:
    return int(field(f"pod {pod}", ".status.containerStatuses[0].restartCount"))


def container_id(pod: str) -> str:
    return field(f"pod {pod}", ".status.containerStatuses[0].containerID")


def wait_for_pod(pod: str) -> None:
    wait_until(f"the pod {pod} is ready", lambda: readiness(pod), "True")


def wait_for_api_server() -> None:
    wait_until("the API server is ready", lambda: kubectl("get --raw /readyz --request-timeout=60s"), "ok")

"""Checks the chart and kubernetes.yaml with a real control plane. tools/packaging/validate starts this package.

| file | job |
|---|---|
| __main__.py | reads the arguments, runs the checks, and reports |
| servers.py | runs etcd, kube-apiserver and kube-controller-manager on loopback |
| namespace.py | runs helm and kubectl in one namespace |
| kubelet.py | reports the states of pods, in place of a kubelet |
| values.py | lists the variants of the chart, and wrong values |
| checks.py | lists all checks, and holds those of a release's life cycle |
| customization.py | checks the values that fit the chart to a platform |
| previous_chart.py | checks the upgrade from the released chart |
| manual.py | checks the objects and commands of helm.md |
"""

from pathlib import Path
from typing import Any

REPOSITORY = Path(__file__).resolve().parents[4]
PACKAGING = REPOSITORY / "tools" / "packaging"

Object = dict[str, Any]


class Failure(Exception):
    """A check has failed, or a step that it needs."""


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise Failure(f"{what}: expected {expected!r}, but found {found!r}")

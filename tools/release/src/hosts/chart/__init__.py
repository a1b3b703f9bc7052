"""Runs the containers of the packaged Helm chart under Docker, in place of Kubernetes.

| file | job |
|---|---|
| rendering.py | renders the chart on this machine, with Helm |
| pods.py | runs a pod's containers, probes and hooks, with its user, mounts and name |
| secrets.py | stores Secrets as folders, and issues certificates in place of cert-manager |
| release.py | installs, upgrades and uninstalls in the order of Helm and the StatefulSet's controller |
| monitoring.py, restore.py | check the objects for Prometheus, and the manual's restore and recovery |
| expectations.py | holds the steps that several scenarios share |

No Service maps ports here, and no limit on memory applies. tools/packaging/validate checks the objects themselves.
"""

from typing import Any

NAMESPACE = "shop"

Object = dict[str, Any]

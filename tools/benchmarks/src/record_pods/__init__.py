"""Records the values that a real kube-apiserver stores for pods.

`servers` runs the API server and its store. `templates` stands in for the controllers, and `kubelet` for the kubelets.
"""

import random
from typing import Any

Object = dict[str, Any]


class RecordingError(Exception):
    """A failure that the user can repair."""


def random_hex(generator: random.Random, digits: int) -> str:
    return "".join(generator.choices("0123456789abcdef", k=digits))

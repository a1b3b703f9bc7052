"""Draws the load of one run from its seed."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

CLIENT_KINDS = (
    "fast-list",
    "slow-list",
    "stalled-list",
    "reading-watcher",
    "slow-watcher",
    "stalled-watcher",
    "writer",
    "get",
    "stalled-get",
)
EVENTS = ("backup", "transfer")
VALUE_SIZES = (100, 2000, 30_000, 110_000, 1_000_000)
TARGETS = ("leader", "follower", "all")


@dataclass(frozen=True)
class Mix:
    seed: int
    value_bytes: int
    # The nodes that get the connections.
    target: str
    # The number of connections of each kind and protocol.
    clients: Counter[tuple[str, str]]
    # The start of each event, as a share of the run's time.
    events: dict[str, float]


def draw(seed: int, connections: int, kinds: Sequence[str], protocols: Sequence[str]) -> Mix:
    random = Random(seed)
    value_bytes = random.choice(VALUE_SIZES)
    target = random.choice(TARGETS)
    starts = {event: random.uniform(0.1, 0.5) for event in EVENTS}
    # Skewed weights let a few kinds dominate. An even mix would take no single limit to its end.
    weights = {name: random.random() ** 4 + 0.01 for name in (*kinds, *protocols)}
    pairs = [(kind, protocol) for kind in kinds if kind in CLIENT_KINDS for protocol in protocols]
    chances = [weights[kind] * weights[protocol] for kind, protocol in pairs]
    clients = Counter(random.choices(pairs, chances, k=connections) if pairs else [])
    return Mix(seed, value_bytes, target, clients, {event: at for event, at in starts.items() if event in kinds})

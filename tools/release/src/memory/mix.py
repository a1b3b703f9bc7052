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
    "slow-writer",
    "pipeline",
    "get",
    "stalled-get",
)
EVENTS = ("backup", "transfer", "crowd")
# A pipeline holds up to 20 MB before its client reads. More of them would wait for each other in a circle.
PIPELINES_MAX = 4
ETHERNET_SEGMENT_BYTES = 1460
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
    # The largest segment of TCP. `None` stands for the 64 KiB of loopback.
    segment_bytes: int | None


def draw(seed: int, connections: int, kinds: Sequence[str], protocols: Sequence[str]) -> Mix:
    random = Random(seed)
    value_bytes = random.choice(VALUE_SIZES)
    target = random.choice(TARGETS)
    starts = {event: random.uniform(0.1, 0.5) for event in EVENTS}
    # Skewed weights let a few kinds dominate. An even mix would take no single limit to its end.
    weights = {name: random.random() ** 4 + 0.01 for name in (*kinds, *protocols)}
    pairs = [(kind, protocol) for kind in kinds if kind in CLIENT_KINDS for protocol in protocols if kind != "pipeline"]
    chances = [weights[kind] * weights[protocol] for kind, protocol in pairs]
    clients = Counter(random.choices(pairs, chances, k=connections) if pairs else [])
    if "pipeline" in kinds and "resp" in protocols:
        clients["pipeline", "resp"] = random.randint(1, PIPELINES_MAX)
    events = {event: at for event, at in starts.items() if event in kinds}
    return Mix(seed, value_bytes, target, clients, events, random.choice((None, ETHERNET_SEGMENT_BYTES)))

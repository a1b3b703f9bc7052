"""Django's caches and Channels' Pub/Sub layer, on the node at $NODE. The argument names the check."""

import asyncio
import os
import sys
from concurrent.futures import ThreadPoolExecutor

import redis
from channels.layers import get_channel_layer
from django.conf import settings
from django.core.cache import caches

URL = f"redis://{os.environ['NODE']}"
OTHER_URL = f"redis://{os.environ['RAFTKV_SERVERS'].split(',')[-1]}"
LAYER = "channels_redis.pubsub.RedisPubSubChannelLayer"

settings.configure(
    CACHES={
        "default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": f"{URL}/1"},
        "django-redis": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL},
    },
    CHANNEL_LAYERS={
        "default": {"BACKEND": LAYER, "CONFIG": {"hosts": [URL]}},
        "other": {"BACKEND": LAYER, "CONFIG": {"hosts": [OTHER_URL]}},
    },
)
store = redis.from_url(URL)


def check_counter() -> None:
    """If EVAL fails, django-redis silently falls back to GET and SET, and loses increments."""
    caches["django-redis"].set("visits", 0, timeout=None)
    with ThreadPoolExecutor(4) as threads:
        counts = threads.map(lambda _: caches["django-redis"].incr("visits"), range(400))
        assert sorted(counts) == list(range(1, 401))
    assert caches["django-redis"].get("visits") == 400


def check_cache() -> None:
    cache, database = caches["default"], redis.from_url(f"{URL}/1")
    store.set("other", "kept")
    cache.set_many({"user": {"name": "Ada"}, "visits": 1}, timeout=1000)
    assert cache.add("new", "first") and not cache.add("new", "second")
    assert cache.incr("visits") == 2 and cache.touch("user", None) and cache.delete("new")
    assert cache.get_many(["user", "visits", "new"]) == {"user": {"name": "Ada"}, "visits": 2}
    assert database.dbsize() == 2 and store.keys() == [b"other"]
    cache.clear()
    assert cache.get("user") is None and database.dbsize() == 0
    assert store.get("other") == b"kept"


async def check_channels() -> None:
    """Two servers of a chat use different nodes."""
    layers = [get_channel_layer(), get_channel_layer("other")]
    members = [(layer, await layer.new_channel()) for layer in layers]
    for layer, channel in members:
        await layer.group_add("room", channel)
    # The layer does not await the answer to SUBSCRIBE, and offers no event for that answer.
    for node in (store, redis.from_url(OTHER_URL)):
        while not node.pubsub_channels("*room"):
            await asyncio.sleep(0.01)

    messages = [{"type": "chat", "number": number} for number in range(50)]
    for number, message in enumerate(messages):
        await layers[number % 2].group_send("room", message)
    for layer, channel in members:
        assert [await layer.receive(channel) for _ in messages] == messages

    layer, channel = members[0]
    await layer.group_discard("room", channel)
    await layers[1].group_send("room", {"type": "missed"})
    await layers[1].send(channel, {"type": "direct"})
    assert await layer.receive(channel) == {"type": "direct"}
    for layer in layers:
        await layer.flush()


CHECKS = {"counter": check_counter, "cache": check_cache, "channels": lambda: asyncio.run(check_channels())}
CHECKS[sys.argv[1]]()
store.set("done", "yes")

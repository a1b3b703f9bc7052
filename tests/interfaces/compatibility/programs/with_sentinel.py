"""redis-py with the nodes in $SENTINELS as its sentinels, and perhaps with the login $LOGIN_NAME and $LOGIN_PASSWORD.

The program stores each line of its input as a key. It answers with the number of keys and the id of its master.
"""

import os
import sys

import redis

login = {"username": os.environ.get("LOGIN_NAME"), "password": os.environ.get("LOGIN_PASSWORD")}
options = {"socket_timeout": 0.5, **login}
addresses = [address.split(":") for address in os.environ["SENTINELS"].split(",")]
nodes = redis.Sentinel([(host, int(port)) for host, port in addresses], sentinel_kwargs=options)
store = nodes.master_for("mymaster", decode_responses=True, **options)


def write(key: str) -> str:
    """As with Redis, the application repeats a command after a failover."""
    for _ in range(100):
        try:
            store.set(key, "stored")
            return f"{store.dbsize()} keys at node {store.info('raftkv')['raftkv_id']}"
        except (redis.ConnectionError, redis.TimeoutError):
            continue
    sys.exit("the sentinels name no master that answers")


for line in sys.stdin:
    print(write(line.strip()), flush=True)

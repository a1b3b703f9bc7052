"""Changes the limits of the packaged systemd service, under cgroup v2."""

import json

from ..guest import install_package, on_guest, write_on_guest
from ..metrics import MIB, memory_limit_in
from ..processes import expect, wait_until

CONFIGURATION = """\
id = 1
listen = "127.0.0.1:5001"
http = "127.0.0.1:8001"
data-dir = "/var/lib/raftkv/data"
slow-ms = 20
"""


def memory_limit() -> int:
    return memory_limit_in(on_guest("curl --silent --fail http://127.0.0.1:8001/metrics"))


def set_property(unit: str, setting: str) -> None:
    on_guest(f"systemctl set-property {unit} {setting}")


def slow_causes_under_load() -> set[str]:
    on_guest("redis-benchmark -p 5001 -t set -n 300 -c 4 -q")
    (node,) = json.loads(on_guest("raftkv slow --json"))["nodes"]
    return {request["cause"] for request in node["requests"]}


def limits() -> None:
    expect("the guest has cgroup v2", on_guest("stat --file-system --format=%T /sys/fs/cgroup"), "cgroup2fs")
    install_package()
    write_on_guest("/etc/raftkv/raftkv.toml", CONFIGURATION)
    set_property("raftkv", "MemoryMax=512M")
    on_guest("systemctl start raftkv")
    process = on_guest("systemctl show --property=MainPID raftkv")
    expect("the node starts with the limit of its unit", memory_limit(), 512 * MIB)
    set_property("raftkv", "MemoryMax=2G")
    wait_until("it follows a higher limit", memory_limit, 2048 * MIB)
    set_property("system.slice", "MemoryMax=1G")
    wait_until("it follows a lower limit of the parent", memory_limit, 1024 * MIB)
    set_property("raftkv", "MemoryHigh=384M")
    wait_until("it follows MemoryHigh", memory_limit, 384 * MIB)

    expect("without a CPU quota, no slow request blames one", "processor_quota" in slow_causes_under_load(), False)
    set_property("raftkv", "CPUQuota=5%")
    wait_until("with a CPU quota, slow requests blame it", lambda: "processor_quota" in slow_causes_under_load(), True)
    expect("the node has not restarted", on_guest("systemctl show --property=MainPID raftkv"), process)

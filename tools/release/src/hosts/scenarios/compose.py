"""containers.md: compose.yaml and a single node, under Docker and Podman."""

import platform

from ..engines import load_image, prepare_podman, start_docker
from ..host import Host
from ..lab import Lab
from ..manual import Block
from ..scenario import scenario

UP = Block("containers", "Docker and Compose", "compose up")
FIRST_WRITE = Block("containers", "Docker and Compose", "raftkv put")
SINGLE = Block("containers", "Docker and Compose", "docker run")
REPLACE = Block("containers", "Replace a node that has lost its volume")
INSPECT = Block("containers", "After the loss of several volumes", " inspect ")
RECOVER = Block("containers", "After the loss of several volumes", " recover ")
RESTORE = Block("containers", "After the loss of several volumes", " restore ")
PODMAN_UP = Block("containers", "Podman", "podman.socket")
PODMAN_COMPOSE_UP = Block("containers", "Podman", "podman-compose")

ARCHITECTURE = {"x86_64": platform.machine()}


@scenario(UP, FIRST_WRITE, REPLACE, INSPECT, RECOVER, RESTORE)
def compose(lab: Lab) -> None:
    """Docker's Compose: the start, a reboot, the loss of one volume, of two, and of all"""
    (host,) = lab.boot("one")
    start_docker(host)
    host.run(lab.read(UP, ARCHITECTURE))
    host.replay(lab.read(FIRST_WRITE))
    check_cluster(host, "docker compose")

    host.reboot()
    check_cluster(host, "docker compose")

    host.run(lab.read(REPLACE))
    check_cluster(host, "docker compose")

    host.run("docker compose rm --stop --force raftkv-0 raftkv-1; docker volume rm raftkv_data-0 raftkv_data-1")
    # The nodes have started on empty volumes before the operator notices. A wrong survivor must cost no data.
    host.run("docker compose up -d")
    host.eventually("docker compose exec -T raftkv-0 raftkv status || true", prints="raftkv-2:5001")
    host.run(lab.read(INSPECT), prints="the last one of term")
    confirmed = {" recover ": " recover --yes "}
    host.fails(lab.read(RECOVER, {**confirmed, "survivor=2": "survivor=0"}), prints="no data to recover")
    host.run(lab.read(RECOVER, confirmed))
    check_cluster(host, "docker compose")
    host.run("docker compose up -d --wait")
    check_cluster(host, "docker compose")

    host.eventually("docker compose exec -T raftkv-0 raftkv backup - >monday.backup")
    host.eventually("bin/raftkv put greeting overwritten")
    host.run(lab.read(RESTORE))
    check_cluster(host, "docker compose")


def check_cluster(host: Host, compose: str) -> None:
    """Awaits three voters, and reads the first write through each published port."""
    host.eventually(f"(($({compose} exec -T raftkv-1 raftkv member list | grep -c ' voter') == 3))")
    for offset in (1, 2, 3):
        host.eventually(f"curl --fail --silent 127.0.0.1:{8000 + offset}/ready")
        host.eventually(f"bin/raftkv get greeting --server 127.0.0.1:{5000 + offset}", prints="hello")


@scenario(SINGLE)
def container(lab: Lab) -> None:
    """a single node under Docker: a clean stop, and a new container on its volume"""
    (host,) = lab.boot("one")
    start_docker(host)
    load_image(host)
    start = lab.read(SINGLE, {"docker run": "docker run --detach --name single"})
    host.run(start)
    host.eventually("bin/raftkv put greeting hello")
    host.run("docker stop --time 120 single")
    host.expect("docker wait single", "0")
    host.run(f"docker rm single; {start}")
    host.eventually("bin/raftkv get greeting", prints="hello")


@scenario(PODMAN_UP, PODMAN_COMPOSE_UP, FIRST_WRITE)
def podman(lab: Lab) -> None:
    """the nodes become healthy under podman compose and under podman-compose"""
    (host,) = lab.boot("one")
    prepare_podman(host)
    host.run(lab.read(PODMAN_UP, ARCHITECTURE))
    await_health(host, "healthy", 3)
    host.replay(lab.read(FIRST_WRITE, {"docker compose": "podman compose"}))
    check_cluster(host, "podman compose")
    host.run("podman compose down --volumes")

    host.run("podman-compose up -d")
    host.eventually("podman-compose exec -T raftkv-0 raftkv put greeting hello")
    check_cluster(host, "podman-compose")
    host.fails("podman healthcheck run raftkv_raftkv-0_1", prints="no defined healthcheck")
    host.run("podman-compose down")

    host.run(lab.read(PODMAN_COMPOSE_UP))
    await_health(host, "healthy", 3)

    # The added check must also notice the loss of the quorum.
    host.run("podman stop raftkv_raftkv-1_1 raftkv_raftkv-2_1")
    await_health(host, "unhealthy", 1)


def await_health(host: Host, health: str, count: int) -> None:
    host.eventually(f"(($(podman ps --quiet --filter health={health} | wc -l) == {count}))")

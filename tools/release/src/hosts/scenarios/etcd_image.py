"""containers.md: the images in the place of etcd's image.

The hosts can pull no image. So stand-ins with Debian's etcd have the layouts of the published images.
"""

from ..engines import load_image, start_docker
from ..host import Host
from ..lab import Lab
from ..manual import Block
from ..scenario import scenario

LAY_OVER = Block("containers", "Keep etcdctl and etcdutl")

# Debian's programs need the C library, and so does a raftkv that is no static build.
MAKE_STAND_INS = """
dpkg-deb --extract /opt/debian/etcd-server/etcd-server_*.deb server
install -D -t base/usr/local/bin server/usr/bin/{etcd,etcdutl} /usr/bin/etcdctl
for library in $(ldd base/usr/local/bin/* bin/raftkv | grep -o '\\s/[^ ]*'); do
  install -D "$library" "base$library"
done
mkdir -p base/var/etcd base/var/lib/etcd base/bin base/tmp
import() {
  tar --create --directory base . | docker import --change 'ENV PATH=/usr/local/bin:/bin' "${@:2}" - "$1"
}

# etcd's image has no shell.
import of-etcd --change 'WORKDIR /var/lib/etcd' --change 'CMD ["/usr/local/bin/etcd"]'

# Kubernetes' image has a shell, programs with versions in their names, and no command.
ln base/usr/local/bin/etcd base/usr/local/bin/etcd-3.5.16
cp /usr/bin/busybox base/bin/sh
ln base/bin/sh base/bin/install
import of-kubernetes

# Other images may have a link in the place of the program.
ln --symbolic --force etcd-3.5.16 base/usr/local/bin/etcd
import with-link
"""


def prepare(lab: Lab) -> Host:
    (host,) = lab.boot("one")
    start_docker(host)
    load_image(host)
    host.run(MAKE_STAND_INS)
    return host


def start(host: Host, arguments: str) -> None:
    """Starts a member with etcd's default URLs, which are on the host's loopback."""
    host.run(f"docker run --detach --name member --network host {arguments}")
    host.eventually("etcdctl endpoint health")


def remove(host: Host) -> None:
    host.run("docker stop --time 120 member; docker rm member")


def expect_greeting(host: Host, value: str) -> None:
    host.expect("etcdctl get greeting --print-value-only", value)


@scenario()
def image_as_etcd(lab: Lab) -> None:
    """the image takes over etcd's volume, and finds the relative data directory of the earlier image"""
    host = prepare(lab)
    start(host, "--volume of-etcd:/var/lib/etcd of-etcd")
    host.run("etcdctl put greeting from-etcd")
    remove(host)
    start(host, "--volume of-etcd:/var/lib/etcd raftkv")
    expect_greeting(host, "from-etcd")
    host.run("docker logs member", prints="takeover: finished")
    remove(host)

    # The image of version 0.3.1 had the working directory /.
    start(host, "--volume earlier:/default.etcd --workdir / raftkv")
    host.run("etcdctl put greeting from-earlier-image")
    remove(host)
    start(host, "--volume earlier:/default.etcd raftkv")
    expect_greeting(host, "from-earlier-image")
    host.run("docker logs member", prints="the data directory is /default.etcd")
    remove(host)

    both = "--volume earlier:/default.etcd --volume of-etcd:/var/lib/etcd raftkv"
    host.fails(f"docker run --rm {both}", prints="both /default.etcd and /var/lib/etcd/default.etcd hold data")
    start(host, f"{both} etcd --data-dir /default.etcd")
    expect_greeting(host, "from-earlier-image")


@scenario(LAY_OVER)
def image_over_etcd(lab: Lab) -> None:
    """both Containerfiles: raftkv over etcd's image keeps etcdctl and etcdutl, and raftkv on a base with a shell"""
    host = prepare(lab)
    commands = {"of-etcd": "", "of-kubernetes": "sh -c 'exec etcd'", "with-link": "/usr/local/bin/etcd"}
    for base, command in commands.items():
        host.run(f"ETCD_IMAGE={base}\n{lab.read(LAY_OVER)}")
        volume = f"--volume {base}:{'/var/lib/etcd' if base == 'of-etcd' else '/default.etcd'}"
        start(host, f"{volume} {base} {command}")
        host.run(f"etcdctl put greeting {base}")
        remove(host)

        start(host, f"{volume} raftkv-etcd {command}")
        host.run("docker logs member", prints="takeover: finished")
        host.expect("docker exec member etcdctl get greeting --print-value-only", base)
        host.run("docker exec member etcdctl snapshot save /saved.db")
        host.run("docker exec member etcdutl snapshot status /saved.db")
        host.run("docker exec member raftkv verify /saved.db")
        remove(host)

    host.run("docker build --file Containerfile --build-arg BASE=of-kubernetes --tag with-shell .")
    host.run("docker run --detach --name node with-shell node --id 1")
    host.eventually("docker exec node sh -c 'raftkv put greeting hello'", prints="OK")

"""production.md: the packages under systemd."""

from ..host import Host
from ..lab import Lab
from ..manual import Block, split_after
from ..scenario import scenario

INSTALL_ARCHIVE = Block("production", "Install the archive")
SHOW_ERRORS = Block("production", "systemd")
OTHER_DISK = Block("production", "Data on another disk")
RESTORE_AS_ROOT = Block("commands", "Root and the data directory")
ROLLING_RESTART = Block("members", "Rolling restart")

CONFIG = "/etc/raftkv/raftkv.toml"
START = f"runuser -u raftkv -- raftkv config check --config {CONFIG}\nsystemctl enable --now raftkv\n"
PEERS = 'peer = ["1=one:5001", "2=two:5001", "3=three:5001"]'

# The same package with a lower version stands in for an earlier release. Up to 0.3.4, the configuration was a conffile.
MAKE_EARLIER_DEB = f"""
dpkg-deb --raw-extract raftkv_*.deb unpacked
grep -v auto-rejoin unpacked/usr/share/raftkv/raftkv.toml >unpacked{CONFIG}
echo {CONFIG} >unpacked/DEBIAN/conffiles
sed -i 's/^Version: .*/&~earlier/' unpacked/DEBIAN/control
mkdir earlier
dpkg-deb -Znone --build unpacked earlier
"""


def append_to(file: str, *lines: str) -> str:
    return "\n".join([f"cat >>{file} <<'END'", *lines, "END", ""])


@scenario(ROLLING_RESTART)
def deb(lab: Lab) -> None:
    """three nodes from the .deb: install, upgrade, kill, reboot, remove and purge"""
    nodes = lab.boot("one", "two", "three")
    one, two, three = nodes
    for number, node in enumerate(nodes, 1):
        node.run(MAKE_EARLIER_DEB)
        edit = append_to(CONFIG, f"id = {number}", 'listen = "0.0.0.0:5001"', PEERS)
        node.run("apt install ./earlier/raftkv_*.deb")
        node.fails("systemctl is-active raftkv", prints="inactive")
        node.run(edit + START)
        node.expect(f"ps -o user= -p {node.unit_property('raftkv', 'MainPID')}", "raftkv")
    one.eventually("raftkv status --wait")
    one.expect("raftkv put greeting hello", "OK")

    upgrade(lab, nodes)

    two.run("systemctl kill --signal KILL raftkv")
    two.eventually("systemctl show --property NRestarts raftkv", prints="NRestarts=1")
    two.eventually("raftkv get greeting", prints="hello")

    three.reboot()
    three.eventually("raftkv get greeting", prints="hello")

    remove_and_purge(three)


def upgrade(lab: Lab, nodes: list[Host]) -> None:
    for node in nodes:
        pid = node.unit_property("raftkv", "MainPID")
        node.run("apt install ./raftkv_*.deb", prints="~earlier")
        node.expect("systemctl show --value --property MainPID raftkv", pid)
        node.expect(f"readlink /proc/{pid}/exe", "/usr/bin/raftkv (deleted)")
        node.run(f"cat {CONFIG}", prints=PEERS)
    nodes[0].run(lab.read(ROLLING_RESTART, {"node1,node2,node3": "one,two,three", "ssh node$id": "ssh 10.0.0.$id"}))
    for node in nodes:
        node.expect_program("raftkv", "/usr/bin/raftkv")


def remove_and_purge(node: Host) -> None:
    node.run("apt remove raftkv")
    node.fails("systemctl is-active raftkv", prints="inactive")
    node.run("apt install ./raftkv_*.deb")
    node.fails("systemctl is-enabled raftkv", prints="disabled")
    node.run("systemctl enable --now raftkv")
    node.eventually("raftkv get greeting", prints="hello")

    node.run("apt purge raftkv")
    node.fails("systemctl is-active raftkv", prints="inactive")
    node.fails(f"ls {CONFIG}", prints="No such file")
    node.expect("stat --format %U /var/lib/raftkv/data/identity", "raftkv")

    node.run("apt install ./raftkv_*.deb")
    node.run(f"cat {CONFIG}", prints="auto-rejoin = true")


@scenario(INSTALL_ARCHIVE, RESTORE_AS_ROOT)
def archive(lab: Lab) -> None:
    """one node from the archive: install, upgrade, a restore by root, reboot, and the unit with etcd's settings"""
    (node,) = lab.boot("one")
    node.run("tar --extract --strip-components=1 --file raftkv-*.tar.gz")
    copy = lab.read(INSTALL_ARCHIVE)
    node.run(copy + append_to(CONFIG, "id = 1") + START)
    node.eventually("raftkv status --wait")
    node.expect("raftkv put greeting hello", "OK")

    pid = node.unit_property("raftkv", "MainPID")
    node.run(split_after(copy, "systemd-sysusers")[0])
    node.expect(f"readlink /proc/{pid}/exe", "/usr/local/bin/raftkv (deleted)")

    node.run("raftkv backup monday.backup; systemctl stop raftkv; rm -r /var/lib/raftkv/data")
    node.replay(lab.read(RESTORE_AS_ROOT))
    node.reboot()
    node.eventually("raftkv get greeting", prints="hello")

    node.run("touch /etc/raftkv/etcd.env; systemctl start raftkv-etcd")
    node.expect_program("raftkv-etcd", "/usr/local/bin/raftkv")
    node.run("etcdctl member list", prints=", started, one, ")


@scenario(SHOW_ERRORS, OTHER_DISK)
def failed_start(lab: Lab) -> None:
    """both units fail after a mistake, wait for a late address, and give the journal their priorities"""
    (node,) = lab.boot("one")
    node.run("apt install ./raftkv_*.deb")
    show_errors = lab.read(SHOW_ERRORS).strip()

    # The journal keeps the earlier messages, so each expected text must be new.
    mistakes = {
        "listen 5001": "raftkv.toml:3",
        "lisen = 1": "lisen",
        'listen = "0.0.0.0:port"': "'port' is not a port",
        'certs = "/etc/raftkv/missing"': "/etc/raftkv/missing",
    }
    for mistake, cause in mistakes.items():
        configure(node, CONFIG, "id = 1", 'data-dir = "/var/lib/raftkv/data"', mistake)
        check_stays_failed(node, "raftkv", show_errors, cause)
    configure(node, CONFIG, "id = 1", 'data-dir = "/srv/raftkv/data"', 'listen = "10.0.0.51:5001"')
    node.run(lab.read(OTHER_DISK))
    check_awaits_address(node, "raftkv", "10.0.0.51")
    node.run("ls /srv/raftkv/data/identity")
    check_priorities(node, "raftkv")

    settings = "/etc/raftkv/etcd.env"
    node.fails("systemctl start raftkv-etcd", prints="Assertion failed")
    mistakes = {"DAEMON_ARGS=--lisen=1": "lisen", "ETCD_HEARTBEAT_INTERVAL=often": "often"}
    for mistake, cause in mistakes.items():
        configure(node, settings, mistake)
        check_stays_failed(node, "raftkv-etcd", show_errors.replace("raftkv", "raftkv-etcd"), cause)
    url = "http://10.0.0.52:2379"
    configure(node, settings, f"ETCD_LISTEN_CLIENT_URLS={url}", f"ETCD_ADVERTISE_CLIENT_URLS={url}")
    check_awaits_address(node, "raftkv-etcd", "10.0.0.52")
    check_priorities(node, "raftkv-etcd")


def configure(node: Host, file: str, *lines: str) -> None:
    node.run(f"rm -f {file}\n{append_to(file, *lines)}")


def check_stays_failed(node: Host, unit: str, show_errors: str, cause: str) -> None:
    node.fails(f"systemctl start {unit}", prints="failed")
    # A unit that awaits its restart is "activating".
    node.expect(f"systemctl show --value --property ActiveState {unit}", "failed")
    node.expect(f"systemctl show --value --property NRestarts {unit}", "0")
    node.eventually(show_errors, prints=cause)


def check_awaits_address(node: Host, unit: str, address: str) -> None:
    node.run(f"systemctl start --no-block {unit}")
    node.eventually(f"(($(systemctl show --value --property NRestarts {unit}) >= 2))")
    node.run(f"ip address add {address}/24 dev host0")
    node.eventually(f"systemctl is-active {unit}")


def check_priorities(node: Host, unit: str) -> None:
    journal = f"journalctl --output cat --unit {unit}"
    node.eventually(f"{journal} --priority warning..warning", prints="without TLS")
    node.eventually(f"{journal} --priority info..info", prints="listening on")

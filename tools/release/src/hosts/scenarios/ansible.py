"""swap.md: the migration from Debian's etcd by a play of Ansible."""

from ..debian_etcd import EtcdCluster
from ..lab import Lab
from ..manual import example
from ..scenario import scenario
from .swap import ETCD_PATH, RAFTKV_PATH

# With a single fork, a task that waited for the other members would never end.
PLAY = "LC_ALL=C.UTF-8 ansible-playbook --inventory /shared/inventory --user root --forks 1 /shared/play.yaml"


@scenario()
def swap_ansible(lab: Lab) -> None:
    """the play migrates three members, and stops none without raftkv or with wrong arguments"""
    cluster = EtcdCluster(lab)
    cluster.start()
    one, _, three = cluster.members
    (lab.shared / "inventory").write_text("[etcd]\none\ntwo\nthree\n")
    (lab.shared / "play.yaml").write_text(example("migrate-etcd.yaml"))
    one.run("apt install /opt/debian/ansible-core/*.deb")

    three.run("apt purge raftkv")
    one.fails(PLAY, prints="fatal: [three]")
    three.run("apt install ./raftkv_*.deb")
    one.fails(f"{PLAY} --extra-vars etcd_arguments=", prints="failed=1")
    cluster.expect_served_by("etcd", ETCD_PATH)

    one.run(PLAY)
    cluster.run_on_all("systemctl is-active etcd")
    cluster.expect_served_by("etcd", RAFTKV_PATH)
    cluster.write("by-raftkv")

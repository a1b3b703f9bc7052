"""swap.md: from Debian's etcd to raftkv, on to raftkv's own service, and back."""

from ..debian_etcd import INSTALL_ETCD, EtcdCluster
from ..host import Host
from ..lab import Lab
from ..manual import Block, script_of, split_after
from ..scenario import scenario

MIGRATION = "Migration: move from etcd to raftkv"
REHEARSE = Block("swap", MIGRATION, "--rehearse")
DIVERT = Block("swap", MIGRATION, "dpkg-divert")
HEALTH = Block("swap", MIGRATION, "endpoint health")
DROP_IN = Block("swap", "In the place of Debian's etcd")
COPY_SETTINGS = Block("etcd-operations", "Move to raftkv's own service", "copy-etcd-settings.sh")
PURGE = Block("etcd-operations", "Move to raftkv's own service", "apt purge")
ROLLBACK = Block("swap", "Rollback: go back to etcd", "snapshot restore")
ROLLBACK_LOG = Block("swap", "Replace the log in a separate directory")
UNDO_MOVE = Block("etcd-operations", "Rollback after a move")

MOVE = "move-member.sh"
ETCD_PATH = "/usr/bin/etcd"
RAFTKV_PATH = "/usr/bin/raftkv"
PURGE_WARNING = "apt purge etcd-server"
# A reinstallation runs the same scripts of the package as an upgrade.
UPGRADE_ETCD = f"{INSTALL_ETCD} --reinstall"

USE_WAL_DIR = """
install -d -o etcd -g etcd -m 700 /mnt/etcd-wal
echo ETCD_WAL_DIR=/mnt/etcd-wal/log >>/etc/default/etcd
"""

MOVE_FOLDER = "mv -T /var/lib/etcd /var/lib/raftkv/etcd"
MOUNT_VOLUME = """
install -d -o etcd -g etcd -m 700 /var/volume
echo '/var/volume /var/lib/etcd none bind' >>/etc/fstab
mount /var/lib/etcd
"""
# The changes that the script's comment names for a volume.
WITH_VOLUME = {
    "if findmnt": "# if findmnt",
    MOVE_FOLDER: f"""
umount /var/lib/etcd
{MOVE_FOLDER}
sed -i 's#/var/lib/etcd#/var/lib/raftkv/etcd#' /etc/fstab
mount /var/lib/raftkv/etcd
""",
}

# A member with its own drop-in, a YAML file, data beside /var/lib/etcd, and a key that it reads through a group.
CUSTOMIZE = """
systemctl stop etcd
install -d -o etcd -g etcd -m 700 /var/lib/etcd-data
groupadd --system keys
usermod --append --groups keys etcd
mkdir /etc/etcd
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=one -keyout /etc/etcd/key.pem -out /etc/etcd/cert.pem \\
  -addext basicConstraints=CA:false -addext subjectAltName=IP:127.0.0.1
chgrp keys /etc/etcd/key.pem
chmod 640 /etc/etcd/key.pem
cat >/etc/etcd/etcd.yaml <<END
data-dir: /var/lib/etcd-data
listen-client-urls: https://127.0.0.1:2379
advertise-client-urls: https://127.0.0.1:2379
client-transport-security: { cert-file: /etc/etcd/cert.pem, key-file: /etc/etcd/key.pem }
END
printf '[Service]\\nEnvironment=DAEMON_ARGS=--config-file=/etc/etcd/etcd.yaml\\n' | systemctl edit --stdin etcd
systemctl start etcd
"""
# The steps that the script's comment names for such a member.
PREPARE_CUSTOM_MOVE = """
printf '[Service]\\nReadWritePaths=/var/lib/etcd-data\\n' | systemctl edit --stdin raftkv-etcd
usermod --append --groups keys raftkv
"""


@scenario(REHEARSE, DROP_IN)
def swap_single(lab: Lab) -> None:
    """the rehearsal, and the purge of etcd-server that the log warns about"""
    (host,) = lab.boot("one")
    host.run(f"{INSTALL_ETCD} ./raftkv_*.deb; systemctl stop etcd")
    host.run("systemd-run --unit plain-etcd --property Type=notify --same-dir etcd")
    host.run("etcdctl put greeting hello")
    host.replay(lab.read(REHEARSE))
    host.run("systemctl stop plain-etcd")

    host.run(lab.read(DROP_IN))
    host.eventually(warnings_of("etcd"), prints=PURGE_WARNING)
    host.run("apt-mark auto etcd-server; apt-mark manual etcd-server; apt autoremove --purge")
    host.expect_program("etcd", RAFTKV_PATH)
    # If a later Debian keeps the data, the warnings of the manual and the log need another look.
    host.run("apt purge etcd-server")
    host.fails("ls /var/lib/etcd", prints="No such file")


@scenario(DROP_IN, HEALTH, ROLLBACK)
def swap_drop_in(lab: Lab) -> None:
    """three members with mTLS: the migration by the drop-in, a reboot, and the rollback"""
    cluster = EtcdCluster(lab)
    cluster.start()
    migrate(lab, cluster, [DROP_IN] * 3)
    cluster.members[1].reboot()
    cluster.expect_served_by("etcd", RAFTKV_PATH)

    _, restore = split_after(stop_with_snapshot(cluster, lab.read(ROLLBACK)), "or remove the drop-in")
    cluster.run_on_all("rm /etc/systemd/system/etcd.service.d/raftkv.conf; systemctl daemon-reload")
    restore_on_all(cluster, restore)


@scenario(DIVERT, HEALTH, ROLLBACK, ROLLBACK_LOG)
def swap_divert(lab: Lab) -> None:
    """three members with --wal-dir: the migration by the link, an upgrade of etcd-server, and the rollback"""
    cluster = EtcdCluster(lab)
    cluster.run_on_all(USE_WAL_DIR)
    cluster.start()
    migrate(lab, cluster, [DIVERT] * 3)
    cluster.members[1].run(UPGRADE_ETCD)
    cluster.expect_served_by("etcd", RAFTKV_PATH)

    restore, start = split_after(stop_with_snapshot(cluster, lab.read(ROLLBACK)), "chown -R")
    restore_on_all(cluster, restore + lab.read(ROLLBACK_LOG, {"/mnt/etcd-wal": "/mnt/etcd-wal/log"}) + start)


@scenario(DROP_IN, DIVERT, HEALTH, COPY_SETTINGS, PURGE, UNDO_MOVE, ROLLBACK)
def swap_move(lab: Lab) -> None:
    """the move to raftkv-etcd.service survives the purge of etcd-server and a reboot, and can be rolled back"""
    cluster = EtcdCluster(lab)
    one, two, three = cluster.members
    one.run("echo \"ETCD_DATA_DIR='/var/lib/etcd/default'\" >>/etc/default/etcd")
    two.run(USE_WAL_DIR)
    three.run(MOUNT_VOLUME)
    cluster.start()
    migrate(lab, cluster, [DROP_IN, DIVERT, DROP_IN])

    one.fails(script_of(MOVE), prints="cannot access '/etc/raftkv/etcd.env'")
    cluster.run_on_all(lab.read(COPY_SETTINGS))
    check_refusals(lab, cluster)
    move(cluster, one, script_of(MOVE))
    move(cluster, two, script_of(MOVE))
    move(cluster, three, script_of(MOVE, WITH_VOLUME))
    remove_etcd(lab, cluster)

    three.run("apt purge raftkv")
    three.fails("systemctl is-active raftkv-etcd", prints="inactive")
    three.run("apt install ./raftkv_*.deb; systemctl enable --now raftkv-etcd")
    cluster.expect_served_by("raftkv-etcd", RAFTKV_PATH)

    roll_back_move(lab, cluster)


@scenario(DROP_IN, COPY_SETTINGS, PURGE)
def swap_move_custom(lab: Lab) -> None:
    """the move of a member that needs the further steps of the script's comment"""
    (host,) = lab.boot("one")
    host.variables["ETCDCTL_CACERT"] = "/etc/etcd/cert.pem"
    host.run(f"{INSTALL_ETCD} ./raftkv_*.deb")
    host.run(CUSTOMIZE)
    host.eventually("etcdctl put greeting hello")
    host.run(lab.read(DROP_IN))
    host.eventually("etcdctl endpoint health")

    host.run(lab.read(COPY_SETTINGS))
    host.run(PREPARE_CUSTOM_MOVE)
    # A wrong data directory must not end as a healthy, empty member.
    host.run("sed -i s#/var/lib/etcd-data#/var/lib/raftkv/wrong# /etc/etcd/etcd.yaml")
    host.fails(script_of(MOVE, {"find /etc": "find /var/lib/etcd-data /etc"}), prints="disable --now raftkv-etcd")
    host.fails("systemctl is-active raftkv-etcd", prints="inactive")
    host.run("sed -i s#/var/lib/raftkv/wrong#/var/lib/etcd-data# /etc/etcd/etcd.yaml")
    host.run("systemctl enable --now raftkv-etcd")

    host.run(lab.read(PURGE))
    host.reboot()
    host.eventually("etcdctl get greeting", prints="hello")
    host.expect_program("raftkv-etcd", RAFTKV_PATH)


def warnings_of(unit: str) -> str:
    """The command that prints the warnings of a unit's current run."""
    invocation = f"$(systemctl show --value --property InvocationID {unit})"
    return f"journalctl --output cat --priority warning..warning _SYSTEMD_INVOCATION_ID={invocation}"


def migrate(lab: Lab, cluster: EtcdCluster, blocks: list[Block]) -> None:
    """Migrates each member with its block."""
    steps = [split_after(lab.read(block), "on all members") for block in blocks]
    for member, (stop, _) in zip(cluster.members, steps):
        member.run(stop)
    for member, (_, swap) in zip(cluster.members, steps):
        member.run(swap)
    cluster.expect_served_by("etcd", RAFTKV_PATH)
    for member in cluster.members:
        member.replay(lab.read(HEALTH))
        member.eventually(warnings_of("etcd"), prints=PURGE_WARNING)
    cluster.write("by-raftkv")


def check_refusals(lab: Lab, cluster: EtcdCluster) -> None:
    """The move changes nothing at a member that is not prepared, or while another member is down."""
    one, two, three = cluster.members
    one.fails(lab.read(COPY_SETTINGS), prints="File exists")
    three.fails(script_of(MOVE), prints="+ exit 1")
    two.run("systemctl stop etcd")
    one.fails(f"ETCDCTL_COMMAND_TIMEOUT=3s ETCDCTL_DIAL_TIMEOUT=3s {script_of(MOVE)}", prints="unhealthy")
    two.run("systemctl start etcd")
    cluster.expect_served_by("etcd", RAFTKV_PATH)


def write_at(host: Host, key: str, value: str) -> str:
    """The command by which another host writes a key at this host's member."""
    variables = [f"{name}={setting}" for name, setting in host.variables.items()]
    return " ".join(["ssh", "-n", host.name, *variables, "etcdctl", "put", key, value])


def move(cluster: EtcdCluster, member: Host, script: str) -> None:
    # The other members must take a write while this member is stopped.
    other = next(each for each in cluster.members if each is not member)
    stop, start = split_after(script, "systemctl mask")
    member.run(f"{stop}{write_at(other, 'during-move', member.name)}\n{start}")
    member.expect("etcdctl get during-move --print-value-only", member.name)
    cluster.write(f"after-move-of-{member.name}", member)

    member.expect(f"ps -o user= -p {member.unit_property('raftkv-etcd', 'MainPID')}", "raftkv")
    member.eventually("journalctl --unit raftkv-etcd", prints="ready to serve client requests")
    member.expect(f"journalctl --unit raftkv-etcd | grep -e '{PURGE_WARNING}' -e 'Permission denied' || true", "")
    member.expect("dpkg-divert --list /usr/bin/etcd; find /etc/systemd/system -name raftkv.conf", "")


def remove_etcd(lab: Lab, cluster: EtcdCluster) -> None:
    """Purges etcd-server on two members, and upgrades it on the third. Then all hosts reboot."""
    one, two, three = cluster.members
    pids = [member.unit_property("raftkv-etcd", "MainPID") for member in cluster.members]
    one.run(UPGRADE_ETCD)
    two.run("apt-mark auto etcd-server; apt autoremove --purge")
    three.run(lab.read(PURGE))
    for member, pid in zip(cluster.members, pids):
        member.expect("systemctl show --value --property MainPID raftkv-etcd", pid)
        member.fails("systemctl is-active etcd", prints="inactive")
    for member in (two, three):
        member.fails("id etcd", prints="no such user")
        member.fails("ls /var/lib/etcd", prints="No such file")
    for member in cluster.members:
        member.reboot()
    cluster.expect_served_by("raftkv-etcd", RAFTKV_PATH)
    one.fails("systemctl is-active etcd", prints="inactive")


def roll_back_move(lab: Lab, cluster: EtcdCluster) -> None:
    one, two, three = cluster.members
    undo = stop_with_snapshot(cluster, lab.read(UNDO_MOVE, {"apt install etcd-server": INSTALL_ETCD}))
    install, undo_move = split_after(undo, "apt install")
    cluster.run_on_all(install)
    one.run(undo_move)
    two.run(undo_move)
    return_volume = "umount /var/lib/raftkv/etcd; mount --bind /var/volume /var/lib/etcd"
    three.run(script_of("undo-move.sh", {"mv -T /var/lib/raftkv/etcd /var/lib/etcd": return_volume}))
    restore_on_all(cluster, split_after(lab.read(ROLLBACK), "or remove the drop-in")[1])
    two.reboot()
    cluster.expect_served_by("etcd", ETCD_PATH)


def stop_with_snapshot(cluster: EtcdCluster, rollback: str) -> str:
    """Runs the first two steps of a rollback. Returns the remaining steps."""
    save, rest = split_after(rollback, "once; copy it to all members")
    stop, rest = split_after(rest, "on all members")
    cluster.members[0].run(f"{save}scp back.db two:; scp back.db three:")
    cluster.run_on_all(stop)
    return rest


def restore_on_all(cluster: EtcdCluster, restore: str) -> None:
    for member in cluster.members:
        own = restore.replace("--name one", f"--name {member.name}")
        member.run(own.replace("urls https://one:", f"urls https://{member.name}:"))
    cluster.expect_served_by("etcd", ETCD_PATH)
    cluster.write("after-rollback")

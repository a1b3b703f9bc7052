"""production.md: three nodes with TLS and users, and an admin machine with the backup and Prometheus."""

from ..host import Host
from ..lab import Lab
from ..manual import Block
from ..scenario import scenario

CERTIFICATES = Block("production", "1. Create the certificates")
START = Block("production", "2. Start the nodes")
USERS = Block("production", "3. Add the users")
BACKUP = Block("production", "4. Run a continuous backup", "backup.key")
CHECK_BACKUP = Block("production", "4. Run a continuous backup", "canary")
PROMETHEUS = Block("production", "5. Set up Prometheus alerts")
DRILL = Block("production", "6. Run a restore drill")

SETUP = (CERTIFICATES, START, USERS, BACKUP, CHECK_BACKUP)
# After a start, Prometheus needs up to three minutes for the series ALERTS. This list has an alert at its first evaluation.
LIST_ALERTS = "curl --silent 127.0.0.1:9090/api/v1/alerts | jq '.data.alerts[].labels | .alertname + \" \" + .instance'"


def deploy(lab: Lab) -> tuple[list[Host], Host]:
    """Follows the page up to the running backup. Returns the nodes and the admin machine."""
    *nodes, admin = lab.boot("one", "two", "three", "admin")
    for host in [*nodes, admin]:
        host.run("apt install ./raftkv_*.deb")
    admin.run(lab.read(CERTIFICATES))
    for number, node in enumerate(nodes, 1):
        node.run(lab.read(START, {"\nid=1\n": f"\nid={number}\n"}))

    admin.run_and_keep_variables(lab.read(USERS))
    admin.run(lab.read(BACKUP))
    admin.eventually("raftkv status", prints="continuous backup: running")
    admin.replay(lab.read(CHECK_BACKUP))
    return nodes, admin


def start_prometheus(lab: Lab, admin: Host) -> None:
    admin.run("apt install /opt/debian/prometheus/*.deb")
    admin.run(lab.read(PROMETHEUS))


def await_scrapes(admin: Host, count: int = 3) -> None:
    """Waits until the last scrape has succeeded at exactly `count` nodes."""
    targets = "curl --silent 127.0.0.1:9090/api/v1/targets"
    admin.eventually(f"""{targets} | jq -e '[.data.activeTargets[] | select(.health == "up")] | length == {count}'""")


@scenario(*SETUP, PROMETHEUS, DRILL)
def production(lab: Lab) -> None:
    """the example deployment, with Prometheus, an alert, the restore drill and a reboot of the admin machine"""
    nodes, admin = deploy(lab)
    admin.fails("env -u RAFTKV_CERTS raftkv get shop/canary", prints="tls_required")
    admin.fails("raftkv get shop/canary --certs certs/prometheus", prints="permission_denied")

    nodes[0].run("logrotate --force /etc/logrotate.d/raftkv; ls /var/lib/raftkv/audit.log.1")
    admin.run("raftkv role add auditors")
    nodes[0].eventually("cat /var/lib/raftkv/audit.log", prints="auditors")

    start_prometheus(lab, admin)
    await_scrapes(admin)

    admin.eventually("raftkv export --from /var/backups/raftkv --key-file /etc/raftkv/backup.key", prints="alive")
    admin.run(f"exec >drill.out\n{lab.read(DRILL)}")
    admin.expect("tail -n 1 drill.out", "alive")
    admin.fails("ls drill", prints="No such file")

    admin.reboot()
    admin.eventually("systemctl is-active raftkv-backup")
    admin.run("raftkv put after reboot")
    admin.eventually("raftkv export --from /var/backups/raftkv --key-file /etc/raftkv/backup.key", prints="reboot")

    # The alert is pending at first. It fires only after a further minute.
    nodes[2].run("systemctl stop raftkv")
    admin.eventually(LIST_ALERTS, prints="RaftkvNodeDown 10.0.0.3:8001")

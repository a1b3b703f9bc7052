"""on-call.md: the procedures for incidents, on the deployment of production.md."""

from ..host import Host
from ..lab import Lab
from ..manual import Block
from ..scenario import scenario
from . import production

FIRST_LOOK = Block("on-call", "Log in and take a first look", "export")
LOOK_ON_NODE = Block("on-call", "Log in and take a first look", "journalctl")
NEW_DIRECTORY = Block("on-call", "Give a node a new data directory")
ANNOUNCE = Block("on-call", "With a new id", "member replace")
UPDATE_ADDRESSES = Block("on-call", "With a new id", "sed")
COMPARE_BACKUP = Block("on-call", "Recover from a lost quorum", "raftkv verify")
RECOVER = Block("on-call", "Recover from a lost quorum", "raftkv recover")
LIST_SPANS = Block("on-call", "Restore the backup", "raftkv verify")
RESTORE = Block("on-call", "Restore the backup", "raftkv restore")
MOVE_DATA_AWAY = Block("on-call", "Restore the backup", "On each node")
START_RESTORED = Block("on-call", "Restore the backup", "scp")
HISTORY = Block("on-call", "Revert keys after a mistake", "raftkv history")
REVERT = Block("on-call", "Revert keys after a mistake", "4711\n")
REVERT_FROM_BACKUP = Block("on-call", "Revert keys after a mistake", "--from-backup")
RENEW = Block("on-call", "Renew the certificates")
REVOKE = Block("on-call", "Revoke a certificate")
ROTATE_KEY = Block("on-call", "Rotate the backup's key")
COPY_FILES = Block("on-call", "Prepare a new machine", "scp")
INSTALL = Block("on-call", "Prepare a new machine", "apt install")
START_EMPTY = Block("on-call", "Add the other nodes", "systemctl")
ADD_MEMBER = Block("on-call", "Add the other nodes", "member add")
DEPLOY_CERTIFICATES = Block("on-call", "Deploy the certificates")
LOGINS = Block("on-call", "Set up the logins")
BROWSER = Block("on-call", "Your browser")

LOGIN_BLOCKS = (LOGINS, FIRST_LOOK, LOOK_ON_NODE, BROWSER)
REVERT_BLOCKS = (HISTORY, REVERT, REVERT_FROM_BACKUP)

START = "systemctl enable --now raftkv"
EXPORT_BACKUP = "raftkv export --from /var/backups/raftkv --key-file /etc/raftkv/backup.key"
ALL_NODES = "1=10.0.0.1 2=10.0.0.2 3=10.0.0.3"

# Signs each certificate again, with a validity that has ended.
EXPIRE_CERTIFICATES = """
for file in certs/*/cert.pem; do
  openssl x509 -in $file -CA certs/authority/ca.pem -CAkey certs/authority/key.pem \\
    -not_before 20200101000000Z -not_after 20210101000000Z -out expired.pem
  cat expired.pem >$file
done
"""


def deploy(lab: Lab) -> tuple[list[Host], Host]:
    """Sets up the deployment and the logins. The admin machine's later commands run as the person on call."""
    nodes, admin = production.deploy(lab)
    production.start_prometheus(lab, admin)
    admin.run(lab.read(LOGINS))
    admin.variables.clear()
    admin.run_and_keep_variables(lab.read(FIRST_LOOK))
    return nodes, admin


def prepare_machine(lab: Lab, admin: Host, name: str, changes: dict[str, str], peers: dict[str, str]) -> Host:
    """Boots and prepares a new machine. `changes` apply to both blocks, and `peers` to the node's configuration."""
    (node,) = lab.boot(name)
    # The package must come from the admin machine.
    node.run("rm raftkv[-_]*")
    admin.run(lab.read(COPY_FILES, changes))
    node.run(lab.read(INSTALL, changes | peers))
    return node


def as_node(number: int) -> dict[str, str]:
    return {"id=2 host=10.0.0.2": f"id={number} host=10.0.0.{number}"}


def add_node(lab: Lab, admin: Host, node: Host, number: int) -> None:
    node.run(lab.read(START_EMPTY))
    admin.run(lab.read(ADD_MEMBER, {"2=10.0.0.2": f"{number}=10.0.0.{number}"}))


def check_healthy(admin: Host, *ids: int) -> None:
    """Awaits exactly these voters without a problem, and checks the data, the logins and the backup."""
    is_healthy = f'[.members[] | [.id, .role, .problem // ""]] == [{list(ids)}[] | [., "voter", ""]]'
    admin.eventually(f"raftkv member list --json | jq -e '.members |= sort_by(.id) | {is_healthy}'")
    for number in ids:
        admin.eventually(f"raftkv status --safe-to-stop {number}")
    admin.eventually("raftkv get canary --certs certs/shop", prints="alive")
    admin.fails("raftkv get shop/canary --certs certs/prometheus", prints="permission_denied")
    check_backup_follows(admin)


def check_backup_follows(admin: Host) -> None:
    marker = admin.run("systemd-id128 new")
    admin.eventually(f"raftkv put marker {marker}")
    admin.eventually(f"{EXPORT_BACKUP} marker", prints=marker)


@scenario(*LOGIN_BLOCKS, *REVERT_BLOCKS, RENEW, DEPLOY_CERTIFICATES, ROTATE_KEY)
def on_call(lab: Lab) -> None:
    """the logins of the person on call, reverted keys, expired certificates, and a new key for the backup"""
    nodes, admin = deploy(lab)
    nodes[0].fails("raftkv status", prints="connection refused")
    nodes[0].eventually(lab.read(LOOK_ON_NODE), prints="10.0.0.3:5001")
    nodes[0].fails("raftkv get shop/canary --server 10.0.0.1 --certs /etc/raftkv/certs", prints="permission_denied")
    admin.run(lab.read(BROWSER, {"-export": "-export -passout pass:secret"}))
    browser = "curl --silent --cacert certs/ada/ca.pem --cert-type P12 --cert ada.p12:secret"
    admin.eventually(f"{browser} https://10.0.0.1:8001/v1/user", prints='"user":"ada"')

    revert_keys(lab, admin)
    renew_expired_certificates(lab, nodes, admin)
    rotate_key(lab, admin)


def revert_keys(lab: Lab, admin: Host) -> None:
    for block in (REVERT, REVERT_FROM_BACKUP):
        revision = delete_by_mistake(lab, admin)
        check_backup_follows(admin)
        admin.eventually(lab.read(block, {"4711": f"{revision} --yes"}))
        admin.eventually("raftkv get shop/canary", prints="alive")

    revision = delete_by_mistake(lab, admin)
    admin.eventually("raftkv put shop/later kept")
    admin.eventually(lab.read(REVERT, {"4711": f"{revision} --only-deleted --yes"}))
    admin.eventually("raftkv get shop/canary", prints="alive")
    admin.eventually("raftkv get shop/later", prints="kept")


def delete_by_mistake(lab: Lab, admin: Host) -> int:
    """Deletes the keys of the application, and finds the revision before that write in the history."""
    admin.eventually("raftkv delete --prefix shop/")
    history = admin.eventually(lab.read(HISTORY), prints="DELETE")
    newest_delete = next(line for line in history.splitlines() if "DELETE" in line)
    return int(newest_delete.split()[0]) - 1


def renew_expired_certificates(lab: Lab, nodes: list[Host], admin: Host) -> None:
    admin.run(EXPIRE_CERTIFICATES)
    admin.run(lab.read(DEPLOY_CERTIFICATES))
    # A running node refuses new files that have expired already, and keeps its earlier ones.
    for node in nodes:
        node.run("systemctl restart --no-block raftkv")
        node.eventually("journalctl -u raftkv -p err", prints="expired")
    production.await_scrapes(admin, count=0)

    admin.run(lab.read(RENEW))
    admin.run(lab.read(DEPLOY_CERTIFICATES))
    check_healthy(admin, 1, 2, 3)
    production.await_scrapes(admin)

    # Running nodes take their renewed certificates without a restart.
    admin.run(lab.read(RENEW, {"renew certs": "renew certs --days 3000"}))
    admin.run(lab.read(DEPLOY_CERTIFICATES))
    for number in (1, 2, 3):
        shown = f"openssl s_client -connect 10.0.0.{number}:5001 -cert certs/ada/cert.pem -key certs/ada/key.pem"
        admin.eventually(f"{shown} | openssl x509 -checkend $((2900 * 86400))")


def rotate_key(lab: Lab, admin: Host) -> None:
    admin.run(lab.read(ROTATE_KEY))
    check_backup_follows(admin)
    admin.run("raftkv verify /var/backups/raftkv-* --key-file /etc/raftkv/backup-*.key")
    admin.fails("raftkv verify /var/backups/raftkv --key-file /etc/raftkv/backup-*.key", prints="decrypted")


@scenario(NEW_DIRECTORY, COPY_FILES, INSTALL, ANNOUNCE, UPDATE_ADDRESSES, REVOKE, DEPLOY_CERTIFICATES)
def on_call_replace(lab: Lab) -> None:
    """a damaged directory, and a dead machine: with its old id, at a new address, and with a new id at its address"""
    (_, two, three), admin = deploy(lab)
    three.run("systemctl stop raftkv; echo damaged >/var/lib/raftkv/data/identity")
    three.fails("systemctl start raftkv", prints="failed")
    three.run(lab.read(NEW_DIRECTORY))
    check_healthy(admin, 1, 2, 3)

    lab.destroy(two)
    revoke(lab, admin, "node2", "1=10.0.0.1 3=10.0.0.3")
    admin.run("raftkv certs add certs 2=10.0.0.2")
    two = prepare_machine(lab, admin, "two", {}, {})
    two.run(START)
    check_healthy(admin, 1, 2, 3)

    lab.destroy(two)
    admin.run(lab.read(ANNOUNCE))
    four = prepare_machine(lab, admin, "four", as_node(4), {'"2=10.0.0.2:': '"4=10.0.0.4:'})
    four.run(START)
    check_healthy(admin, 1, 3, 4)
    admin.run(lab.read(UPDATE_ADDRESSES))
    production.await_scrapes(admin)
    three.run("cat /etc/raftkv/raftkv.toml", prints='"4=10.0.0.4:5001"')
    revoke(lab, admin, "node2", "1=10.0.0.1 3=10.0.0.3 4=10.0.0.4")
    admin.run("raftkv user remove node2")
    # The next start must be able to read the files that root has copied.
    four.run("systemctl restart raftkv")

    lab.destroy(four)
    admin.run(lab.read(ANNOUNCE, {"replace 2 ": "replace 4 ", "4=": "5=", "node4": "node5"}))
    changes = {"id=2 host=10.0.0.2": "id=5 host=10.0.0.4"}
    prepare_machine(lab, admin, "four", changes, {'"2=10.0.0.2:': '"5=10.0.0.4:'}).run(START)
    check_healthy(admin, 1, 3, 5)


def revoke(lab: Lab, admin: Host, name: str, running_nodes: str) -> None:
    # This copy keeps the earlier revocation list, so only the nodes can refuse it.
    admin.run(f"rm -rf stolen; cp -r certs/{name} stolen")
    admin.eventually("raftkv status --certs stolen")
    admin.run(lab.read(REVOKE, {"node2": name}))
    admin.run(lab.read(DEPLOY_CERTIFICATES, {ALL_NODES: running_nodes}))
    admin.eventually("! raftkv status --certs stolen", prints="revoked")


@scenario(COMPARE_BACKUP, RECOVER, LIST_SPANS, RESTORE, MOVE_DATA_AWAY, START_RESTORED, START_EMPTY, ADD_MEMBER)
def on_call_disaster(lab: Lab) -> None:
    """a recovery after the loss of two nodes, and a restore onto three machines after the loss of all data"""
    (one, two, three), admin = deploy(lab)
    admin.eventually("raftkv get shop/canary --read any --server 10.0.0.3", prints="alive")
    # Two nodes run on empty disks, so only the survivor knows the user of the person on call.
    for node in (one, two):
        node.run("systemctl stop raftkv; rm -r /var/lib/raftkv")
    three.eventually("! raftkv status --server 10.0.0.3 --certs /etc/raftkv/certs", prints="no leader")
    for node in (one, two):
        node.run("systemctl start raftkv")
    admin.eventually("! raftkv status", prints="raftkv recover --new-cluster")
    lab.destroy(two)
    admin.eventually("! raftkv status", prints="The original data directory is missing at node 1.")
    three.eventually("! raftkv status --server 10.0.0.3 --certs /etc/raftkv/certs", prints="node 3 has the newest data")

    for node in (one, three):
        node.run("systemctl stop raftkv")
    admin.run(lab.read(COMPARE_BACKUP), prints="revision")
    three.run(lab.read(RECOVER, {" recover ": " recover --yes "}), prints="recovered")
    add_node(lab, admin, one, 1)
    two = prepare_machine(lab, admin, "two", {}, {})
    add_node(lab, admin, two, 2)
    check_healthy(admin, 1, 2, 3)

    restore(lab, [one, two, three], admin)


def restore(lab: Lab, nodes: list[Host], admin: Host) -> None:
    """The first machine is lost. The other two still run the old cluster, whose last write must disappear."""
    moment = admin.eventually("raftkv get marker --json | jq -e .revision")
    admin.eventually("raftkv put shop/canary overwritten")
    check_backup_follows(admin)
    lab.destroy(nodes[0])

    admin.run(lab.read(LIST_SPANS))
    admin.run(lab.read(RESTORE, {" --id": f" --to {moment} --id"}), prints="restored")
    prepare_machine(lab, admin, "one", as_node(1), {})
    for node in nodes[1:]:
        node.run(lab.read(MOVE_DATA_AWAY))
    admin.run(lab.read(START_RESTORED))
    for number, node in enumerate(nodes[1:], 2):
        add_node(lab, admin, node, number)
    check_healthy(admin, 1, 2, 3)
    production.await_scrapes(admin)

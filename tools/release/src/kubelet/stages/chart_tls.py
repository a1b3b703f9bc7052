"""Installs the chart with TLS from Secrets, a root password and backups."""

from ...hosts.manual import Block
from .. import NAMESPACE
from ..cluster import apply, kubectl, wait_for_pod
from ..guest import install_package, on_guest
from ..images import CLIENTS_IMAGE
from ..manual import commands_of
from ..members import wait_for_members
from ..packages import run_in_archive
from ..processes import expect, expect_in, refusal, wait_for_success
from ..volumes import create_volumes

CERTIFICATES = Block("helm", "TLS")
INSTALL = Block("helm", "A root password")
BACKUPS = Block("helm", "Backups")
PASSWORD = "only-for-this-test"


def create_secrets() -> None:
    """The guest makes the certificates, because its clock differs from that of this machine."""
    install_package()
    on_guest(f"""
        export KUBECONFIG=/etc/kubernetes/admin.conf
        kubectl config set-context --current --namespace={NAMESPACE}
        {commands_of(CERTIFICATES)}
    """)


def run_client_pod() -> None:
    """The pod has only the certificate of the authority."""
    secret = {"secretName": "raftkv-root", "items": [{"key": "ca.crt", "path": "ca.crt"}]}
    container = {"name": "clients", "image": CLIENTS_IMAGE, "volumeMounts": [{"name": "tls", "mountPath": "/tls"}]}
    specification = {"containers": [container], "volumes": [{"name": "tls", "secret": secret}]}
    apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "tls-clients"}, "spec": specification})
    wait_for_pod("tls-clients")


def etcdctl(arguments: str) -> str:
    return kubectl(f"exec tls-clients -- etcdctl --endpoints=https://raftkv:2379 --cacert=/tls/ca.crt {arguments}")


def redis_cli(arguments: str) -> str:
    return kubectl(f"exec tls-clients -- redis-cli -h raftkv --tls --cacert /tls/ca.crt {arguments}")


def check_logins() -> None:
    expect("etcdctl writes with the password", etcdctl(f"--user=root:{PASSWORD} put greeting hello"), "OK")
    expect("redis-cli reads with it", redis_cli(f"--user root --pass {PASSWORD} get greeting"), "hello")
    expect_in("etcdctl is refused without it", refusal(lambda: etcdctl("get greeting")), "user name is empty")
    expect_in("redis-cli is refused without it", redis_cli("get greeting"), "NOAUTH")


def list_backups() -> str:
    return run_in_archive(commands_of(BACKUPS).splitlines()[0])


def install() -> None:
    create_volumes()
    create_secrets()
    run_in_archive(f"echo {PASSWORD} >password.txt")
    run_in_archive(commands_of(INSTALL).rstrip() + ",backup.enabled=true")
    wait_for_members(3)
    run_client_pod()
    check_logins()
    wait_for_success("the backup service has made a backup", list_backups)
    run_in_archive(commands_of(BACKUPS))
    expect_in("a backup for another place has the key", run_in_archive("raftkv verify monday.backup"), " 1 key,")

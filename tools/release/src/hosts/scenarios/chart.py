"""helm.md: the containers, probes, hooks and Jobs of the chart's variants, under Docker."""

from .. import Failure
from ..chart import NAMESPACE, Object
from ..chart.expectations import RAFTKV, expect_failure, expect_voters, lines_with
from ..chart.monitoring import check_alerts, scrape
from ..chart.pods import publish_names
from ..chart.release import Release
from ..chart.restore import BACKUPS, RESTORE, recover_from_pod_1, restore
from ..chart.secrets import SECRETS
from ..lab import Lab
from ..manual import Block
from ..scenario import scenario

CERTIFICATES = Block("helm", "TLS")
PASSWORD = Block("helm", "A root password")
GROW = Block("helm", "Change the number of members", "replicas=5")
SHRINK = Block("helm", "Change the number of members", "replicas=3")
# It fetches Helm and kubectl.
PROGRAMS = ("micromamba",)
CHANGE = {"extraEnv": [{"name": "RAFTKV_NODE_SEGMENT_MIB", "value": "4"}]}
BACKUP = {"backup": {"enabled": True, "every": "2s", "keep": 2}}


def upgrade_while_pod_0_is_down(release: Release, values: Object) -> None:
    first, _, last = release.members
    first.stop()
    write = "kubectl exec raftkv-1 -- raftkv put during outage --timeout-ms 60000"
    release.host.run(write)
    release.render(values | CHANGE)
    last.begin_pre_stop()
    # The Job waits for as long as the hook waits for a leader. So a hook that has a time limit ends meanwhile.
    expect_failure("the check", release.run_hook("pre-upgrade"), "keep node 3 running: node 1: ")
    release.host.run(write)
    if not last.is_held():
        raise Failure("the preStop hook lets pod 2 stop while pod 0 is down")
    first.start()
    if last.await_pre_stop() != 0:
        raise Failure("the preStop hook fails after the return of pod 0")
    release.upgrade(values | CHANGE)
    expect_voters(release, 3)


def uninstall(release: Release) -> None:
    """In the worst order, one pod stops first, and the two others need each other until their names vanish."""
    release.members.pop().stop()
    release.host.eventually(f"{RAFTKV} status --safe-to-stop 1 || true", prints="keep node 1 running")
    for pod in release.members:
        pod.begin_pre_stop()
    publish_names(release.host, 0)
    for pod in release.members:
        pod.await_pre_stop()
    release.stop_all()


@scenario(programs=PROGRAMS)
def chart(lab: Lab) -> None:
    """the chart's defaults: the clients, an upgrade while pod 0 is down, an uninstall, and a recovery"""
    release = Release(lab)
    host = release.host
    release.install({})
    release.await_readiness()
    host.run("etcdctl --endpoints raftkv:8001 put greeting hello")
    host.run(
        "etcdctl --endpoints raftkv:8001 endpoint health --cluster",
        prints=f"raftkv-2.raftkv-peers.{NAMESPACE}.svc:8001",
    )
    services = ("raftkv:2379", f"raftkv.{NAMESPACE}.svc.cluster.local:2379", f"raftkv-peers.{NAMESPACE}.svc:8001")
    for name in (*services, "raftkv-0.raftkv-peers:8001"):
        host.run(f"curl --fail --silent -H 'Host: {name}' raftkv:8001/v3/cluster/member/list -d '{{}}'", prints="node3")
    host.run(
        r"exec 3<>/dev/tcp/raftkv/5001; printf '*2\r\n$3\r\nGET\r\n$8\r\ngreeting\r\n' >&3; head -n 2 <&3",
        prints="hello",
    )

    upgrade_while_pod_0_is_down(release, {})
    uninstall(release)
    release.install(BACKUP)
    expect_voters(release, 3)
    host.eventually("docker logs raftkv-backup", prints="backup after entry")
    recover_from_pod_1(release)


@scenario(CERTIFICATES, PASSWORD, BACKUPS, RESTORE, programs=PROGRAMS)
def chart_secrets(lab: Lab) -> None:
    """the chart with TLS, a root password, backups and alerts: an upgrade while pod 0 is down, and a restore"""
    release = Release(lab)
    host = release.host
    host.run(lab.read(CERTIFICATES))
    host.run("echo 'first password' >password.txt")
    host.run(lines_with("create secret", lab.read(PASSWORD)))
    values = BACKUP | {
        "tls": {"enabled": True, "mode": "login"},
        "auth": {"rootPasswordSecret": "raftkv-password"},
        "monitoring": {"enabled": True},
    }
    release.install(values)
    release.await_readiness()
    etcdctl = f"etcdctl --endpoints https://raftkv:8001 --cacert {SECRETS}/raftkv-root/ca.crt"
    host.run(f"{etcdctl} --user 'root:first password' put greeting hello")
    host.fails(f"{etcdctl} get greeting", prints="user name is empty")
    scrape(release)
    check_alerts(release)

    host.run(f"echo 'second password' >{SECRETS}/raftkv-password/password")
    expect_failure("the Job with another password", release.run_hook("post-upgrade"), "login_failed")
    host.run("docker exec --env 'RAFTKV_NEW_PASSWORD=second password' raftkv-0 raftkv user password root")
    upgrade_while_pod_0_is_down(release, values)
    restore(lab, release, values)
    host.run(f"{etcdctl} --user 'root:second password' get greeting", prints="hello")


def resize(release: Release, values: Object, additions: str = "") -> None:
    release.delete_stateful_set()
    release.render(values)
    release.start_missing_pods()
    release.pass_hook("post-upgrade")
    release.host.run(additions)
    release.roll()
    expect_voters(release, values["replicas"])


@scenario(GROW, SHRINK, programs=PROGRAMS)
def chart_members(lab: Lab) -> None:
    """the chart from one member to three, to cert-manager's certificates and a password, to five members, and back"""
    release = Release(lab)
    host = release.host
    release.install({"replicas": 1})
    release.await_readiness()
    host.run(f"{RAFTKV} put greeting hello")
    resize(release, {"replicas": 3}, lines_with("member add", lab.read(GROW, {"4 5": "2 3"})))

    tls = {"enabled": True, "certManager": {"enabled": True}}
    release.upgrade({"tls": tls | {"mode": "optional"}})
    values = {"tls": tls, "auth": {"rootPassword": 'it\'s "$(POD)" '}, "monitoring": {"enabled": True}}
    release.upgrade(values)
    host.fails("raftkv get greeting --server raftkv", prints="tls_required")
    scrape(release)

    resize(release, values | {"replicas": 5}, lines_with("member add", lab.read(GROW)))
    host.run(lines_with("member remove", lab.read(SHRINK)))
    while len(release.members) > 3:
        removed = release.members.pop()
        removed.begin_pre_stop()
        removed.await_pre_stop()
        removed.stop()
    resize(release, values | {"replicas": 3})

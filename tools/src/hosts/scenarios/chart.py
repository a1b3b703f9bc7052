"""helm.md: the containers, probes, hooks and Jobs of the chart's variants, under Docker."""

import json
import re

from .. import REPOSITORY, Failure
from ..chart import NAMESPACE, Object
from ..chart.pods import CLAIMS, Pod, member_address, publish_names
from ..chart.release import Release
from ..chart.rendering import objects_of
from ..chart.secrets import SECRETS
from ..host import Result
from ..lab import Lab
from ..manual import Block
from ..scenario import scenario

CERTIFICATES = Block("helm", "TLS")
PASSWORD = Block("helm", "A root password")
BACKUPS = Block("helm", "Backups")
RESTORE = Block("helm", "Restore a backup")
GROW = Block("helm", "Change the number of members", "replicas=5")
SHRINK = Block("helm", "Change the number of members", "replicas=3")
RESTORE_OBJECTS = r"```yaml\n(.*?)```"
RESTORE_COMMAND = r"(\[raftkv, restore, .*?\])"
RECOVER_COMMAND = r"(\[raftkv, recover, .*?\])"

CHANGE = {"extraEnv": [{"name": "RAFTKV_NODE_SEGMENT_MIB", "value": "4"}]}
BACKUP = {"backup": {"enabled": True, "every": "2s", "keep": 2}}
RAFTKV = "kubectl exec raftkv-0 -- raftkv"


def lines_with(phrase: str, script: str) -> str:
    """The release stands in for the other commands of a block."""
    lines = [line for line in script.splitlines() if phrase in line]
    if not lines:
        raise Failure(f"this block no longer contains {phrase!r}:\n{script}")
    return "\n".join(lines)


def expect_failure(what: str, result: Result, phrase: str) -> None:
    if result.status == 0 or phrase not in result.output:
        raise Failure(f"{what} must fail with {phrase!r}, but ends with status {result.status} and:\n{result.output}")


def expect_voters(release: Release, count: int) -> None:
    release.await_readiness()
    release.host.eventually(f"(($({RAFTKV} member list | grep -c ' voter') == {count}))")
    release.host.expect(f"{RAFTKV} get greeting", "hello")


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
    release.host.eventually(f"! {RAFTKV} status --safe-to-stop 1")
    for pod in release.members:
        pod.begin_pre_stop()
    publish_names(release.host, 0)
    for pod in release.members:
        pod.await_pre_stop()
    release.stop_all()


def in_page(pattern: str) -> str:
    found = re.search(pattern, (REPOSITORY / "src" / "manual" / "helm.md").read_text(), re.DOTALL)
    if found is None:
        raise Failure(f"helm.md no longer matches {pattern!r}")
    return found[1]


def run_restore_pod(release: Release, manifest: str) -> None:
    _, pod = objects_of(manifest)
    pod["spec"]["containers"][0]["image"] = "raftkv"
    result = Pod(release.host, pod["metadata"]["name"], pod["spec"]).run_to_end()
    if result.status != 0:
        raise Failure(f"the manual's pod has failed:\n{result.output}")


def recover_from_pod_1(release: Release) -> None:
    release.stop_all()
    release.host.run(f"rm -r {CLAIMS}/data-raftkv-[02]")
    manifest = in_page(RESTORE_OBJECTS).replace("data-raftkv-0", "data-raftkv-1")
    run_restore_pod(release, manifest.replace(in_page(RESTORE_COMMAND), in_page(RECOVER_COMMAND)))
    release.install({})
    release.members[1].await_probes()
    additions = lines_with("member add", RESTORE.find().text)
    release.host.run(additions.replace("2 3", "1 3").replace("exec raftkv-0", "exec raftkv-1"))
    expect_voters(release, 3)


def restore(lab: Lab, release: Release, values: Object) -> None:
    host = release.host
    list_backups = "kubectl exec deployment/raftkv-backup -- raftkv verify /backups"
    host.run(f"{RAFTKV} put mark restored")
    revision = host.run(f"{RAFTKV} status --json | jq '[.. | .revision? | numbers] | max'")
    host.eventually(f"(($({list_backups} | grep -c 'intact.*revision {revision},') == 2))")
    host.eventually(f"(($(ls {CLAIMS}/raftkv-backup | wc -l) == 2))")
    # The service may delete a file while the block lists it.
    host.eventually(lab.read(BACKUPS))
    host.run("raftkv verify monday.backup", prints="intact")
    release.stop_all()

    host.run(f"rm -r {CLAIMS}/data-raftkv-*")
    newest = host.run(f"ls {CLAIMS}/raftkv-backup | grep 'backup$' | tail -n 1")
    run_restore_pod(release, in_page(RESTORE_OBJECTS).replace("FILE", newest))
    release.install(values)
    release.members[0].await_probes()
    host.run(lines_with("member add", lab.read(RESTORE)))
    expect_voters(release, 3)
    host.expect(f"{RAFTKV} get mark", "restored")


def scrape(release: Release) -> None:
    """Asks as Prometheus would: at the pod's address, with the monitor's name for the certificate."""
    (monitor,) = release.of_kind("PodMonitor")
    tls = monitor["spec"]["podMetricsEndpoints"][0]["tlsConfig"]
    files = {"cacert": tls["ca"]["secret"], "cert": tls["cert"]["secret"], "key": tls["keySecret"]}
    options = " ".join(f"--{option} {SECRETS}/{file['name']}/{file['key']}" for option, file in files.items())
    name, address = tls["serverName"], member_address(1)
    curl = (
        f"curl --silent {options} --connect-to {name}:8001:{address}:8001 -H 'Host: {address}:8001' https://{name}:8001"
    )
    release.host.run(f"{curl}/metrics | grep ^raftkv_has_leader", prints="raftkv_has_leader 1")
    release.host.run(f"{curl}/v1/kv/greeting", prints="permission_denied")


def check_alerts(release: Release) -> None:
    """The rules parse, and fire only for the job that the monitor sets."""
    (monitor,), (rule,) = release.of_kind("PodMonitor"), release.of_kind("PrometheusRule")
    job = monitor["spec"]["podMetricsEndpoints"][0]["relabelings"][0]["replacement"]
    failing = [(metric, each) for metric in ("up", "raftkv_has_leader") for each in (job, f"{job}-other")]
    series = [{"series": f'{metric}{{job="{each}"}}', "values": "0x9"} for metric, each in failing]
    alerts = {
        "expr": "count by (job) (ALERTS)",
        "eval_time": "5m",
        "exp_samples": [{"labels": f'{{job="{job}"}}', "value": 2}],
    }
    test = {
        "rule_files": ["rules.json"],
        "tests": [{"interval": "1m", "input_series": series, "promql_expr_test": [alerts]}],
    }
    release.host.run(
        f"cat >rules.json <<'END'\n{json.dumps(rule['spec'])}\nEND\ncat >test.json <<'END'\n{json.dumps(test)}\nEND"
    )
    release.host.run("dpkg --extract /opt/debian/prometheus/promtool_*.deb promtool")
    release.host.run("promtool/usr/bin/promtool test rules test.json", prints="SUCCESS")


@scenario()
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
    for name in ("raftkv:2379", f"raftkv.{NAMESPACE}.svc.cluster.local:2379", "raftkv-0.raftkv-peers:8001"):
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


@scenario(CERTIFICATES, PASSWORD, BACKUPS, RESTORE)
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


@scenario(GROW, SHRINK)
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

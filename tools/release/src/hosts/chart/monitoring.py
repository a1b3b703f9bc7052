"""Checks the chart's PodMonitor and PrometheusRule, in place of the Prometheus operator."""

import json

from .pods import member_address
from .release import Release
from .secrets import SECRETS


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

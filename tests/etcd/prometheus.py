"""A Prometheus that scrapes the nodes of one store, and evaluates alerts."""

import json
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import quote

from processes import program
from stores import Store
from web import connect, exchange


class Prometheus:
    def __init__(self, store: Store, rules: Sequence[Mapping[str, Any]]) -> None:
        site = store.site
        # JSON is a subset of YAML.
        rule_file = site.new_file("rules.yml", json.dumps({"groups": [{"name": "etcd", "rules": rules}]}))
        targets = [node.address for node in store.nodes]
        settings = {
            "global": {"scrape_interval": "2s", "evaluation_interval": "1s"},
            "rule_files": [str(rule_file)],
            "scrape_configs": [{"job_name": "etcd", "static_configs": [{"targets": targets}]}],
        }
        self.address = site.new_address()
        command = [program("prometheus"), f"--config.file={site.new_file('prometheus.yml', json.dumps(settings))}"]
        command += [f"--web.listen-address={self.address}", f"--storage.tsdb.path={site.new_path('prometheus')}"]
        self.process = site.start("prometheus", command)
        self.process.await_output("Server is ready")

    def query(self, expression: str) -> list[Any]:
        status, answer = exchange(connect(self.address), "GET", f"/api/v1/query?query={quote(expression)}", {})
        assert status == 200, answer
        return list(answer["data"]["result"])

    def firing(self) -> set[str]:
        return {series["metric"]["alertname"] for series in self.query('ALERTS{alertstate="firing"}')}

    def ever_fired(self) -> set[str]:
        return {series["metric"]["alertname"] for series in self.query('ALERTS{alertstate="firing"}[1h]')}

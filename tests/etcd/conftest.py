"""The options and fixtures of all tests. The files test_NAME.py have these subjects:

random, requests   seeded random requests and watches; bad input, expiry, a lost leader, Lock and Election
etcdctl, grpcurl   the output of etcdctl; reflection
users              users and permissions
tokens             the end of an idle login token, with Go's client and with jetcd's requests
alerts             Prometheus' alerts for no leader, frequent elections, a slow fsync and a full quota
kubernetes         kube-apiserver, with TLS and without, while the leader dies and all nodes restart
cut_off            kube-apiserver, kube-scheduler and streams, while a member has lost its peers
moving             kube-apiserver moves from etcd by a snapshot, and back
kubeadm            kubeadm's manifests and certificates, the swap of the program, and the calls of Cluster API
programs           CoreDNS, Traefik, Vault and the Python library etcd3
large              the largest deletes, ranges and requests; thousands of waiters and watches
manual             the manual's example programs
failover           the manual's table of client libraries, with a killed and a frozen leader
"""

import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from comparison import Comparison
from processes import Site
from stores import Etcd, Raftkv, Store, Stores


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--stand-in", action="store_true", help="test etcd in raftkv's place, to check the tests")
    parser.addoption("--figures", action="store_true", help="measure etcd too, and write bench/README.md's figures")


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    print(f"The logs are in {tmp_path}")
    with ExitStack() as cleanup:
        yield Site(tmp_path, cleanup)
    for log in tmp_path.glob("*-raftkv*.log"):
        assert "panicked" not in log.read_text(errors="replace"), f"a node has panicked: see {log}"


@pytest.fixture
def stores(site: Site, request: pytest.FixtureRequest) -> Stores:
    assert "RAFTKV" in os.environ, "set RAFTKV to the path of the program raftkv, or run tools/release/clients"
    kind: type[Store] = Etcd if request.config.getoption("--stand-in") else Raftkv
    return Stores(site, Path(os.environ["RAFTKV"]).resolve(), kind)


@pytest.fixture
def raftkv(stores: Stores) -> Raftkv:
    """Three nodes, for a claim that does not hold for etcd."""
    if stores.tested_kind is not Raftkv:
        pytest.skip("etcd can't stand in")
    store = stores.tested()
    assert isinstance(store, Raftkv)
    return store


@pytest.fixture
def both(stores: Stores) -> Comparison:
    """Compares a follower's answers with those of etcd. The test must call `finish`."""
    tested = stores.tested()
    return Comparison(stores.etcd().client(), tested.client(tested.followers()[0]))

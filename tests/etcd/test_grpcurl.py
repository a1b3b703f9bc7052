"""grpcurl learns the services from a node by reflection, without any .proto file."""

import json

import pytest

from processes import program
from rpc import methods
from stores import Raftkv, Store, Stores, Transport


def grpcurl(store: Store, *arguments: str, request: str = "{}") -> str:
    security = ["-plaintext"]
    if files := store.certificates:
        security = [f"-cacert={files.authority}", f"-cert={files.certificate}", f"-key={files.key}"]
    return store.site.run([program("grpcurl"), *security, "-d", request, store.nodes[0].address, *arguments])


@pytest.mark.parametrize("transport", Transport)
def test_grpcurl_lists_describes_and_calls_the_services(stores: Stores, transport: Transport) -> None:
    if stores.tested_kind is not Raftkv:
        pytest.skip("etcd has no reflection")
    store = stores.tested(size=1, transport=transport)
    services = {method.containing_service.full_name for method in methods().values()}
    assert services | {"grpc.health.v1.Health"} <= set(grpcurl(store, "list").split())
    description = grpcurl(store, "describe")
    assert [name for name in methods() if f"rpc {name} " not in description] == []
    assert "bytes range_end = 2" in grpcurl(store, "describe", "etcdserverpb.RangeRequest")
    assert "int64 mod_revision = 3" in grpcurl(store, "describe", "mvccpb.KeyValue")

    assert json.loads(grpcurl(store, "grpc.health.v1.Health/Check")) == {"status": "SERVING"}
    grpcurl(store, "etcdserverpb.KV/Put", request='{"key": "Zm9v", "value": "YmFy"}')
    assert json.loads(grpcurl(store, "etcdserverpb.KV/Range", request='{"key": "Zm9v"}'))["kvs"][0]["value"] == "YmFy"
    assert "key" in json.loads(grpcurl(store, "v3lockpb.Lock/Lock", request='{"name": "Zm9v"}'))
    assert "header" in json.loads(grpcurl(store, "etcdserverpb.Lease/LeaseKeepAlive", request='{"ID": 1}'))


def test_an_authority_that_is_no_host_is_accepted(raftkv: Raftkv) -> None:
    """Version 3.5.0 of etcd's Go client sends its whole list of endpoints as the authority."""
    authority = f"#initially=[{';'.join(raftkv.urls())}]"
    command = [program("grpcurl"), "-plaintext", "-max-time=30", f"-authority={authority}", raftkv.nodes[0].address]
    assert "SERVING" in raftkv.site.run([*command, "grpc.health.v1.Health/Check"])

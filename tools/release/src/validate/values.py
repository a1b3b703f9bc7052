"""Lists the variants of the chart, and values that it must refuse."""

from dataclasses import dataclass, field

from . import Object

PASSWORD = 'it\'s: "$(NAMESPACE)" {{ . }} # ä'
TLS = {"enabled": True}
# These values turn on each kind of pod.
ALL_PODS: Object = {"tls": TLS, "auth": {"rootPassword": "p"}, "backup": {"enabled": True}}


@dataclass(frozen=True)
class Variant:
    namespace: str
    values: Object
    release: str = "raftkv"
    # The members, and the backup service.
    pod_count: int = 3
    # The Jobs of an installation and an upgrade.
    jobs: set[str] = field(default_factory=lambda: {"raftkv-check"})


VARIANTS = [
    Variant("defaults", {}),
    Variant(
        "secrets",
        {"tls": TLS | {"secretPrefix": "own"}, "auth": {"rootPasswordSecret": "123"}, "monitoring": {"enabled": True}},
        jobs={"raftkv-check", "raftkv-users"},
    ),
    Variant(
        "single",
        {"fullnameOverride": "one", "replicas": 1, "backup": {"enabled": True}, "monitoring": {"enabled": True}},
        release="1.0",
        pod_count=2,
        jobs=set(),
    ),
    Variant(
        "longest-name",
        {
            "replicas": 5,
            "tls": TLS | {"certManager": {"enabled": True, "issuerRef": {"kind": "ClusterIssuer", "name": "1"}}},
        },
        release="a" * 45,
        pod_count=5,
        jobs={"a" * 45 + "-raftkv-check"},
    ),
    # Without quotes, YAML would take most of these texts for numbers or for false.
    Variant(
        "123",
        {
            "fullnameOverride": "no",
            "imagePullSecrets": ["1"],
            "cpu": 0.5,
            "memory": "1.5Gi",
            "compatibleWith": "0.3.5",
            "storage": {"className": "off"},
            "terminationGracePeriodSeconds": 31536000,
            "extraEnv": [{"name": "RAFTKV_NODE_SCRIPTS", "value": "off"}],
            "networkPolicy": {"namespaces": ["456"], "from": [{"ipBlock": {"cidr": "127.0.0.0/8"}}]},
            "tls": TLS | {"mode": "login", "certManager": {"enabled": True}},
            "auth": {"rootPassword": PASSWORD},
            "backup": {"enabled": True},
            "monitoring": {"enabled": True, "labels": {"release": "1"}},
            "nodeSelector": {"fast": "true"},
            "tolerations": [{"key": "dedicated", "operator": "Exists"}],
        },
        pod_count=4,
        jobs={"no-check", "no-users"},
    ),
]

# Each with a phrase of its refusal.
WRONG: list[tuple[Object, str]] = [
    ({"image": ""}, "name the image"),
    ({"image": "raftkv:"}, "/image"),
    ({"image": {"repository": "raftkv"}}, "/image"),
    ({"replicaCount": 3}, "replicaCount"),
    ({"replicas": 2}, "/replicas"),
    ({"memory": "1Mi"}, "/memory"),
    ({"memory": None}, "memory"),
    ({"leaseReads": "sometimes"}, "/leaseReads"),
    ({"cpu": "half"}, "/cpu"),
    ({"cpu": "0"}, "/cpu"),
    ({"extraEnv": [{"name": "A", "valeu": "b"}]}, "valeu"),
    ({"extraEnv": [{"name": "RAFTKV_NODE_ID", "value": "1"}]}, "the chart sets it"),
    ({"tolerations": [{"kye": "a"}]}, "kye"),
    ({"networkPolicy": {"from": [{"ipblock": {}}]}}, "ipblock"),
    ({"tls": TLS | {"certManager": {"issuerRef": {"name": "a"}}}}, "without tls.certManager.enabled"),
    ({"storage": {"size": 8}}, "/storage/size"),
    ({"terminationGracePeriodSeconds": 0}, "/terminationGracePeriodSeconds"),
    ({"networkPolicy": {"from": [{}]}}, "/networkPolicy/from/0"),
    ({"backup": {"every": "0 3 * * *"}}, "/backup/every"),
    ({"compatibleWith": "latest"}, "/compatibleWith"),
    ({"backup": {"keep": 0}}, "/backup/keep"),
    ({"tls": {"enabled": "false"}}, "/tls/enabled"),
    ({"tls": {"certManager": {"enabled": True}}}, "without tls.enabled"),
    ({"tls": TLS | {"mode": "login"}}, "admits every client"),
    ({"auth": {"rootPassword": "p"}}, "needs tls.enabled"),
    ({"tls": TLS | {"mode": "optional"}, "auth": {"rootPassword": "p"}}, "needs tls.enabled"),
    ({"tls": TLS, "auth": {"rootPassword": "ä" * 37}}, "72 bytes"),
    ({"tls": TLS, "auth": {"rootPassword": "a\nb"}}, "one line"),
    ({"tls": TLS, "auth": {"rootPassword": "p", "rootPasswordSecret": "s"}}, "only one of"),
    ({"podLabels": {"app.kubernetes.io/name": "a"}}, "selects its pods"),
    ({"podLabels": {"raftkv-backup": "raftkv"}}, "selects its pods"),
    ({"podAnnotations": {"inject": False}}, "/podAnnotations/inject"),
    ({"podSecurityContext": {"enabled": True}}, "enabled"),
    ({"securityContext": {"fsGroup": 1}}, "fsGroup"),
    ({"topologySpreadConstraints": [{"maxSkew": 1}]}, "topologyKey"),
    ({"memory": "1Gi", "resources": {"limits": {"memory": "2Gi"}}}, "contradicts memory=1Gi"),
    ({"memory": "1Gi", "resources": {"requests": {"memory": "1G"}}}, "contradicts memory=1Gi"),
    ({"cpu": 1, "resources": {"requests": {"cpu": "100m"}}}, "contradicts cpu=1"),
    ({"resources": {"limits": {"cpu": "250m"}}}, "below the request of 500m"),
    ({"resources": {"limits": {"memroy": "1Gi"}}}, "memroy"),
    ({"clientResources": {"requests": {"memory": "512Mi"}}}, "clientResources.limits.memory=256Mi is below"),
    ({"service": {"type": "NodePort"}, "networkPolicy": {"enabled": False}}, "everyone full access"),
    ({"service": {"loadBalancerSourceRanges": ["127.0.0.0/8"]}}, "needs service.type"),
    ({"extraHostNames": ["127.0.0.5"]}, "is an IP address"),
    ({"extraEnv": [{"name": "RAFTKV_STOP_PAUSE_MS", "value": ""}]}, "the chart sets it"),
    ({"service": {"type": "ExternalName"}}, "/service/type"),
    ({"extraHostNames": ["kv.test:2379"]}, "/extraHostNames/0"),
    ({"extraEnv": [{"name": "RAFTKV_NODE_HTTP_HOST", "valueFrom": {"fieldRef": {}}}]}, "use extraHostNames"),
    ({"fullnameOverride": "a" * 53}, "at most 52"),
    ({"fullnameOverride": "a.b"}, "at most 52"),
]

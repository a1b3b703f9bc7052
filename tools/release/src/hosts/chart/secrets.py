"""Stores Secrets as folders of a host, and issues certificates in place of cert-manager."""

import shlex

from ..host import Host
from . import Object

SECRETS = "/pods/secrets"
USAGES = {"server auth": "serverAuth", "client auth": "clientAuth"}

# The keys have cert-manager's default encoding.
ISSUE = """
cd "$folder"
openssl ecparam -name prime256v1 -genkey -noout -out tls.key
if [[ ! -f ../ca.crt ]]; then
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=CA -days 999 -keyout ../ca.key -out ../ca.crt
fi
cp ../ca.crt .
openssl req -new -key tls.key -subj "/CN=$name" |
  openssl x509 -req -CA ../ca.crt -CAkey ../ca.key -days 90 -extfile <(echo "$extensions") -out tls.crt
"""


def store(host: Host, secret: Object) -> None:
    folder = f"{SECRETS}/{secret['metadata']['name']}"
    writes = [f"base64 --decode <<<{value} >{folder}/{key}" for key, value in secret["data"].items()]
    host.run("\n".join([f"mkdir -p {folder}", *writes]))


def issue(host: Host, certificate: Object) -> None:
    """One authority of the host stands for each issuer. An existing certificate stays."""
    spec = certificate["spec"]
    if spec.get("isCA"):
        return
    extensions = ["keyUsage=digitalSignature"]
    extensions.append("extendedKeyUsage=" + ",".join(USAGES[usage] for usage in spec["usages"] if usage in USAGES))
    names = [f"DNS:{name}" for name in spec.get("dnsNames", [])] + [f"IP:{ip}" for ip in spec.get("ipAddresses", [])]
    if names:
        extensions.append("subjectAltName=" + ",".join(names))
    variables = {
        "folder": f"{SECRETS}/{spec['secretName']}",
        "name": spec["commonName"],
        "extensions": "\n".join(extensions),
    }
    assignments = " ".join(f"{name}={shlex.quote(value)}" for name, value in variables.items())
    host.run(f'{assignments}\n[[ ! -d $folder ]] || exit 0\nmkdir -p "$folder"{ISSUE}')

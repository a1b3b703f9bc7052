"""Sets up a cluster of Debian's etcd with mTLS and data, and checks that a cluster still has these data."""

from .host import Host
from .lab import Lab

INSTALL_ETCD = "apt install /opt/debian/etcd-server/*.deb"

MAKE_CERTIFICATES = """
mkdir /etc/etcd
cd /etc/etcd
new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30'
$new -subj /CN=ca -keyout /root/ca.key -out ca.pem
$new -subj /CN=member -CA ca.pem -CAkey /root/ca.key -keyout key.pem -out cert.pem \\
  -addext basicConstraints=CA:false -addext extendedKeyUsage=serverAuth,clientAuth \\
  -addext subjectAltName=DNS:one,DNS:two,DNS:three,IP:127.0.0.1,IP:10.0.0.1,IP:10.0.0.2,IP:10.0.0.3
scp -rp /etc/etcd two:/etc/
scp -rp /etc/etcd three:/etc/
"""

# The package has started a single member already. The name and the data directory stay the defaults of Debian's unit.
# Only etcd can read the certificates: the folder through its group, and the key as its owner.
CONFIGURE = """
systemctl stop etcd
rm -r /var/lib/etcd/default
chown root:etcd /etc/etcd
chmod 750 /etc/etcd
chown etcd /etc/etcd/key.pem
printf 'ETCD_%s\\n' LISTEN_PEER_URLS=https://0.0.0.0:2380 LISTEN_CLIENT_URLS=https://0.0.0.0:2379 \\
  INITIAL_ADVERTISE_PEER_URLS=https://$HOSTNAME:2380 ADVERTISE_CLIENT_URLS=https://$HOSTNAME:2379 \\
  INITIAL_CLUSTER=one=https://one:2380,two=https://two:2380,three=https://three:2380 \\
  {,PEER_}{CERT_FILE=/etc/etcd/cert.pem,KEY_FILE=/etc/etcd/key.pem,TRUSTED_CA_FILE=/etc/etcd/ca.pem} \\
  {,PEER_}CLIENT_CERT_AUTH=true >>/etc/default/etcd
"""

CLIENT_VARIABLES = {
    "ETCDCTL_CACERT": "/etc/etcd/ca.pem",
    "ETCDCTL_CERT": "/etc/etcd/cert.pem",
    "ETCDCTL_KEY": "/etc/etcd/key.pem",
    "ETCDCTL_COMMAND_TIMEOUT": "30s",
    "ETCDCTL_DIAL_TIMEOUT": "30s",
}

# The keys, with their values, revisions, versions and leases.
CONTENT = "etcdctl get --prefix data/ --write-out json | jq --compact-output --exit-status .kvs"


class EtcdCluster:
    """Three members with raftkv's package beside etcd. They are stopped until `start`."""

    def __init__(self, lab: Lab) -> None:
        self.members = lab.boot("one", "two", "three")
        self.content = ""
        self.members[0].run(MAKE_CERTIFICATES)
        for member in self.members:
            member.variables.update(CLIENT_VARIABLES)
            member.run(f"{INSTALL_ETCD} ./raftkv_*.deb")
            member.run(CONFIGURE)

    def start(self) -> None:
        self.run_on_all("systemctl start --no-block etcd")
        self.await_health()
        self.members[0].run("etcdctl put data/leased value --lease $(etcdctl lease grant 7200 | cut -d' ' -f2)")
        self.write("by-etcd")

    def run_on_all(self, script: str) -> None:
        for member in self.members:
            member.run(script)

    def await_health(self) -> None:
        for member in self.members:
            member.eventually("etcdctl endpoint health --cluster")

    def write(self, key: str, member: Host | None = None) -> None:
        member = member or self.members[0]
        member.eventually(f"etcdctl put data/{key} value")
        self.content = member.run(CONTENT)

    def expect_served_by(self, unit: str, program: str) -> None:
        """Checks that each member runs this program, and has all that was written."""
        self.await_health()
        for member in self.members:
            member.eventually(f"systemctl is-active {unit}")
            member.expect_program(unit, program)
            member.expect(CONTENT, self.content)

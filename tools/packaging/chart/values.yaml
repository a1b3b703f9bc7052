# See raftkv manual helm.

# Required: the image in your registry, with its tag.
image: ""
# An older version, such as "0.3.5". The members then turn on nothing that it can't read, so that you can return to its image.
compatibleWith: ""
# Names of Secrets.
imagePullSecrets: []

# 1, 3, 5 or 7. A later change needs the steps in the manual.
replicas: 3
# Each member's request of processor time. Empty: as in resources, or else 500m.
cpu: ""
# Each member's request and limit. The data may take 60 % of it. Each size is at least 100Mi, as in 512Mi or 1.5Gi.
# Empty: as in resources, or else 1Gi.
memory: ""
# Each member's requests and limits, such as { limits: { cpu: 2 } }. They must not contradict cpu or memory.
resources: {}
# The same for the Jobs and the backup service. These request 10m and 64Mi by default, and have 256Mi and the members' CPU limit.
clientResources: {}
# Each member's volume. A later change of the size needs the steps in the manual.
storage:
  size: 8Gi
  # Empty: the default class. Kubernetes refuses a later change.
  className: ""
# A deleted pod keeps running for at most this long while the cluster needs its member.
terminationGracePeriodSeconds: 86400
# With true, a read saves one round trip, but a paused machine can return outdated values. RAFTKV_NODE_LEASE_READS in extraEnv wins.
leaseReads: false
# Further options of the members, such as { name: RAFTKV_NODE_LOG_LEVEL, value: debug }.
extraEnv: []

# The clients' Service.
service:
  # ClusterIP, NodePort or LoadBalancer. Turn TLS on before you expose the Service.
  type: ClusterIP
  annotations: {}
  # SingleStack, PreferDualStack or RequireDualStack. Empty: the primary IP family of Kubernetes.
  ipFamilyPolicy: ""
  loadBalancerSourceRanges: []
# "::" serves IPv6 and IPv4.
listenAddress: "::"
# Further DNS names by which clients reach the members. The HTTP port accepts them, and cert-manager adds them to the certificates.
extraHostNames: []

# Only the pods of the release's namespace may connect, and those that these lists admit.
networkPolicy:
  enabled: true
  # Names of further namespaces, such as that of Prometheus.
  namespaces: []
  # Further sources in the form of a NetworkPolicy, such as { ipBlock: { cidr: 10.0.0.0/24 } }.
  from: []

tls:
  enabled: false
  # required: each client needs a certificate.
  # login: a client may have a password instead.
  # optional: also accepts plaintext, while a running cluster changes to TLS.
  mode: required
  # The Secrets are PREFIX-node1, PREFIX-node2 and so on, PREFIX-root, and PREFIX-prometheus for the monitor.
  # Empty: the name of the StatefulSet.
  secretPrefix: ""
  # Lets cert-manager fill these Secrets.
  certManager:
    enabled: false
    # Such as { kind: ClusterIssuer, name: internal }. Empty: the release gets its own authority.
    issuerRef: {}

# With either value, the members admit no client without a login, and add the user root if it is missing. Both need TLS.
auth:
  # Helm stores this value with the release, so prefer the Secret.
  rootPassword: ""
  # A Secret with the key "password".
  rootPasswordSecret: ""

backup:
  enabled: false
  # A whole number with s, m, h or d.
  every: 6h
  # The number of backups that stay.
  keep: 14
  # Encrypts the backups. The entry "key" of this Secret holds the output of openssl rand -hex 32.
  keySecret: ""
  storage:
    size: 16Gi
    className: ""

# A PodMonitor and a PrometheusRule for the Prometheus operator.
monitoring:
  enabled: false
  # The labels by which your Prometheus selects both.
  labels: {}

# These values apply to all pods of the chart.
podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
# Each field replaces the chart's default, and "" removes that default. The pods run as user, group and fsGroup 5001 by default.
# If your platform assigns the user, set runAsUser, runAsGroup and fsGroup to "".
# If you change the user later, change fsGroup too, or the new user can't read the volumes.
podSecurityContext: {}
# The same for the containers. They have a read-only root file system and no capabilities by default.
securityContext: {}

# The members prefer different Kubernetes nodes and zones, unless you set podAntiAffinity. The other pods get only nodeAffinity.
affinity: {}
# For the members, such as { topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: DoNotSchedule }.
# The default labelSelector selects the members. Set this before you install, because a zonal volume ties its pod to one zone.
topologySpreadConstraints: []

# The name of the StatefulSet and the Service. Empty: RELEASE-raftkv, or RELEASE if that contains "raftkv".
fullnameOverride: ""
clusterDomain: cluster.local

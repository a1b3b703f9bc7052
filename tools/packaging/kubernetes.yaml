# Three nodes without Helm. Set the image and the sizes first. See raftkv manual helm.
# In raftkv's repository, tools/packaging/render writes this file from the chart.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "raftkv"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: "raftkv"
---
apiVersion: v1
kind: Service
metadata:
  name: raftkv-peers
spec:
  clusterIP: None
  # A member is ready only after it has reached its peers. A deleted pod also keeps its name while its member runs.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: "raftkv"
  ports:
    - { name: raftkv, port: 5001 }
---
# Clients use this Service. It leads only to ready members.
apiVersion: v1
kind: Service
metadata:
  name: "raftkv"
spec:
  selector:
    app.kubernetes.io/name: "raftkv"
  ports:
    - { name: raftkv, port: 5001 }
    - { name: http, port: 8001 }
    - { name: etcd, port: 2379, targetPort: 8001 }
    - { name: redis, port: 6379, targetPort: 5001 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "raftkv"
spec:
  serviceName: raftkv-peers
  replicas: 3
  # The first pod can't become ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: "raftkv"
  template:
    metadata:
      labels:
        app.kubernetes.io/name: "raftkv"
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 5001
        runAsGroup: 5001
        fsGroup: 5001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # The longest wait of the preStop hook.
      terminationGracePeriodSeconds: 86400
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: "raftkv"
            - weight: 50
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: "raftkv"
      containers:
        - name: raftkv
          args: [node]
          image: "raftkv"
          imagePullPolicy: IfNotPresent
          command: [raftkv]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef: { fieldPath: metadata.namespace }
            - name: RAFTKV_SERVERS
              value: >-
                raftkv-0.raftkv-peers.$(NAMESPACE).svc:5001,
                raftkv-1.raftkv-peers.$(NAMESPACE).svc:5001,
                raftkv-2.raftkv-peers.$(NAMESPACE).svc:5001
            - name: POD
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            # The pod raftkv-0 is node 1.
            - name: RAFTKV_NODE_ID
              value: hostname
            - name: RAFTKV_NODE_LISTEN
              value: "[::]:5001"
            - name: RAFTKV_NODE_HTTP
              value: "[::]:8001"
            # Every node names all members. A node without peers would form a new cluster after the loss of its volume.
            - name: RAFTKV_NODE_PEER
              value: >-
                1=raftkv-0.raftkv-peers.$(NAMESPACE).svc:5001,
                2=raftkv-1.raftkv-peers.$(NAMESPACE).svc:5001,
                3=raftkv-2.raftkv-peers.$(NAMESPACE).svc:5001
            # A copy of the volumes in another namespace lists these members too. The suffix keeps the two clusters apart.
            - name: RAFTKV_NODE_PEER_SUFFIX
              value: raftkv-peers.$(NAMESPACE).svc
            # A node that has lost its volume gets its vote back from the other nodes.
            - name: RAFTKV_NODE_AUTO_REJOIN
              value: "on"
            # An image before version 0.4.0 would turn lease reads on, and a paused machine could return outdated values.
            - name: RAFTKV_NODE_LEASE_READS
              value: "off"
            # The ConfigMap exists only while a pod joins. Unlike a change of this template, it restarts no other pod.
            - name: RAFTKV_NODE_JOIN
              valueFrom:
                configMapKeyRef: { name: raftkv-join, key: join, optional: true }
            # The preStop hook first lets the Service drop the pod. An older image ignores this variable, but would refuse an option.
            - name: RAFTKV_STOP_PAUSE_MS
              value: "5000"
            - name: RAFTKV_NODE_DATA_DIR
              value: /var/lib/raftkv/data
            - name: RAFTKV_NODE_HTTP_HOST
              value: >-
                raftkv,raftkv.$(NAMESPACE),raftkv.$(NAMESPACE).svc,
                raftkv.$(NAMESPACE).svc.cluster.local,
                raftkv-peers,raftkv-peers.$(NAMESPACE),raftkv-peers.$(NAMESPACE).svc,
                raftkv-peers.$(NAMESPACE).svc.cluster.local,
                $(POD).raftkv-peers,$(POD).raftkv-peers.$(NAMESPACE),$(POD).raftkv-peers.$(NAMESPACE).svc,
                $(POD).raftkv-peers.$(NAMESPACE).svc.cluster.local
          ports:
            - { name: raftkv, containerPort: 5001 }
            - { name: http, containerPort: 8001 }
          # A rolling update ignores the disruption budget, and deletes the highest pod even while a lower one is down. So a deleted
          # pod keeps running while the cluster needs its member. The wait ends after 30 s without a leader, or without the members'
          # names in DNS. It also ends if it can't save the quorum: if the cluster needs all voters, or all running voters wait.
          lifecycle:
            preStop:
              exec:
                command: [raftkv, status, --safe-to-stop, hostname, --while-needed, --timeout-ms, "30000"]
          # The port answers only after the node has loaded its data. This probe allows half an hour for that.
          startupProbe:
            httpGet: { path: /health, port: http }
            periodSeconds: 2
            failureThreshold: 900
            terminationGracePeriodSeconds: 10
          # This probe needs no quorum. Its own grace period keeps a preStop hook from holding a member that hangs.
          livenessProbe:
            httpGet: { path: /health, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 10
          readinessProbe:
            httpGet: { path: /ready, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
          # The data may take 60 % of the memory.
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 1Gi
          volumeMounts:
            - { name: data, mountPath: /var/lib/raftkv }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 8Gi }

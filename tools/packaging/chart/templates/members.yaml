{{- $name := include "raftkv.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $domain := .Values.clusterDomain }}
{{- $hasPassword := or .Values.auth.rootPassword .Values.auth.rootPasswordSecret }}
{{- $wildcard := .Values.listenAddress | default "::" | replace "::" "[::]" }}
{{- $extraHostNames := .Values.extraHostNames | default list }}
{{- $suffix := printf "%s-peers.$(NAMESPACE).svc" $name }}
{{- $leaseReads := has .Values.leaseReads (list true "on") | ternary "on" "off" }}
{{- range .Values.extraEnv }}
  {{- if and (eq .name "RAFTKV_NODE_LEASE_READS") (or .value .valueFrom) }}{{ $leaseReads = "" }}{{ end }}
{{- end }}
{{- /* The user may choose another suffix, or none. A member could not start at an address without the suffix. */}}
{{- range .Values.extraEnv }}
  {{- $hasOtherAddress := and (eq .name "RAFTKV_NODE_ADVERTISE") (not (contains (printf ".%s:" $suffix) (toString .value))) }}
  {{- if or $hasOtherAddress (eq .name "RAFTKV_NODE_PEER_SUFFIX") }}{{ $suffix = "" }}{{ end }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote $name }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ $replicas }}
  # The first pod can't become ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{ include "raftkv.selector" . }}
  template:
    metadata:
      {{- include "raftkv.podMetadata" . | nindent 6 }}
        {{ include "raftkv.selector" . }}
    spec:
      {{- include "raftkv.pod" . | nindent 6 }}
      {{- if gt $replicas 1 }}
      # The longest wait of the preStop hook.
      terminationGracePeriodSeconds: {{ int64 .Values.terminationGracePeriodSeconds }}
      {{- end }}
      affinity:
        {{- include "raftkv.override" (list (include "raftkv.defaultAffinity" .) .Values.affinity) | nindent 8 }}
      {{- with .Values.topologySpreadConstraints }}
      {{- $defaults := printf "labelSelector: { matchLabels: { %s } }" (include "raftkv.selector" $) }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ include "raftkv.override" (list $defaults .) | fromYaml | toJson }}
        {{- end }}
      {{- end }}
      containers:
        - name: raftkv
          args: [node]
          {{- include "raftkv.container" . | nindent 10 }}
            - name: POD
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            # The pod {{ $name }}-0 is node 1.
            - name: RAFTKV_NODE_ID
              value: hostname
            - name: RAFTKV_NODE_LISTEN
              value: "{{ $wildcard }}:5001"
            - name: RAFTKV_NODE_HTTP
              value: "{{ $wildcard }}:8001"
            # Every node names all members. A node without peers would form a new cluster after the loss of its volume.
            - name: RAFTKV_NODE_PEER
              value: >-
                {{- range $ordinal := until $replicas }}{{ if $ordinal }},{{ end }}
                {{ add1 $ordinal }}={{ $name }}-{{ $ordinal }}.{{ $name }}-peers.$(NAMESPACE).svc:5001
                {{- end }}
            {{- with $suffix }}
            # A copy of the volumes in another namespace lists these members too. The suffix keeps the two clusters apart.
            - name: RAFTKV_NODE_PEER_SUFFIX
              value: {{ . }}
            {{- end }}
            # A node that has lost its volume gets its vote back from the other nodes.
            - name: RAFTKV_NODE_AUTO_REJOIN
              value: "on"
            {{- with $leaseReads }}
            # An image before version 0.4.0 would turn lease reads on, and a paused machine could return outdated values.
            - name: RAFTKV_NODE_LEASE_READS
              value: {{ quote . }}
            {{- end }}
            # The ConfigMap exists only while a pod joins. Unlike a change of this template, it restarts no other pod.
            - name: RAFTKV_NODE_JOIN
              valueFrom:
                configMapKeyRef: { name: {{ $name }}-join, key: join, optional: true }
            # The preStop hook first lets the Service drop the pod. An older image ignores this variable, but would refuse an option.
            - name: RAFTKV_STOP_PAUSE_MS
              value: "5000"
            - name: RAFTKV_NODE_DATA_DIR
              value: /var/lib/raftkv/data
            {{- if .Values.tls.enabled }}
            - name: RAFTKV_NODE_CERTS
              value: /etc/raftkv/$(POD)
            - name: RAFTKV_NODE_TLS_MODE
              value: {{ .Values.tls.mode }}
            {{- end }}
            {{- if $hasPassword }}
            # The members admit nobody without a login, also on new volumes and after a restore.
            - name: RAFTKV_NODE_ROOT_PASSWORD_FILE
              value: /etc/raftkv/password/root
            {{- end }}
            {{- with .Values.compatibleWith }}
            - name: RAFTKV_NODE_COMPATIBLE_WITH
              value: {{ quote . }}
            {{- end }}
            {{- range .Values.extraEnv }}
            {{- if eq .name "RAFTKV_NODE_HTTP_HOST" }}
            {{- $extraHostNames = append $extraHostNames .value }}
            {{- else if not (and $leaseReads (eq .name "RAFTKV_NODE_LEASE_READS")) }}
            - {{ toJson . }}
            {{- end }}
            {{- end }}
            - name: RAFTKV_NODE_HTTP_HOST
              value: >-
                {{- range $position, $host := list $name (print $name "-peers") (printf "$(POD).%s-peers" $name) }}{{ if $position }},{{ end }}
                {{ $host }},{{ $host }}.$(NAMESPACE),{{ $host }}.$(NAMESPACE).svc,
                {{ $host }}.$(NAMESPACE).svc.{{ $domain }}
                {{- end }}
                {{- range compact $extraHostNames }},
                {{- trim . | nindent 16 }}
                {{- end }}
          ports:
            - { name: raftkv, containerPort: 5001 }
            - { name: http, containerPort: 8001 }
          {{- if gt $replicas 1 }}
          # A rolling update ignores the disruption budget, and deletes the highest pod even while a lower one is down. So a deleted
          # pod keeps running while the cluster needs its member. The wait ends after 30 s without a leader, or without the members'
          # names in DNS. It also ends if it can't save the quorum: if the cluster needs all voters, or all running voters wait.
          lifecycle:
            preStop:
              exec:
                command: [raftkv, status, --safe-to-stop, hostname, --while-needed, --timeout-ms, "30000"]
          {{- end }}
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
            {{- include "raftkv.memberResources" . | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/raftkv }
      {{- if .Values.tls.enabled }}
            - { name: root, mountPath: /etc/raftkv/root, readOnly: true }
            {{- if $hasPassword }}
            - { name: password, mountPath: /etc/raftkv/password, readOnly: true }
            {{- end }}
            {{- range until $replicas }}
            - { name: node{{ add1 . }}, mountPath: /etc/raftkv/{{ $name }}-{{ . }}, readOnly: true }
            {{- end }}
      # The pods share this template, so each has the Secrets of all members. A subPath would miss each renewal.
      volumes:
        {{- include "raftkv.rootVolume" . | nindent 8 }}
        {{- if $hasPassword }}
        {{- include "raftkv.passwordVolume" . | nindent 8 }}
        {{- end }}
        {{- range until $replicas }}
        - name: node{{ add1 . }}
          secret: { secretName: {{ include "raftkv.secretPrefix" $ }}-node{{ add1 . }}, defaultMode: 0440 }
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        {{- /* Three members have no annotation, because the released kubernetes.yaml has none. */}}
        {{- if ne $replicas 3 }}
        # Kubernetes refuses each change here. So no tool changes the number of pods without the steps in raftkv manual helm.
        annotations: { raftkv-members: {{ quote $replicas }} }
        {{- end }}
      spec:
        {{- include "raftkv.claim" .Values.storage | nindent 8 }}

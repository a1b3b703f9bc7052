{{/* The name of the StatefulSet and of the clients' Service. The names of all other objects begin with it. */}}
{{- define "raftkv.name" -}}
{{ .Values.fullnameOverride | default (ternary .Release.Name (print .Release.Name "-raftkv") (contains "raftkv" .Release.Name)) }}
{{- end }}

{{/*
The only label that selects the members. A selector can't change, so the name raftkv keeps that of the released kubernetes.yaml.
With another name, such as etcd, that label could also select the pods of another chart.
*/}}
{{- define "raftkv.selector" -}}
{{- $name := include "raftkv.name" . -}}
{{ ternary "app.kubernetes.io/name" "raftkv-cluster" (eq $name "raftkv") }}: {{ quote $name }}
{{- end }}

{{- define "raftkv.secretPrefix" -}}
{{ .Values.tls.secretPrefix | default (include "raftkv.name" .) }}
{{- end }}

{{/* The StatefulSet that runs now, as JSON. It is empty before the installation, and under helm template. */}}
{{- define "raftkv.running" -}}
{{ lookup "apps/v1" "StatefulSet" .Release.Namespace (include "raftkv.name" .) | toJson }}
{{- end }}

{{/*
Takes a list: the defaults as YAML, and the user's fields. Each field replaces its default, and "" or null removes the default.
Null alone would not do, because Helm 4 drops it from the values.yaml of a parent chart.
The defaults can't be in values.yaml, because helm upgrade --reuse-values takes that file from the previous chart.
*/}}
{{- define "raftkv.override" -}}
{{- $fields := fromYaml (first .) }}
{{- range $key, $value := last . }}
  {{- if or (kindIs "invalid" $value) (eq (toString $value) "") }}
    {{- $_ := unset $fields $key }}
  {{- else }}
    {{- $_ := set $fields $key $value }}
  {{- end }}
{{- end }}
{{- if last . }}{{ toYaml $fields }}{{ else }}{{ first . }}{{ end }}
{{- end }}

{{- define "raftkv.defaultPodSecurityContext" -}}
runAsNonRoot: true
runAsUser: 5001
runAsGroup: 5001
fsGroup: 5001
fsGroupChangePolicy: OnRootMismatch
seccompProfile: { type: RuntimeDefault }
{{- end }}

{{- define "raftkv.defaultSecurityContext" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ALL] }
{{- end }}

{{- define "raftkv.defaultAffinity" -}}
podAntiAffinity:
  preferredDuringSchedulingIgnoredDuringExecution:
    {{- range $key, $weight := dict "kubernetes.io/hostname" 100 "topology.kubernetes.io/zone" 50 }}
    - weight: {{ $weight }}
      podAffinityTerm:
        topologyKey: {{ $key }}
        labelSelector:
          matchLabels:
            {{ include "raftkv.selector" $ }}
    {{- end }}
{{- end }}

{{/* The metadata of each pod. The last field is the map labels. */}}
{{- define "raftkv.podMetadata" -}}
{{- with .Values.podAnnotations -}}
annotations: {{ toJson . }}
{{ end -}}
labels:
  {{- with .Values.podLabels }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}

{{/* The fields of each pod. */}}
{{- define "raftkv.pod" -}}
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  {{- include "raftkv.override" (list (include "raftkv.defaultPodSecurityContext" .) .Values.podSecurityContext) | nindent 2 }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* The fields of a pod that runs client commands. The members' anti-affinity could leave no Kubernetes node for such a pod. */}}
{{- define "raftkv.clientPod" -}}
{{ include "raftkv.pod" . }}
{{- with (.Values.affinity).nodeAffinity }}
affinity:
  nodeAffinity: {{ toJson . }}
{{- end }}
{{- end }}

{{/* The fields of each container. The last one is the list env, with the variables of raftkv's client commands. */}}
{{- define "raftkv.container" -}}
{{- $name := include "raftkv.name" . -}}
image: {{ quote .Values.image }}
imagePullPolicy: IfNotPresent
command: [raftkv]
securityContext:
  {{- include "raftkv.override" (list (include "raftkv.defaultSecurityContext" .) .Values.securityContext) | nindent 2 }}
env:
  - name: NAMESPACE
    valueFrom:
      fieldRef: { fieldPath: metadata.namespace }
  - name: RAFTKV_SERVERS
    value: >-
      {{- range $ordinal := until (int .Values.replicas) }}{{ if $ordinal }},{{ end }}
      {{ $name }}-{{ $ordinal }}.{{ $name }}-peers.$(NAMESPACE).svc:5001
      {{- end }}
  {{- if .Values.tls.enabled }}
  - name: RAFTKV_CERTS
    value: /etc/raftkv/root
  {{- end }}
{{- end }}

{{/* The fields of a container that runs a client command. The last one is the list volumeMounts. */}}
{{- define "raftkv.client" -}}
{{ include "raftkv.container" . }}
{{ include "raftkv.clientResourcesAndMounts" . }}
{{- end }}

{{- define "raftkv.clientResourcesAndMounts" -}}
resources:
  {{- include "raftkv.clientResources" . | nindent 2 }}
volumeMounts:
  {{- if .Values.tls.enabled }}
  - { name: root, mountPath: /etc/raftkv/root, readOnly: true }
  {{- end }}
{{- end }}

{{/* The certificate that logs the client commands in as root. Unlike a password, it stays valid when root gets a new password. */}}
{{- define "raftkv.rootVolume" -}}
- name: root
  secret: { secretName: {{ include "raftkv.secretPrefix" . }}-root, defaultMode: 0440 }
{{- end }}

{{/* Root's password, as the file root. */}}
{{- define "raftkv.passwordVolume" -}}
- name: password
  secret:
    secretName: {{ .Values.auth.rootPasswordSecret | default (print (include "raftkv.name" .) "-root-password") | quote }}
    items: [{ key: password, path: root }]
    defaultMode: 0440
{{- end }}

{{/* The specification of a claim. It takes the values of a storage. */}}
{{- define "raftkv.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: { storage: {{ .size }} }
{{- end }}

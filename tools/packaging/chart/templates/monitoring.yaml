{{- if .Values.monitoring.enabled }}
{{- $name := include "raftkv.name" . }}
{{- $job := printf "raftkv/%s/%s" .Release.Namespace $name -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ quote $name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  selector:
    matchLabels:
      {{ include "raftkv.selector" . }}
  podMetricsEndpoints:
    - port: http
      relabelings:
        - { action: replace, targetLabel: job, replacement: {{ $job }} }
        # A pod keeps its name, but not its address.
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
      {{- if .Values.tls.enabled }}
      {{- $secret := print (include "raftkv.secretPrefix" .) "-prometheus" }}
      scheme: https
      tlsConfig:
        # Prometheus dials the pod's address, which no certificate names.
        serverName: {{ quote $name }}
        ca:
          secret: { name: {{ $secret }}, key: ca.crt }
        cert:
          secret: { name: {{ $secret }}, key: tls.crt }
        keySecret: { name: {{ $secret }}, key: tls.key }
      {{- end }}
---
{{- /* Each metric in the rules gets the job of this release. Otherwise each release would repeat the alerts of all others. */}}
{{- $alerts := .Files.Get "alerts.yml" | required "the chart lacks alerts.yml; copy it with cp -rL" | fromYaml }}
{{- range $alerts.groups }}
  {{- range .rules }}
    {{- $limited := regexReplaceAll `\b(up|raftkv_\w+)\b(\{([^}]*)\})?` .expr (printf `${1}{job="%s",${3}}` $job) }}
    {{- $_ := set . "expr" (replace ",}" "}" $limited) }}
    {{- /* The result of absent has no job, and would look the same for all releases. */}}
    {{- if hasPrefix "absent" .expr }}
      {{- $_ := set .labels "job" $job }}
    {{- end }}
  {{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ quote $name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  {{- toYaml $alerts | nindent 2 }}
{{- end }}

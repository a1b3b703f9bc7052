{{- /*
Only a running StatefulSet gets this hook. Argo CD renders the chart without a cluster, and would run the hook before the first
installation too.
*/}}
{{- $running := include "raftkv.running" . | fromJson }}
{{- if and $running (gt (int .Values.replicas) 1) }}
{{- /* The hook talks to the members from before the upgrade, so it takes their certificate, if they have one. */}}
{{- $volumes := $running.spec.template.spec.volumes | default list }}
{{- $before := dict "Release" .Release "Values" (deepCopy .Values) }}
{{- $_ := set $before.Values.tls "enabled" (not (empty $volumes)) -}}
# Fails the upgrade before it changes anything, unless the member that restarts first is safe to stop.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "raftkv.name" . }}-check
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # A pod whose image is missing would wait for ever.
  activeDeadlineSeconds: 280
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      {{- include "raftkv.podMetadata" . | nindent 6 }}
    spec:
      {{- include "raftkv.clientPod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: safe-to-stop
          args: [status, --safe-to-stop, {{ quote .Values.replicas }}, --wait, --timeout-ms, "30000"]
          {{- include "raftkv.client" $before | nindent 10 }}
      volumes:
        {{- range $volumes }}
        {{- if eq .name "root" }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
{{- end }}

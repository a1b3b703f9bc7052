{{- $name := include "raftkv.name" . }}
{{- with .Values.auth.rootPassword -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-root-password
data:
  password: {{ b64enc . | quote }}
{{- end }}
{{- if or .Values.auth.rootPassword .Values.auth.rootPasswordSecret }}
---
# Adds the monitor's user, and checks root's logins. If an upgrade without --wait adds the password, this Job meets members that
# still run without it. So it also adds root, and turns authentication on.
# The image has no shell, so each command has a container. Each command can run twice.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-users
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      {{- include "raftkv.podMetadata" . | nindent 6 }}
    spec:
      {{- include "raftkv.clientPod" . | nindent 6 }}
      restartPolicy: Never
      initContainers:
        # This command also waits until the cluster has formed.
        - name: add-root
          args: [user, add, root, --role, root, --if-absent, --new-password-file, /etc/raftkv/password/root, --timeout-ms, "600000"]
          {{- include "raftkv.client" . | nindent 10 }}
            - { name: password, mountPath: /etc/raftkv/password, readOnly: true }
        {{- if .Values.monitoring.enabled }}
        - name: add-prometheus
          args: [user, add, prometheus, --role, monitor, --if-absent, --no-password, --timeout-ms, "60000"]
          {{- include "raftkv.client" . | nindent 10 }}
        {{- end }}
        - name: enable
          args: [auth, enable, --timeout-ms, "60000"]
          {{- include "raftkv.client" . | nindent 10 }}
      containers:
        # A preStop hook whose certificate is not root's would fail unnoticed, and hold no member.
        - name: check-certificate
          args: [user, list, --timeout-ms, "60000"]
          {{- include "raftkv.client" . | nindent 10 }}
        # An existing root keeps its password, because setting it again would end root's logins at each upgrade.
        - name: check-password
          args: [user, show, --user, root, --password-file, /etc/raftkv/password/root, --timeout-ms, "60000"]
          {{- include "raftkv.client" . | nindent 10 }}
            - { name: password, mountPath: /etc/raftkv/password, readOnly: true }
      volumes:
        {{- include "raftkv.rootVolume" . | nindent 8 }}
        {{- include "raftkv.passwordVolume" . | nindent 8 }}
{{- end }}

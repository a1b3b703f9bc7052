{{- if .Values.backup.enabled }}
{{- $name := include "raftkv.name" . -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backup
  annotations:
    helm.sh/resource-policy: keep
spec:
  {{- include "raftkv.claim" .Values.backup.storage | nindent 2 }}
---
# raftkv's backup service keeps the schedule, and deletes an old backup only after it has verified a new one. A CronJob could not
# delete files, because the image has no shell.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-backup
spec:
  replicas: 1
  # The service locks its directory.
  strategy: { type: Recreate }
  selector:
    matchLabels: { raftkv-backup: {{ quote $name }} }
  template:
    metadata:
      {{- include "raftkv.podMetadata" . | nindent 6 }}
        raftkv-backup: {{ quote $name }}
    spec:
      {{- include "raftkv.clientPod" . | nindent 6 }}
      containers:
        - name: backup
          args: [backup, --every, {{ quote .Values.backup.every }}, --keep, {{ quote .Values.backup.keep }}, --directory, /backups]
          {{- include "raftkv.container" . | nindent 10 }}
            {{- if .Values.backup.keySecret }}
            # Unlike an option, the variable also reaches the commands under kubectl exec.
            - { name: RAFTKV_KEY_FILE, value: /etc/raftkv/backup/key }
            {{- end }}
          {{- include "raftkv.clientResourcesAndMounts" . | nindent 10 }}
            {{- if .Values.backup.keySecret }}
            - { name: key, mountPath: /etc/raftkv/backup, readOnly: true }
            {{- end }}
            - { name: backups, mountPath: /backups }
      volumes:
        - name: backups
          persistentVolumeClaim: { claimName: {{ $name }}-backup }
        {{- with .Values.backup.keySecret }}
        - name: key
          secret: { secretName: {{ quote . }}, items: [{ key: key, path: key }], defaultMode: 0440 }
        {{- end }}
        {{- if .Values.tls.enabled }}
        {{- include "raftkv.rootVolume" . | nindent 8 }}
        {{- end }}
{{- end }}

apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "raftkv.name" . | quote }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{ include "raftkv.selector" . }}

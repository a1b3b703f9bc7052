{{- $name := include "raftkv.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
spec:
  clusterIP: None
  # A member is ready only after it has reached its peers. A deleted pod also keeps its name while its member runs.
  publishNotReadyAddresses: true
  selector:
    {{ include "raftkv.selector" . }}
  ports:
    - { name: raftkv, port: 5001 }
---
# Clients use this Service. It leads only to ready members.
apiVersion: v1
kind: Service
metadata:
  name: {{ quote $name }}
  {{- with (.Values.service).annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- /* An explicit default would reset a type that a user has set with kubectl. */}}
  {{- if has (.Values.service).type (list "NodePort" "LoadBalancer") }}
  type: {{ .Values.service.type }}
  {{- end }}
  {{- with (.Values.service).ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  {{- with (.Values.service).loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{ include "raftkv.selector" . }}
  ports:
    - { name: raftkv, port: 5001 }
    - { name: http, port: 8001 }
    - { name: etcd, port: 2379, targetPort: 8001 }
    - { name: redis, port: 6379, targetPort: 5001 }

{{- if .Values.tls.certManager.enabled }}
{{- $name := include "raftkv.name" . }}
{{- $prefix := include "raftkv.secretPrefix" . }}
{{- $namespace := .Release.Namespace }}
{{- $issuer := .Values.tls.certManager.issuerRef | default (dict "name" $name) }}
{{- if not .Values.tls.certManager.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-ca
spec:
  secretName: {{ $prefix }}-ca
  issuerRef: { name: {{ $name }}-self-signed }
  isCA: true
  commonName: {{ $name }} CA
  # 30 years with one key. Members whose certificates come from different keys would refuse each other.
  duration: 262800h
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Never }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ quote $name }}
spec:
  ca: { secretName: {{ $prefix }}-ca }
{{- end }}
{{- range $ordinal := until (int .Values.replicas) }}
{{- $node := print "node" (add1 $ordinal) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-{{ $node }}
spec:
  secretName: {{ $prefix }}-{{ $node }}
  issuerRef: {{ toJson $issuer }}
  privateKey: { algorithm: ECDSA, size: 256 }
  usages: [digital signature, server auth, client auth]
  commonName: {{ $node }}
  dnsNames:
    # Peers know a member by this name alone.
    - {{ $node }}.raftkv.internal
    {{- range list $name (print $name "-peers") (printf "%s-%d.%s-peers" $name $ordinal $name) }}
    - {{ quote . }}
    - {{ . }}.{{ $namespace }}
    - {{ . }}.{{ $namespace }}.svc
    - {{ . }}.{{ $namespace }}.svc.{{ $.Values.clusterDomain }}
    {{- end }}
    {{- range $.Values.extraHostNames }}
    - {{ quote . }}
    {{- end }}
    # For kubectl port-forward.
    - localhost
  ipAddresses: [127.0.0.1]
{{- end }}
{{- range $user := ternary (list "root" "prometheus") (list "root") .Values.monitoring.enabled }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-{{ $user }}
spec:
  secretName: {{ $prefix }}-{{ $user }}
  issuerRef: {{ toJson $issuer }}
  privateKey: { algorithm: ECDSA, size: 256 }
  usages: [digital signature, client auth]
  # The common name is the user.
  commonName: {{ $user }}
{{- end }}
{{- end }}

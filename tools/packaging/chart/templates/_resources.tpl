{{/* A quantity as a whole number of thousandths, so that 1Gi equals 1024Mi, and 0.5 equals 500m. */}}
{{- define "raftkv.thousandths" -}}
{{- $unit := regexFind "[a-zA-Z]*$" (toString .) }}
{{- $factors := dict "m" 0.001 "" 1 "M" 1e6 "G" 1e9 "T" 1e12 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- mulf (trimSuffix $unit (toString .)) (get $factors $unit) 1000 | printf "%.0f" }}
{{- end }}

{{/* Takes the name of a value, and the resources that result from it. */}}
{{- define "raftkv.refuseLimitsBelowRequests" -}}
{{- $value := first . }}
{{- $resources := last . }}
{{- range $name, $limit := pick $resources.limits "cpu" "memory" }}
  {{- $request := get $resources.requests $name }}
  {{- if gt (include "raftkv.thousandths" $request | int64) (include "raftkv.thousandths" $limit | int64) }}
    {{- fail (printf "%s.limits.%s=%v is below the request of %v; raise it, or lower %s.requests.%s" $value $name $limit $request $value $name) }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The resources of a member, from the values resources, memory and cpu. It refuses values that contradict each other. */}}
{{- define "raftkv.memberResources" -}}
{{- $requests := (.Values.resources).requests | default dict | deepCopy }}
{{- $limits := (.Values.resources).limits | default dict | deepCopy }}
{{- $resources := dict "requests" $requests "limits" $limits }}
{{- range $kind, $names := dict "requests" (list "cpu" "memory") "limits" (list "memory") }}
  {{- range $name := $names }}
    {{- $short := get $.Values $name }}
    {{- $long := get (get $resources $kind) $name }}
    {{- if and $short $long (ne (include "raftkv.thousandths" $short) (include "raftkv.thousandths" $long)) }}
      {{- fail (printf "resources.%s.%s=%v contradicts %s=%v; make them equal, or set %s to \"\"" $kind $name $long $name $short $name) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* A small request must not lower the limit, because the limit determines how much data fit. */}}
{{- $memory := .Values.memory | default "1Gi" }}
{{- if gt (include "raftkv.thousandths" ($requests.memory | default 0) | int64) (include "raftkv.thousandths" $memory | int64) }}
  {{- $memory = $requests.memory }}
{{- end }}
{{- $_ := set $limits "memory" ($limits.memory | default $memory) }}
{{- $_ := set $requests "memory" ($requests.memory | default $limits.memory) }}
{{- $_ := set $requests "cpu" (coalesce $requests.cpu .Values.cpu "500m" | toString) }}

{{- include "raftkv.refuseLimitsBelowRequests" (list "resources" $resources) }}
{{- toYaml $resources }}
{{- end }}

{{/* The resources of a client command. It gets the members' CPU limit, because a quota on limits.cpu refuses each pod without one. */}}
{{- define "raftkv.clientResources" -}}
{{- $defaults := dict "requests" (dict "cpu" "10m" "memory" "64Mi") "limits" (dict "memory" "256Mi") }}
{{- with ((.Values.resources).limits).cpu }}
  {{- $_ := set $defaults.limits "cpu" . }}
{{- end }}
{{- $resources := mergeOverwrite $defaults (.Values.clientResources | default dict) }}
{{- include "raftkv.refuseLimitsBelowRequests" (list "clientResources" $resources) }}
{{- toYaml $resources }}
{{- end }}

{{- /* Makes no object. It refuses the values that the schema can't judge, or can't explain. */}}
{{- $name := include "raftkv.name" . }}
{{- $tls := .Values.tls }}
{{- $password := .Values.auth.rootPassword | default "" }}
{{- $hasAuth := or $password .Values.auth.rootPasswordSecret }}

{{- if not .Values.image }}
  {{- fail "name the image in your registry, as in --set image=REGISTRY/raftkv:VERSION" }}
{{- end }}
{{- /* A Service allows no other characters. A pod's label holds the name and a hash, in 63 characters. */}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,50}[a-z0-9])?$" $name) }}
  {{- fail (printf "the name %q must begin with a letter, and have at most 52 of a-z, 0-9 and '-'; set fullnameOverride" $name) }}
{{- end }}
{{- /*
Two aliases of this chart get the same default name. A name with the alias would part existing releases from their volumes.
All subcharts share the map .Release, so each records its name there.
*/}}
{{- $nameKey := print "raftkv/" $name }}
{{- with get .Release $nameKey }}
  {{- fail (printf "the subcharts %s and %s both name their cluster %s; set fullnameOverride for the new one" . $.Chart.Name $name) }}
{{- end }}
{{- $_ := set .Release $nameKey .Chart.Name }}
{{- if and (not $tls.enabled) (or $tls.certManager.enabled $tls.secretPrefix (ne $tls.mode "required")) }}
  {{- fail "the other values of tls have no effect without tls.enabled" }}
{{- end }}
{{- if and $tls.certManager.issuerRef (not $tls.certManager.enabled) }}
  {{- fail "tls.certManager.issuerRef has no effect without tls.certManager.enabled" }}
{{- end }}
{{- $ownVariables := "^(NAMESPACE|POD|RAFTKV_(SERVERS|CERTS|STOP_PAUSE_MS|NODE_(ID|LISTEN|HTTP|PEER|AUTO_REJOIN|JOIN|DATA_DIR|CERTS|TLS_MODE|ROOT_PASSWORD_FILE)))$" }}
{{- range .Values.extraEnv }}
  {{- if and (eq .name "RAFTKV_NODE_HTTP_HOST") .valueFrom }}
    {{- fail "RAFTKV_NODE_HTTP_HOST can't have valueFrom, because the chart adds its own names; use extraHostNames" }}
  {{- end }}
  {{- if regexMatch $ownVariables .name }}
    {{- fail (printf "extraEnv can't set %s, because the chart sets it" .name) }}
  {{- end }}
{{- end }}
{{- range $key, $value := .Values.podLabels }}
  {{- $selectsRaftkv := and (eq $key "app.kubernetes.io/name") (has "raftkv" (list $name $value)) }}
  {{- if or $selectsRaftkv (has $key (list "raftkv-cluster" "raftkv-backup")) }}
    {{- fail (printf "podLabels can't set %s, because the chart selects its pods by that label" $key) }}
  {{- end }}
{{- end }}
{{- /* Only an upgrade has the Job that checks the members, so wrong resources for it would show late. */}}
{{- $_ := include "raftkv.clientResources" . }}
{{- $service := .Values.service | default dict }}
{{- if and $service.loadBalancerSourceRanges (ne (toString $service.type) "LoadBalancer") }}
  {{- fail "service.loadBalancerSourceRanges needs service.type LoadBalancer" }}
{{- end }}
{{- $limitsAccess := or (and $tls.enabled (ne $tls.mode "optional")) .Values.networkPolicy.enabled $service.loadBalancerSourceRanges }}
{{- if and (has $service.type (list "NodePort" "LoadBalancer")) (not $limitsAccess) }}
  {{- fail (printf "service.type %s would give everyone full access; require TLS, or name the clients in networkPolicy.from" $service.type) }}
{{- end }}
{{- range .Values.extraHostNames }}
  {{- if regexMatch "^[0-9.]+$" . }}
    {{- fail (printf "extraHostNames takes DNS names, but %s is an IP address" .) }}
  {{- end }}
{{- end }}
{{- if and $password .Values.auth.rootPasswordSecret }}
  {{- fail "set only one of auth.rootPassword and auth.rootPasswordSecret" }}
{{- end }}
{{- if or (gt (len $password) 72) (regexMatch "[\r\n]" $password) }}
  {{- fail "auth.rootPassword must be one line of at most 72 bytes" }}
{{- end }}
{{- if and $hasAuth (or (not $tls.enabled) (eq $tls.mode "optional")) }}
  {{- fail "a root password needs tls.enabled with tls.mode required or login, because any pod could otherwise pose as a member" }}
{{- end }}
{{- if and (eq $tls.mode "login") (not $hasAuth) }}
  {{- fail "tls.mode login admits every client unless you set a root password" }}
{{- end }}

{{- $steps := "See \"Change the number of members\" in raftkv manual helm" }}
{{- with include "raftkv.running" . | fromJson }}
  {{- $members := first .spec.volumeClaimTemplates | dig "metadata" "annotations" "raftkv-members" "3" | int }}
  {{- if ne $members (int $.Values.replicas) }}
    {{- fail (join "\n" (list
      (printf "the cluster has %d members, and a change of replicas alone adds or removes none. The steps are:" $members)
      "1. To shrink: run raftkv member remove ID for each member above the new number."
      (printf "2. Run kubectl delete statefulset %s --cascade=orphan. The pods keep running." $name)
      "3. To shrink: delete the pods and the claims of the removed members."
      "4. Repeat this upgrade."
      "5. To grow: run raftkv member add ID=HOST:PORT for each new member."
      $steps)) }}
  {{- end }}
  {{- if and $tls.enabled (ne $tls.mode "optional") (not .spec.template.spec.volumes) }}
    {{- fail "the running members have no TLS, and could not reach a member that demands it; first upgrade with tls.mode optional" }}
  {{- end }}
  {{- range (first .spec.template.spec.containers).env }}
    {{- if and (not $tls.enabled) (eq .name "RAFTKV_NODE_TLS_MODE") (ne .value "optional") }}
      {{- fail "the running members demand TLS; keep your values with --reset-then-reuse-values, or first set tls.mode optional" }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $surplus := printf "data-%s-%d" $name (int .Values.replicas) }}
{{- if lookup "v1" "PersistentVolumeClaim" .Release.Namespace $surplus }}
  {{- fail (printf "the claim %s belongs to a cluster with more members; raise replicas. %s" $surplus $steps) }}
{{- end }}

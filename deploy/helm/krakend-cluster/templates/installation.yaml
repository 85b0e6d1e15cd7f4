{{- if .Values.installation }}
{{- if .Values.externalManagers }}
{{- fail "with externalManagers, set installation in the release that has the managers" }}
{{- end }}
{{- $prefix := include "krakend-cluster.name" . }}
{{- /* The network policy admits this component to the managers' API. */}}
{{- $context := dict "root" . "component" "publish" "values" .Values.jobs }}
{{- $fleets := include "krakend-cluster.fleets" . | fromYaml | keys | sortAlpha }}
{{- if not $fleets }}
{{- fail "installation needs one entry in fleets, whose join secret authenticates the managers: {replicas: 0} is enough" }}
{{- end }}
{{- /* The chart's own fleets belong to the installation, so that they are never pruned. */}}
{{- $declared := deepCopy (.Values.installation.fleets | default dict) }}
{{- range $fleets }}{{ if not (get $declared .) }}{{ $_ := set $declared . dict }}{{ end }}{{ end }}
{{- $text := set (deepCopy .Values.installation) "fleets" $declared | toPrettyJson }}
{{- $source := dict "name" (printf "%s-installation-%s" $prefix (sha256sum $text | trunc 8)) }}
{{- $secret := include "krakend-cluster.secretName" (dict "root" . "key" "manager") }}
{{- $token := dict "secret" (dict "name" $secret "items" (list (dict "key" "admin-token" "path" "token"))) | toYaml }}
{{- /* A Job cannot be prompted, so the values are the confirmation. */}}
{{- $args := list "apply" "/etc/krakend/installation.json" "--yes" }}
{{- if .Values.pruneInstallation }}{{ $args = append $args "--prune" }}{{ end }}
{{- $pod := dict "container" "apply" "args" $args "source" $source "token" $token "joinFleet" (first $fleets) "envSecret" .Values.existingSecret.installation }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $source.name }}
  {{- include "krakend-cluster.metadata" $context | nindent 2 }}
data: {{- toYaml (dict "installation.json" $text) | nindent 2 }}
---
{{- if .Values.managers.restore }}
{{ include "krakend-cluster.replaceLeftoverHook" (merge (dict "name" (printf "%s-apply" $prefix)) $context) }}
{{- else }}
{{- /* Before the publications, which follow its policies. */}}
{{- $annotations := set (include "krakend-cluster.postHook" . | fromYaml) "helm.sh/hook-weight" "-1" }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $prefix }}-apply
  {{- include "krakend-cluster.metadata" (merge (dict "annotations" $annotations) $context) | nindent 2 }}
spec:
  # Applying again changes nothing, and the managers may be restarting.
  backoffLimit: 3
  # Argo CD syncs no later commit while a hook runs.
  activeDeadlineSeconds: 1500
  template: {{- include "krakend-cluster.clientPod" (merge $pod $context) | nindent 4 }}
{{- end }}
{{- end }}

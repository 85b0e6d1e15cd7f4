{{/* Prefix of all object names. */}}
{{- define "krakend-cluster.name" -}}
{{- $name := .Values.fullnameOverride | default .Release.Name -}}
{{- if gt (len $name) 40 -}}
{{- fail (printf "the name %q has more than 40 characters: set fullnameOverride" $name) -}}
{{- end -}}
{{- if not (regexMatch "^[a-z]([a-z0-9-]*[a-z0-9])?$" $name) -}}
{{- fail (printf "the name %q cannot begin a Service's name, which starts with a letter and has no dots: set fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{- define "krakend-cluster.releaseLabels" -}}
{{- /* As a subchart with an alias, this is the alias. */ -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Labels that select pods. Takes root, component, and optionally fleet. */}}
{{- define "krakend-cluster.selector" -}}
{{ include "krakend-cluster.releaseLabels" .root }}
app.kubernetes.io/component: {{ .component }}
{{- with .fleet }}
krakend-cluster/fleet: {{ . | quote }}
{{- end }}
{{- end }}

{{/*
Namespace, labels and annotations of an object. Takes the selector's arguments, and optionally the object's own labels and annotations.
The chart's labels win over the user's, so that no selector breaks.
*/}}
{{- define "krakend-cluster.metadata" -}}
{{- $labels := merge (include "krakend-cluster.selector" . | fromYaml) (dict
  "app.kubernetes.io/version" .root.Chart.AppVersion
  "app.kubernetes.io/managed-by" .root.Release.Service
  "helm.sh/chart" (printf "%s-%s" .root.Chart.Name .root.Chart.Version | replace "+" "_" | trunc 63)
) (.labels | default dict) (.root.Values.commonLabels | default dict) -}}
namespace: {{ .root.Release.Namespace | quote }}
labels: {{- toYaml $labels | nindent 2 }}
{{- with merge dict (.annotations | default dict) (.root.Values.commonAnnotations | default dict) }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Each fleet's values on top of fleetDefaults, as YAML. */}}
{{- define "krakend-cluster.fleets" -}}
{{- $fleets := dict -}}
{{- $accounts := dict -}}
{{- range $name, $values := .Values.fleets -}}
{{- if not (kindIs "invalid" $values) -}}
{{- /* The longest name is that of the Job `start`, and must fit into a label. */ -}}
{{- if gt (len (printf "%s-%s" (include "krakend-cluster.name" $) $name)) 47 -}}
{{- fail (printf "release name and fleet name %q together have more than 46 characters: shorten one, or set fullnameOverride" $name) -}}
{{- end -}}
{{- $fleet := mergeOverwrite (deepCopy $.Values.fleetDefaults) (deepCopy $values) -}}
{{- if and $fleet.existingConfigMap (or $fleet.config $fleet.files) -}}
{{- fail (printf "fleets.%s: set either config and files, or existingConfigMap" $name) -}}
{{- end -}}
{{- if and $.Values.externalManagers (or $fleet.config $fleet.existingConfigMap) -}}
{{- fail (printf "fleets.%s: with externalManagers, set the configuration in the release that has the managers, with replicas: 0" $name) -}}
{{- end -}}
{{- if and $fleet.files (not $fleet.config) -}}
{{- fail (printf "fleets.%s: files need a config" $name) -}}
{{- end -}}
{{- $account := $fleet.serviceAccount | default dict -}}
{{- if and $account.create $account.name -}}
{{- if hasKey $accounts $account.name -}}
{{- fail (printf "fleets.%s: another fleet creates the service account %s too: leave its name out, or set create for one fleet only" $name $account.name) -}}
{{- end -}}
{{- $_ := set $accounts $account.name true -}}
{{- end -}}
{{- $_ := set $fleets $name $fleet -}}
{{- end -}}
{{- end -}}
{{- toYaml $fleets -}}
{{- end }}

{{/* The name of a Secret. Takes root, and key: one of existingSecret. */}}
{{- define "krakend-cluster.secretName" -}}
{{- get .root.Values.existingSecret .key | default (printf "%s-%s" (include "krakend-cluster.name" .root) (kebabcase .key)) -}}
{{- end }}

{{/* The name of the headless Service, which also lists managers that are not ready. */}}
{{- define "krakend-cluster.peersHost" -}}
{{ include "krakend-cluster.name" . }}-manager-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* All managers, separated by commas. Takes root, and format: a printf format for a manager's host name. */}}
{{- define "krakend-cluster.managerAddresses" -}}
{{- $addresses := list -}}
{{- range until (int .root.Values.managers.replicas) -}}
{{- $host := printf "%s-manager-%d.%s" (include "krakend-cluster.name" $.root) . (include "krakend-cluster.peersHost" $.root) -}}
{{- $addresses = append $addresses (printf $.format $host) -}}
{{- end -}}
{{- join "," $addresses -}}
{{- end }}

{{/* Settings as environment variables. Takes prefix, defaults and overrides. */}}
{{- define "krakend-cluster.settingsEnv" -}}
{{- range $key, $value := mergeOverwrite .defaults (deepCopy .overrides) }}
{{- $items := list }}
{{- if kindIs "map" $value }}
{{- range $name, $item := $value }}{{ $items = append $items (printf "%s=%s" $name (include "krakend-cluster.scalar" $item)) }}{{ end }}
{{- else if kindIs "slice" $value }}
{{- range $value }}{{ $items = append $items (include "krakend-cluster.scalar" .) }}{{ end }}
{{- else if not (kindIs "invalid" $value) }}
{{- $items = list (include "krakend-cluster.scalar" $value) }}
{{- end }}
- name: {{ $.prefix }}_{{ upper $key }}
  {{- /* Kubernetes reads $$ as $, and $(NAME) as a reference, which only the defaults mean. */}}
  value: {{ join "," $items | replace "$" (ternary "$$" "$" (hasKey $.overrides $key)) | quote }}
{{- end }}
{{- end }}

{{/* Helm reads numbers as floats, which toString would print as 1e+06. */}}
{{- define "krakend-cluster.scalar" -}}
{{- if kindIs "string" . }}{{ . }}{{ else }}{{ toJson . }}{{ end -}}
{{- end }}

{{/* Takes the selector's arguments and values. */}}
{{- define "krakend-cluster.topologySpread" -}}
topologySpreadConstraints:
  {{- with .values.topologySpreadConstraints }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
  - topologyKey: {{ . }}
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- include "krakend-cluster.selector" $ | nindent 8 }}
  {{- end }}
  {{- end }}
{{- end }}

{{/* Takes the selector's arguments, name and values. */}}
{{- define "krakend-cluster.podDisruptionBudget" -}}
{{- if .values.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .name }}
  {{- include "krakend-cluster.metadata" . | nindent 2 }}
spec:
  maxUnavailable: {{ .values.podDisruptionBudget.maxUnavailable }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "krakend-cluster.selector" . | nindent 6 }}
{{- end }}
{{- end }}

{{/* A volume with one fleet's key of a Secret. Takes root, key (one of existingSecret), fleet and path. */}}
{{- define "krakend-cluster.fleetSecretSource" -}}
secret:
  name: {{ include "krakend-cluster.secretName" . }}
  items:
    - key: {{ .fleet | quote }}
      path: {{ .path }}
{{- end }}

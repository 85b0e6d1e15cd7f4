{{/* Prefix of all object names. */}}
{{- define "krakend.name" -}}
{{- $name := .Values.fullnameOverride | default .Release.Name -}}
{{- if gt (len $name) 40 -}}
{{- fail (printf "the name %q has more than 40 characters: set fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{- define "krakend.releaseLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Labels that select pods. Takes root, component, and optionally fleet. */}}
{{- define "krakend.selector" -}}
{{ include "krakend.releaseLabels" .root }}
app.kubernetes.io/component: {{ .component }}
{{- with .fleet }}
krakend-cluster/fleet: {{ . | quote }}
{{- end }}
{{- end }}

{{/* Namespace and labels of an object. Pods get only the selector, so that a new chart version alone replaces none. */}}
{{- define "krakend.metadata" -}}
namespace: {{ .root.Release.Namespace | quote }}
labels:
  {{- include "krakend.selector" . | nindent 2 }}
  app.kubernetes.io/version: {{ .root.Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ .root.Release.Service }}
  helm.sh/chart: {{ printf "%s-%s" .root.Chart.Name .root.Chart.Version | replace "+" "_" | trunc 63 | quote }}
{{- end }}

{{/* Each fleet's values on top of fleetDefaults, as YAML. */}}
{{- define "krakend.fleets" -}}
{{- $fleets := dict -}}
{{- range $name, $values := .Values.fleets -}}
{{- if not (kindIs "invalid" $values) -}}
{{- /* The longest name is that of the first publication's Job, and must fit into a label. */ -}}
{{- if gt (len (printf "%s-%s" (include "krakend.name" $) $name)) 47 -}}
{{- fail (printf "release name and fleet name %q together have more than 46 characters: shorten one, or set fullnameOverride" $name) -}}
{{- end -}}
{{- $fleet := mergeOverwrite (deepCopy $.Values.fleetDefaults) (deepCopy $values) -}}
{{- if and $fleet.existingConfigMap (or $fleet.config $fleet.files) -}}
{{- fail (printf "fleets.%s: set either config and files, or existingConfigMap" $name) -}}
{{- end -}}
{{- if and $fleet.files (not $fleet.config) -}}
{{- fail (printf "fleets.%s: files need a config" $name) -}}
{{- end -}}
{{- $_ := set $fleets $name $fleet -}}
{{- end -}}
{{- end -}}
{{- toYaml $fleets -}}
{{- end }}

{{/* The name of a Secret. Takes root, and key: one of existingSecret. */}}
{{- define "krakend.secretName" -}}
{{- get .root.Values.existingSecret .key | default (printf "%s-%s" (include "krakend.name" .root) (kebabcase .key)) -}}
{{- end }}

{{/* The name of the headless Service, which also lists managers that are not ready. */}}
{{- define "krakend.peersHost" -}}
{{ include "krakend.name" . }}-manager-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* All managers, separated by commas. Takes root, and format: a printf format for a manager's host name. */}}
{{- define "krakend.managerAddresses" -}}
{{- $addresses := list -}}
{{- range until (int .root.Values.managers.replicas) -}}
{{- $host := printf "%s-manager-%d.%s" (include "krakend.name" $.root) . (include "krakend.peersHost" $.root) -}}
{{- $addresses = append $addresses (printf $.format $host) -}}
{{- end -}}
{{- join "," $addresses -}}
{{- end }}

{{/* Settings as environment variables. Takes prefix, defaults and overrides. */}}
{{- define "krakend.settingsEnv" -}}
{{- range $key, $value := mergeOverwrite .defaults (deepCopy .overrides) }}
{{- $items := list }}
{{- if kindIs "map" $value }}
{{- range $name, $item := $value }}{{ $items = append $items (printf "%s=%s" $name (include "krakend.scalar" $item)) }}{{ end }}
{{- else if kindIs "slice" $value }}
{{- range $value }}{{ $items = append $items (include "krakend.scalar" .) }}{{ end }}
{{- else if not (kindIs "invalid" $value) }}
{{- $items = list (include "krakend.scalar" $value) }}
{{- end }}
- name: {{ $.prefix }}_{{ upper $key }}
  {{- /* Kubernetes reads $$ as $, and $(NAME) as a reference, which only the defaults mean. */}}
  value: {{ join "," $items | replace "$" (ternary "$$" "$" (hasKey $.overrides $key)) | quote }}
{{- end }}
{{- end }}

{{/* Helm reads numbers as floats, which toString would print as 1e+06. */}}
{{- define "krakend.scalar" -}}
{{- if kindIs "string" . }}{{ . }}{{ else }}{{ toJson . }}{{ end -}}
{{- end }}

{{/* What all containers have. Takes root, image and resources. */}}
{{- define "krakend.container" -}}
{{- $repository := list (trimSuffix "/" .root.Values.image.registry) .image.repository | compact | join "/" -}}
image: "{{ $repository }}:{{ .image.tag | default .root.Values.image.tag | default .root.Chart.AppVersion }}"
imagePullPolicy: {{ .root.Values.image.pullPolicy }}
securityContext: {{- toYaml .root.Values.securityContext | nindent 2 }}
resources: {{- toYaml .resources | nindent 2 }}
{{- end }}

{{/* What all pods have. Takes root, and values: those of the managers, a fleet or the jobs. */}}
{{- define "krakend.pod" -}}
{{- /* A Service named krakend would otherwise set KRAKEND_PORT. */ -}}
enableServiceLinks: false
securityContext: {{- toYaml .root.Values.podSecurityContext | nindent 2 }}
{{- with .root.Values.image.pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
{{- with get $.values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* A pod's labels and annotations. Takes the selector's arguments and values. */}}
{{- define "krakend.podMetadata" -}}
labels:
  {{- include "krakend.selector" . | nindent 2 }}
  {{- with .values.podLabels }}{{ toYaml . | nindent 2 }}{{ end }}
{{- with .values.podAnnotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Takes the selector's arguments and values. */}}
{{- define "krakend.topologySpread" -}}
topologySpreadConstraints:
  {{- with .values.topologySpreadConstraints }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
  - topologyKey: {{ . }}
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- include "krakend.selector" $ | nindent 8 }}
  {{- end }}
  {{- end }}
{{- end }}

{{/* Takes the selector's arguments, name and values. */}}
{{- define "krakend.podDisruptionBudget" -}}
{{- if .values.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .name }}
  {{- include "krakend.metadata" . | nindent 2 }}
spec:
  maxUnavailable: {{ .values.podDisruptionBudget.maxUnavailable }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "krakend.selector" . | nindent 6 }}
{{- end }}
{{- end }}

{{/* A volume with one fleet's key of a Secret. Takes root, key (one of existingSecret), fleet and path. */}}
{{- define "krakend.fleetSecretSource" -}}
secret:
  name: {{ include "krakend.secretName" . }}
  items:
    - key: {{ .fleet | quote }}
      path: {{ .path }}
{{- end }}

{{/*
Parts of pods and Services that managers, gateways and Jobs share.

`helm upgrade --reuse-values` renders with the defaults of the installed chart, so a value that a later chart added may be absent.
Its template repeats the default, which `cargo xtask lint-deploy` checks against ci/released.
*/}}

{{/* What all containers have. Takes root, image and resources. */}}
{{- define "krakend-cluster.container" -}}
{{- $shared := .root.Values.image -}}
{{- $registry := $shared.registry | default (.root.Values.global | default dict).imageRegistry | default "" -}}
{{- $repository := list (trimSuffix "/" $registry) .image.repository | compact | join "/" -}}
image: "{{ $repository }}:{{ .image.tag | default $shared.tag | default .root.Chart.AppVersion }}{{ with .image.digest }}@{{ . }}{{ end }}"
imagePullPolicy: {{ $shared.pullPolicy }}
securityContext: {{- toYaml .root.Values.securityContext | nindent 2 }}
resources: {{- toYaml .resources | nindent 2 }}
{{- end }}

{{/* What all pods have. Takes root, and values: those of the managers, a fleet or the jobs. */}}
{{- define "krakend-cluster.pod" -}}
{{- $security := .root.Values.podSecurityContext -}}
{{- if .root.Values.openshift -}}
{{- $security = omit $security "runAsUser" "runAsGroup" "fsGroup" -}}
{{- end -}}
{{- $pullSecrets := list -}}
{{- range .root.Values.image.pullSecrets | default (.root.Values.global | default dict).imagePullSecrets -}}
{{- $pullSecrets = append $pullSecrets (kindIs "string" . | ternary (dict "name" .) .) -}}
{{- end -}}
{{- /* A Service named krakend would otherwise set KRAKEND_PORT. */ -}}
enableServiceLinks: false
securityContext: {{- toYaml $security | nindent 2 }}
{{- with $pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "affinity" "priorityClassName" "runtimeClassName" "schedulerName" "dnsConfig" "hostAliases" }}
{{- with get $.values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/*
A pod's labels and annotations. Takes the selector's arguments, values, and optionally podLabels. The chart's version is left out, so
that a new one alone replaces no pod.
*/}}
{{- define "krakend-cluster.podMetadata" -}}
{{- $labels := merge (include "krakend-cluster.selector" . | fromYaml) (.podLabels | default dict) (.values.podLabels | default dict) (.root.Values.commonLabels | default dict) -}}
labels: {{- toYaml $labels | nindent 2 }}
{{- with .values.podAnnotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* A pod's service account. Takes name (the default for one that the chart creates) and values. */}}
{{- define "krakend-cluster.podServiceAccount" -}}
{{- $account := .values.serviceAccount | default dict -}}
{{- if or $account.create $account.name -}}
serviceAccountName: {{ $account.name | default .name | quote }}
{{ end -}}
automountServiceAccountToken: {{ $account.automountToken | default false }}
{{- end }}

{{/* Takes the selector's arguments, name and values. */}}
{{- define "krakend-cluster.serviceAccount" -}}
{{- $account := .values.serviceAccount | default dict -}}
{{- if $account.create }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $account.name | default .name | quote }}
  {{- include "krakend-cluster.metadata" (merge (pick $account "labels" "annotations") .) | nindent 2 }}
{{- end }}
{{- end }}

{{/* Container ports for extraPorts. Takes values. */}}
{{- define "krakend-cluster.extraContainerPorts" -}}
{{- range .extraPorts }}
- {{ pick . "name" "containerPort" "protocol" | toJson }}
{{- end }}
{{- end }}

{{/* NetworkPolicy rules for extraPorts. Takes values, and from: the peers of a port that names none. */}}
{{- define "krakend-cluster.extraPortRules" -}}
{{- range .values.extraPorts }}
- ports: [{port: {{ .containerPort }}, protocol: {{ .protocol | default "TCP" }}}]
  {{- with .from | default $.from }}
  from: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The Service of the managers or a fleet. Takes the selector's arguments, name, values, portName, and defaultPort. */}}
{{- define "krakend-cluster.service" -}}
{{- $service := .values.service | default dict }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}
  {{- include "krakend-cluster.metadata" (merge (pick $service "labels" "annotations") .) | nindent 2 }}
spec:
  {{- /* The schema admits only fields of a Service's spec besides these. */}}
  {{- range $key, $value := omit $service "labels" "annotations" "port" "nodePort" "appProtocol" }}
  {{- if or $value (kindIs "bool" $value) }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  {{- /* With `Cluster`, a gateway would see a machine's address in the place of the client's. */}}
  {{- if and .needsClientAddress (eq ($service.type | default "") "LoadBalancer") (not $service.externalTrafficPolicy) }}
  externalTrafficPolicy: Local
  {{- end }}
  selector: {{- include "krakend-cluster.selector" . | nindent 4 }}
  ports:
    {{- $main := dict "name" .portName "port" ($service.port | default .defaultPort) "targetPort" .portName }}
    - {{ merge $main (pick $service "nodePort" "appProtocol") | toJson }}
    {{- range .values.extraPorts }}
    {{- if .servicePort }}
    - {{ merge (dict "port" .servicePort "targetPort" .containerPort) (pick . "name" "protocol" "nodePort" "appProtocol") | toJson }}
    {{- end }}
    {{- end }}
{{- end }}

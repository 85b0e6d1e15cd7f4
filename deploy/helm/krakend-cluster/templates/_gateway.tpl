{{/* The spec of a fleet's pods. Takes the selector's arguments, name and values. */}}
{{- define "krakend-cluster.gatewayPodSpec" -}}
{{- $values := .values }}
{{- /* [::] takes IPv4 as well, and a node falls back to 0.0.0.0 on a kernel without IPv6. */}}
{{- $settings := dict
  "seed" (printf "%s:7000" (include "krakend-cluster.peersHost" .root))
  "join_secret_file" "/run/secrets/krakend/join/join-secret"
  "listen" "[::]:8080"
  "api_listen" "[::]:7080"
  "ephemeral" true
}}
{{- with .root.Values.externalManagers }}
{{- /* The managers' Service carries no UDP. */}}
{{- $_ := set $settings "seed" . }}
{{- $_ := set $settings "gossip" false }}
{{- end }}
{{- if $values.variablesSecret }}
{{- $_ := set $settings "secrets_dir" "/run/secrets/krakend/variables" }}
{{- end }}
{{- include "krakend-cluster.pod" . | nindent 0 }}
{{- include "krakend-cluster.topologySpread" . | nindent 0 }}
{{- include "krakend-cluster.podServiceAccount" . | nindent 0 }}
terminationGracePeriodSeconds: {{ $values.terminationGracePeriodSeconds }}
{{- with $values.extraInitContainers }}
initContainers: {{- toYaml . | nindent 2 }}
{{- end }}
containers:
  - name: gateway
    {{- include "krakend-cluster.container" (dict "root" .root "image" $values.image "resources" (include "krakend-cluster.gatewayResources" $values | fromYaml)) | nindent 4 }}
    env:
      {{- include "krakend-cluster.settingsEnv" (dict "prefix" "KRAKEND_NODE" "defaults" $settings "overrides" (omit $values.settings "variables")) | trim | nindent 6 }}
      {{- /* One each: KRAKEND_NODE_VARIABLES holds a single pair, because a value may contain commas. */}}
      {{- range $variable, $value := $values.settings.variables }}
      - name: {{ $variable | quote }}
        value: {{ include "krakend-cluster.scalar" $value | replace "$" "$$" | quote }}
      {{- end }}
      {{- with $values.extraEnv }}{{ toYaml . | nindent 6 }}{{ end }}
    {{- with $values.extraEnvFrom }}
    envFrom: {{- toYaml . | nindent 6 }}
    {{- end }}
    {{- with $values.lifecycle }}
    lifecycle: {{- toYaml . | nindent 6 }}
    {{- end }}
    ports:
      - {name: http, containerPort: 8080}
      - {name: metrics, containerPort: 7080}
      - {name: gossip, containerPort: 7000, protocol: UDP}
      - {name: limits, containerPort: 7002, protocol: UDP}
      {{- include "krakend-cluster.extraContainerPorts" $values | trim | nindent 6 }}
    livenessProbe:
      httpGet: {path: /livez, port: metrics}
      periodSeconds: 10
      timeoutSeconds: 5
      failureThreshold: 6
    readinessProbe:
      httpGet: {path: /readyz, port: metrics}
      periodSeconds: 2
      timeoutSeconds: 2
    volumeMounts:
      - {name: data, mountPath: /var/lib/krakend-node}
      - {name: tmp, mountPath: /tmp}
      - {name: join, mountPath: /run/secrets/krakend/join, readOnly: true}
      {{- if $values.variablesSecret }}
      - {name: variables, mountPath: /run/secrets/krakend/variables, readOnly: true}
      {{- end }}
      {{- with $values.extraVolumeMounts }}{{ toYaml . | nindent 6 }}{{ end }}
  {{- with $values.extraContainers }}{{ toYaml . | nindent 2 }}{{ end }}
volumes:
  - name: data
    emptyDir: {}
  - name: tmp
    emptyDir: {}
  - name: join
    projected:
      defaultMode: 288 # 0440
      sources:
        - {{ include "krakend-cluster.fleetSecretSource" (dict "root" .root "key" "join" "fleet" .fleet "path" "join-secret") | indent 10 | trim }}
  {{- with $values.variablesSecret }}
  - name: variables
    secret:
      secretName: {{ . | quote }}
      defaultMode: 288 # 0440
  {{- end }}
  {{- with $values.extraVolumes }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end }}

{{/*
A gateway's resources, as YAML. Takes a fleet's values. A plain default in `resources.limits` could be below the fleet's request, which
Kubernetes rejects. Reused values of earlier charts have no defaultMemoryLimit, so pods that may need more get no limit unasked.
*/}}
{{- define "krakend-cluster.gatewayResources" -}}
{{- $resources := deepCopy (.resources | default dict) -}}
{{- $limits := $resources.limits | default dict -}}
{{- if and .defaultMemoryLimit (not $limits.memory) -}}
{{- $request := include "krakend-cluster.mebibytes" (($resources.requests | default dict).memory | default 0) -}}
{{- $limit := max (include "krakend-cluster.mebibytes" .defaultMemoryLimit) (mul 2 $request) -}}
{{- $_ := set $resources "limits" (set $limits "memory" (printf "%dMi" $limit)) -}}
{{- end -}}
{{- toYaml $resources -}}
{{- end }}

{{/* Converts a Kubernetes quantity to MiB, rounding up. */}}
{{- define "krakend-cluster.mebibytes" -}}
{{- $text := include "krakend-cluster.scalar" . -}}
{{- $unit := regexFind "[A-Za-z]*$" $text -}}
{{- $factors := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- $factor := get $factors $unit | required (printf "%s is no amount of memory: write it like 512Mi or 2Gi" $text) -}}
{{- divf (mulf (trimSuffix $unit $text) $factor) 1048576 | ceil | int64 -}}
{{- end }}

{{/*
Identifies the pods that have the current spec. Takes the same arguments. Annotations and labels count, because an admission controller
may inject secrets by them.
*/}}
{{- define "krakend-cluster.gatewayPodHash" -}}
{{- list (include "krakend-cluster.gatewayPodSpec" . | fromYaml) (include "krakend-cluster.podMetadata" . | fromYaml) | toJson | sha256sum | trunc 8 -}}
{{- end }}

{{/* The name of the headless Service of those pods. Takes the same arguments. */}}
{{- define "krakend-cluster.newPodsService" -}}
{{ include "krakend-cluster.name" .root }}-pods-{{ .fleet }}-{{ include "krakend-cluster.gatewayPodHash" . }}
{{- end }}

{{- range $fleet, $values := include "krakend.fleets" . | fromYaml }}
{{- $name := printf "%s-gateway-%s" (include "krakend.name" $) $fleet }}
{{- $context := dict "root" $ "component" "gateway" "fleet" $fleet "name" $name "values" $values }}
{{- $settings := dict
  "seed" (printf "%s:7000" (include "krakend.peersHost" $))
  "join_secret_file" "/run/secrets/krakend/join/join-secret"
  "listen" "0.0.0.0:8080"
  "api_listen" "0.0.0.0:7080"
  "ephemeral" true
  "shutdown_delay_s" 5
}}
{{- if $values.variablesSecret }}
{{- $_ := set $settings "secrets_dir" "/run/secrets/krakend/variables" }}
{{- end }}
---
# Nothing here depends on the fleet's configuration, so a new one replaces no pod.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  {{- include "krakend.metadata" $context | nindent 2 }}
spec:
  {{- if not $values.autoscaling.enabled }}
  replicas: {{ $values.replicas }}
  {{- end }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 25%}
  selector:
    matchLabels: {{- include "krakend.selector" $context | nindent 6 }}
  template:
    metadata:
      {{- include "krakend.podMetadata" $context | nindent 6 }}
    spec:
      {{- include "krakend.pod" $context | nindent 6 }}
      {{- include "krakend.topologySpread" $context | nindent 6 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: {{ $values.terminationGracePeriodSeconds }}
      containers:
        - name: gateway
          {{- include "krakend.container" (dict "root" $ "image" $values.image "resources" $values.resources) | nindent 10 }}
          env:
            {{- include "krakend.settingsEnv" (dict "prefix" "KRAKEND_NODE" "defaults" $settings "overrides" (omit $values.settings "variables")) | trim | nindent 12 }}
            {{- /* One each: KRAKEND_NODE_VARIABLES holds a single pair, because a value may contain commas. */}}
            {{- range $variable, $value := $values.settings.variables }}
            - name: {{ $variable | quote }}
              value: {{ include "krakend.scalar" $value | replace "$" "$$" | quote }}
            {{- end }}
            {{- with $values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: http, containerPort: 8080}
            - {name: metrics, containerPort: 7080}
            - {name: gossip, containerPort: 7000, protocol: UDP}
            - {name: limits, containerPort: 7002, protocol: UDP}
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
            {{- with $values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: data
          emptyDir: {}
        - name: tmp
          emptyDir: {}
        - name: join
          projected:
            defaultMode: 288 # 0440
            sources:
              - {{ include "krakend.fleetSecretSource" (dict "root" $ "key" "join" "fleet" $fleet "path" "join-secret") | indent 16 | trim }}
        {{- with $values.variablesSecret }}
        - name: variables
          secret:
            secretName: {{ . | quote }}
            defaultMode: 288 # 0440
        {{- end }}
        {{- with $values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "krakend.metadata" $context | nindent 2 }}
  {{- with $values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $values.service.type }}
  selector: {{- include "krakend.selector" $context | nindent 4 }}
  ports:
    - {name: http, port: {{ $values.service.port }}, targetPort: http}
{{- include "krakend.podDisruptionBudget" $context }}
{{- if $values.autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $name }}
  {{- include "krakend.metadata" $context | nindent 2 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $name }}}
  minReplicas: {{ $values.autoscaling.minReplicas }}
  maxReplicas: {{ $values.autoscaling.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: {{ $values.autoscaling.targetCPUUtilizationPercentage }}}
{{- end }}
{{- if $values.ingress.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  {{- include "krakend.metadata" $context | nindent 2 }}
  {{- with $values.ingress.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $values.ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  {{- with $values.ingress.tls }}
  tls: {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    {{- range $values.ingress.hosts | default (list "") }}
    - http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: {name: {{ $name }}, port: {name: http}}
      {{- with . }}
      host: {{ . | quote }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}

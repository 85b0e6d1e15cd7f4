{{- range $fleet, $values := include "krakend-cluster.fleets" . | fromYaml }}
{{- $name := printf "%s-gateway-%s" (include "krakend-cluster.name" $) $fleet }}
{{- $context := dict "root" $ "component" "gateway" "fleet" $fleet "name" $name "values" $values }}
{{- $hashLabel := dict "krakend-cluster/pod-hash" (include "krakend-cluster.gatewayPodHash" $context) }}
{{- include "krakend-cluster.serviceAccount" $context }}
---
# Nothing here depends on the fleet's configuration, so a new one replaces no pod.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  {{- include "krakend-cluster.metadata" (merge (pick $values "labels" "annotations") $context) | nindent 2 }}
spec:
  {{- if not $values.autoscaling.enabled }}
  replicas: {{ $values.replicas }}
  {{- end }}
  {{- range $key, $value := pick $values "minReadySeconds" "revisionHistoryLimit" }}
  {{ $key }}: {{ $value }}
  {{- end }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 25%}
  selector:
    matchLabels: {{- include "krakend-cluster.selector" $context | nindent 6 }}
  template:
    metadata:
      {{- include "krakend-cluster.podMetadata" (merge (dict "podLabels" $hashLabel) $context) | nindent 6 }}
    spec:
      {{- include "krakend-cluster.gatewayPodSpec" $context | trim | nindent 6 }}
{{- include "krakend-cluster.service" (merge (dict "portName" "http" "defaultPort" 80 "needsClientAddress" true) $context) }}
---
# Lets the Job `start` find the new pods, ready or not. The name changes with them, so that no cached DNS record leads to old ones.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "krakend-cluster.newPodsService" $context }}
  {{- include "krakend-cluster.metadata" $context | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "krakend-cluster.selector" $context | nindent 4 }}
    {{- toYaml $hashLabel | nindent 4 }}
  ports:
    - {name: metrics, port: 7080, targetPort: metrics}
{{- include "krakend-cluster.podDisruptionBudget" $context }}
{{- if $values.autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $name }}
  {{- include "krakend-cluster.metadata" $context | nindent 2 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $name }}}
  minReplicas: {{ $values.autoscaling.minReplicas }}
  maxReplicas: {{ $values.autoscaling.maxReplicas }}
  {{- with $values.autoscaling.behavior }}
  behavior: {{- toYaml . | nindent 4 }}
  {{- end }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: {{ $values.autoscaling.targetCPUUtilizationPercentage }}}
{{- end }}
{{- $route := $values.route | default dict }}
{{- if $route.enabled }}
---
apiVersion: route.openshift.io/v1
kind: Route
metadata:
  name: {{ $name }}
  {{- include "krakend-cluster.metadata" (merge (pick $route "labels" "annotations") $context) | nindent 2 }}
spec:
  {{- with $route.host }}
  host: {{ . | quote }}
  {{- end }}
  {{- with $route.tls }}
  tls: {{- toYaml . | nindent 4 }}
  {{- end }}
  to: {kind: Service, name: {{ $name }}}
  port: {targetPort: http}
{{- end }}
{{- if $values.ingress.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  {{- include "krakend-cluster.metadata" (merge (pick $values.ingress "labels" "annotations") $context) | nindent 2 }}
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

{{- if .Values.networkPolicy.enabled }}
{{- $policy := .Values.networkPolicy }}
{{- $managers := dict "root" . "component" "manager" }}
{{- $gateways := dict "root" . "component" "gateway" }}
{{- $release := dict "podSelector" (dict "matchLabels" (include "krakend-cluster.releaseLabels" . | fromYaml)) }}
{{- $monitoring := .Values.serviceMonitor.enabled | ternary $policy.monitoringFrom list }}
{{- if not .Values.externalManagers }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "krakend-cluster.name" . }}-manager
  {{- include "krakend-cluster.metadata" $managers | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "krakend-cluster.selector" $managers | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7001}, {port: 9897}]
      from:
        - podSelector:
            matchLabels: {{- include "krakend-cluster.selector" $managers | nindent 14 }}
    - ports: [{port: 7000}, {port: 7000, protocol: UDP}]
      from:
        - podSelector:
            matchLabels: {{- include "krakend-cluster.releaseLabels" . | nindent 14 }}
    {{- if (.Values.managers.nodeService | default dict).enabled }}
    - ports: [{port: 7000}]
      {{- with $policy.nodesFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    - ports: [{port: 9897}]
      from:
        - podSelector:
            matchLabels: {{- include "krakend-cluster.selector" (dict "root" . "component" "publish") | nindent 14 }}
        {{- with concat $policy.apiFrom $monitoring }}{{ toYaml . | nindent 8 }}{{ end }}
    {{- include "krakend-cluster.extraPortRules" (dict "values" .Values.managers "from" (append $policy.apiFrom $release)) | trim | nindent 4 }}
{{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "krakend-cluster.name" . }}-gateway
  {{- include "krakend-cluster.metadata" $gateways | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "krakend-cluster.selector" $gateways | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 8080}]
      {{- with $policy.gatewayFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports: [{port: 7000, protocol: UDP}, {port: 7002, protocol: UDP}]
      from:
        - podSelector:
            matchLabels: {{- include "krakend-cluster.releaseLabels" . | nindent 14 }}
    - ports: [{port: 7080}]
      from:
        - podSelector:
            matchLabels: {{- include "krakend-cluster.selector" (dict "root" . "component" "publish") | nindent 14 }}
        {{- with $monitoring }}{{ toYaml . | nindent 8 }}{{ end }}
{{- range $fleet, $values := include "krakend-cluster.fleets" . | fromYaml }}
{{- if $values.extraPorts }}
{{- $context := dict "root" $ "component" "gateway" "fleet" $fleet }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "krakend-cluster.name" $ }}-gateway-{{ $fleet }}
  {{- include "krakend-cluster.metadata" $context | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "krakend-cluster.selector" $context | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    {{- include "krakend-cluster.extraPortRules" (dict "values" $values "from" $policy.gatewayFrom) | trim | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}

{{- if .Values.networkPolicy.enabled }}
{{- $policy := .Values.networkPolicy }}
{{- $managers := dict "root" . "component" "manager" }}
{{- $gateways := dict "root" . "component" "gateway" }}
{{- $monitoring := .Values.serviceMonitor.enabled | ternary $policy.monitoringFrom list }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "krakend.name" . }}-manager
  {{- include "krakend.metadata" $managers | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "krakend.selector" $managers | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7001}, {port: 9897}]
      from:
        - podSelector:
            matchLabels: {{- include "krakend.selector" $managers | nindent 14 }}
    - ports: [{port: 7000}, {port: 7000, protocol: UDP}]
      from:
        - podSelector:
            matchLabels: {{- include "krakend.releaseLabels" . | nindent 14 }}
    - ports: [{port: 9897}]
      from:
        - podSelector:
            matchLabels: {{- include "krakend.selector" (dict "root" . "component" "publish") | nindent 14 }}
        {{- with concat $policy.apiFrom $monitoring }}{{ toYaml . | nindent 8 }}{{ end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "krakend.name" . }}-gateway
  {{- include "krakend.metadata" $gateways | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "krakend.selector" $gateways | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 8080}]
      {{- with $policy.gatewayFrom }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports: [{port: 7000, protocol: UDP}, {port: 7002, protocol: UDP}]
      from:
        - podSelector:
            matchLabels: {{- include "krakend.releaseLabels" . | nindent 14 }}
    {{- with $monitoring }}
    - ports: [{port: 7080}]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}

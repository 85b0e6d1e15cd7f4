{{- if .Values.serviceMonitor.enabled }}
{{- $monitor := .Values.serviceMonitor }}
{{- $gateways := dict "root" . "component" "gateway" }}
# Apart from the fleets' Services, which may be load balancers.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "krakend-cluster.name" . }}-metrics
  {{- include "krakend-cluster.metadata" (merge (dict "labels" (dict "krakend-cluster/metrics" "true")) $gateways) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "krakend-cluster.selector" $gateways | nindent 4 }}
  ports:
    - {name: metrics, port: 7080, targetPort: metrics}
{{- $jobs := dict "gateway" "krakend-nodes" }}
{{- if not .Values.externalManagers }}{{ $_ := set $jobs "manager" "krakend-managers" }}{{ end }}
{{- range $component, $job := $jobs }}
{{- $context := dict "root" $ "component" $component }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "krakend-cluster.name" $ }}-{{ $component }}
  {{- include "krakend-cluster.metadata" (merge (pick $monitor "labels") $context) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "krakend-cluster.selector" $context | nindent 6 }}
      krakend-cluster/metrics: "true"
  endpoints:
    - interval: {{ $monitor.interval }}
      # The job names that the shipped alerts and dashboard use.
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
      {{- if eq $component "manager" }}
      port: https
      scheme: https
      {{- $secret := include "krakend-cluster.secretName" (dict "root" $ "key" "metrics") }}
      {{- if and (get $.Values.managers.settings "https_certificate_file") (not $monitor.tlsConfig) }}
      {{- fail "managers with their own certificate need its CA in serviceMonitor.tlsConfig" }}
      {{- end }}
      authorization:
        credentials: {name: {{ $secret | quote }}, key: token}
      {{- /* Prometheus dials a pod's address, and every generated certificate is valid for this name. */}}
      tlsConfig: {{ $monitor.tlsConfig | default (dict "serverName" "localhost" "ca" (dict "secret" (dict "name" $secret "key" "ca.crt"))) | toJson }}
      {{- else }}
      port: metrics
      {{- end }}
{{- end }}
{{- end }}

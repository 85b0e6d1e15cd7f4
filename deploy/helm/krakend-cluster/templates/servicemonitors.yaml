{{- if .Values.serviceMonitor.enabled }}
{{- $monitor := .Values.serviceMonitor }}
{{- $gateways := dict "root" . "component" "gateway" }}
# Apart from the fleets' Services, which may be load balancers.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "krakend.name" . }}-metrics
  {{- include "krakend.metadata" $gateways | nindent 2 }}
    krakend-cluster/metrics: "true"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "krakend.selector" $gateways | nindent 4 }}
  ports:
    - {name: metrics, port: 7080, targetPort: metrics}
{{- range $component, $job := dict "manager" "krakend-managers" "gateway" "krakend-nodes" }}
{{- $context := dict "root" $ "component" $component }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "krakend.name" $ }}-{{ $component }}
  {{- include "krakend.metadata" $context | nindent 2 }}
    {{- with $monitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "krakend.selector" $context | nindent 6 }}
      krakend-cluster/metrics: "true"
  endpoints:
    - interval: {{ $monitor.interval }}
      # The job names that the shipped alerts and dashboard use.
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
      {{- if eq $component "manager" }}
      port: https
      scheme: https
      tlsConfig: {{ $monitor.tlsConfig | default (dict "insecureSkipVerify" true) | toJson }}
      {{- else }}
      port: metrics
      {{- end }}
{{- end }}
{{- end }}

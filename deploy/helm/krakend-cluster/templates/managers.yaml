{{- if not .Values.externalManagers }}
{{- $values := .Values.managers }}
{{- $name := printf "%s-manager" (include "krakend-cluster.name" .) }}
{{- $context := dict "root" . "component" "manager" "name" $name "values" $values }}
{{- $container := dict "root" . "image" $values.image "resources" $values.resources }}
{{- /* Below the volume's root, which belongs to root and may hold lost+found. */}}
{{- $dataDir := "/var/lib/krakend-cluster-manager/data" }}
{{- $settings := dict
  "data_dir" $dataDir
  "advertise" (printf "$(POD_NAME).%s" (include "krakend-cluster.peersHost" .))
  "peers" (include "krakend-cluster.managerAddresses" (dict "root" . "format" "%s:7001"))
  "bootstrap_expect" $values.replicas
  "https" "auto"
  "secret_file" "/run/secrets/krakend/manager/group-secret"
  "admin_token_file" "/run/secrets/krakend/manager/admin-token"
  "join_secret_file" "/run/secrets/krakend/join"
  "fleet_token_file" "/run/secrets/krakend/fleet-tokens"
}}
{{- if .Values.existingSecret.license }}
{{- $_ := set $settings "license_file" "/run/secrets/krakend/license/license" }}
{{- end }}
{{- if $values.backups.enabled }}
{{- $_ := merge $settings (dict "backup_dir" "/var/backups/krakend" "backup_every" $values.backups.every "backup_keep" $values.backups.keep) }}
{{- with $values.backups.recipients }}
{{- $_ := set $settings "backup_recipients" . }}
{{- end }}
{{- end }}
{{- if .Values.serviceMonitor.enabled }}
{{- $_ := set $settings "metrics_token_file" "/run/secrets/krakend/metrics/token" }}
{{- end }}
{{- /* Otherwise a manager listens with the cluster's primary family alone. */}}
{{- $service := $values.service | default dict }}
{{- if or (has "IPv6" ($service.ipFamilies | default list)) (hasSuffix "DualStack" ($service.ipFamilyPolicy | default "")) }}
{{- $_ := set $settings "listen_http" "[::]:9897" }}
{{- end }}
{{- $secrets := list "manager" "join" "fleetTokens" }}
{{- if .Values.existingSecret.license }}{{ $secrets = append $secrets "license" }}{{ end }}
{{- if .Values.serviceMonitor.enabled }}{{ $secrets = append $secrets "metrics" }}{{ end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "krakend-cluster.metadata" (merge (pick $values "labels" "annotations") $context) | nindent 2 }}
spec:
  replicas: {{ $values.replicas }}
  serviceName: {{ $name }}-peers
  # A manager is ready only once it votes, which needs the others to run.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "krakend-cluster.selector" $context | nindent 6 }}
  template:
    metadata:
      {{- include "krakend-cluster.podMetadata" $context | nindent 6 }}
    spec:
      {{- include "krakend-cluster.pod" $context | nindent 6 }}
      {{- include "krakend-cluster.topologySpread" $context | nindent 6 }}
      {{- include "krakend-cluster.podServiceAccount" $context | nindent 6 }}
      {{- $env := include "krakend-cluster.settingsEnv" (dict "prefix" "KRAKEND_CM" "defaults" $settings "overrides" $values.settings) }}
      {{- if or $values.restore $values.extraInitContainers }}
      initContainers:
        {{- with $values.extraInitContainers }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- end }}
      {{- if $values.restore }}
        - name: restore
          {{- include "krakend-cluster.container" $container | nindent 10 }}
          command: [restore, --wait]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- $env | trim | nindent 12 }}
            {{- with $values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with $values.extraEnvFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - {name: restore-script, mountPath: /usr/local/bin, readOnly: true}
            - {name: restore-state, mountPath: /tmp}
            {{- include "krakend-cluster.managerMounts" (dict "values" $values "secrets" $secrets) | nindent 12 }}
      {{- end }}
      containers:
        - name: manager
          {{- include "krakend-cluster.container" $container | nindent 10 }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- $env | trim | nindent 12 }}
            # For commands run by `kubectl exec`.
            - {name: KRAKEND_CM_SERVER, value: "https://localhost:9897"}
            - {name: KRAKEND_CM_CA_FILE, value: {{ $dataDir }}/https-ca.pem}
            - {name: KRAKEND_CM_TOKEN_FILE, value: /run/secrets/krakend/manager/admin-token}
            {{- with $values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with $values.extraEnvFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: https, containerPort: 9897}
            - {name: nodes, containerPort: 7000}
            - {name: gossip, containerPort: 7000, protocol: UDP}
            - {name: raft, containerPort: 7001}
            {{- include "krakend-cluster.extraContainerPorts" $values | trim | nindent 12 }}
          # Loading a large state can take minutes.
          startupProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: https, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
          volumeMounts:
            {{- include "krakend-cluster.managerMounts" (dict "values" $values "secrets" $secrets) | nindent 12 }}
        {{- with $values.extraContainers }}{{ toYaml . | nindent 8 }}{{ end }}
      volumes:
        # Whole Secrets, so that a new fleet or a rotation reaches running managers.
        {{- range $secrets }}
        - name: {{ kebabcase . }}
          secret:
            secretName: {{ include "krakend-cluster.secretName" (dict "root" $ "key" .) }}
            defaultMode: 288 # 0440
            # Without fleets these two do not exist yet.
            optional: {{ has . (list "join" "fleetTokens") }}
        {{- end }}
        {{- if and $values.backups.enabled $values.backups.existingClaim }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ $values.backups.existingClaim | quote }}}
        {{- end }}
        {{- if $values.restore }}
        - name: restore-script
          configMap:
            name: {{ $name }}-restore
            defaultMode: 365 # 0555
        - name: restore-state
          emptyDir: {}
        {{- end }}
        {{- with $values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    {{- $claims := dict "data" $values.persistence }}
    {{- if and $values.backups.enabled (not $values.backups.existingClaim) }}
    {{- $_ := set $claims "backups" $values.backups }}
    {{- end }}
    {{- range $claim, $storage := $claims }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: {{ $claim }}
        annotations:
          # Claim templates are immutable, so Kubernetes refuses an upgrade that could scale the quorum away.
          krakend-cluster/managers: {{ $values.replicas | quote }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $storage.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ $storage.size | quote }}}
    {{- end }}
---
# Includes managers that are not ready: they need each other to form the group, and nodes need them while there is no quorum.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  {{- include "krakend-cluster.metadata" (merge (dict "labels" (dict "krakend-cluster/metrics" "true")) $context) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "krakend-cluster.selector" $context | nindent 4 }}
  ports:
    - {name: https, port: 9897, targetPort: https}
    - {name: nodes, port: 7000, targetPort: nodes}
    - {name: raft, port: 7001, targetPort: raft}
{{- include "krakend-cluster.service" (merge (dict "portName" "https" "defaultPort" 9897) $context) }}
{{- $nodeService := $values.nodeService | default dict }}
{{- if $nodeService.enabled }}
{{- /* Any ready manager will do: a follower relays to the leader. */}}
{{- $exposed := dict "service" (merge (omit $nodeService "enabled") (dict "type" "LoadBalancer")) }}
{{- include "krakend-cluster.service" (dict "root" . "component" "manager" "name" (printf "%s-nodes" $name) "values" $exposed "portName" "nodes" "defaultPort" 7000) }}
{{- end }}
{{- include "krakend-cluster.serviceAccount" $context }}
{{- include "krakend-cluster.podDisruptionBudget" $context }}
{{- if $values.restore }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-restore
  {{- include "krakend-cluster.metadata" $context | nindent 2 }}
data:
  restore: {{ .Files.Get "files/restore.sh" | quote }}
{{- end }}
{{- end }}

{{- define "krakend-cluster.managerMounts" -}}
- {name: data, mountPath: /var/lib/krakend-cluster-manager}
{{- if .values.backups.enabled }}
- {name: backups, mountPath: /var/backups/krakend}
{{- end }}
{{- range .secrets }}
- {name: {{ kebabcase . }}, mountPath: /run/secrets/krakend/{{ kebabcase . }}, readOnly: true}
{{- end }}
{{- with .values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

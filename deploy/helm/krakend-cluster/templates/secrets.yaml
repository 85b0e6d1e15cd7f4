{{- /* Templates generate no secret: Argo CD renders them at every sync. A Job does, and its Secrets outlive the release. */}}
{{- $fleets := include "krakend-cluster.fleets" . | fromYaml | keys | sortAlpha }}
{{- $missing := dict }}
{{- range $key, $entries := dict "manager" (list "group-secret" "admin-token") "join" $fleets "fleetTokens" $fleets }}
{{- if and $entries (not (get $.Values.existingSecret $key)) }}
{{- $_ := set $missing $key $entries }}
{{- end }}
{{- end }}
{{- if and .Values.serviceMonitor.enabled (not .Values.existingSecret.metrics) }}
{{- $_ := set $missing "metrics" (list "token" (printf "--https-ca-from=%s" (include "krakend-cluster.secretName" (dict "root" . "key" "manager")))) }}
{{- end }}
{{- if .Values.externalManagers }}
{{- if hasKey $missing "join" }}
{{- fail "externalManagers needs existingSecret.join: a Secret with each fleet's key from the managers' join Secret" }}
{{- end }}
{{- else if $missing }}
{{- $name := printf "%s-create-secrets" (include "krakend-cluster.name" .) }}
{{- $context := dict "root" . "component" "create-secrets" "name" $name "values" .Values.jobs }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "krakend-cluster.secretsHook" (set $context "weight" "-3") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "krakend-cluster.secretsHook" (set $context "weight" "-3") | nindent 2 }}
rules:
  # RBAC cannot limit `create` by name.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, patch]
    resourceNames:
      {{- range $key, $_ := $missing }}
      - {{ include "krakend-cluster.secretName" (dict "root" $ "key" $key) }}
      {{- end }}
  {{- if hasKey $missing "metrics" }}
  # The CA derives from the group secret.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get]
    resourceNames: [{{ include "krakend-cluster.secretName" (dict "root" . "key" "manager") }}]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "krakend-cluster.secretsHook" (set $context "weight" "-2") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "krakend-cluster.secretsHook" (set $context "weight" "-1") | nindent 2 }}
spec:
  backoffLimit: 3
  template:
    metadata:
      {{- include "krakend-cluster.podMetadata" $context | nindent 6 }}
    spec:
      {{- include "krakend-cluster.pod" $context | nindent 6 }}
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      containers:
        {{- range $key, $entries := $missing }}
        - name: {{ kebabcase $key }}
          {{- include "krakend-cluster.container" (dict "root" $ "image" $.Values.managers.image "resources" $.Values.jobs.resources) | nindent 10 }}
          args: {{ concat (list "kubernetes-secret" (include "krakend-cluster.secretName" (dict "root" $ "key" $key))) $entries | toJson }}
          terminationMessagePolicy: FallbackToLogsOnError
        {{- end }}
{{- end }}

{{- define "krakend-cluster.secretsHook" -}}
{{- $annotations := dict
  "helm.sh/hook" "pre-install,pre-upgrade"
  "helm.sh/hook-weight" .weight
  "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded"
-}}
name: {{ .name }}
{{ include "krakend-cluster.metadata" (merge (dict "annotations" $annotations) .) }}
{{- end }}

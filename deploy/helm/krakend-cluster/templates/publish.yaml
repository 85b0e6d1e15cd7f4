{{- range $fleet, $values := include "krakend.fleets" . | fromYaml }}
{{- if or $values.config $values.existingConfigMap }}
{{- $prefix := include "krakend.name" $ }}
{{- $context := dict "root" $ "component" "publish" "fleet" $fleet "values" $.Values.jobs }}
{{- $source := dict "name" $values.existingConfigMap }}
{{- if $values.config }}
{{- $text := kindIs "string" $values.config | ternary $values.config (toPrettyJson $values.config) }}
{{- $data := dict }}
{{- $items := list }}
{{- range $path, $content := merge (dict $values.configName $text) $values.files }}
{{- /* A key cannot hold a slash. */}}
{{- $key := replace "/" "__" $path }}
{{- if hasKey $data $key }}
{{- fail (printf "fleets.%s: two files would share the key %s, because a slash becomes __: rename one" $fleet $key) }}
{{- end }}
{{- $_ := set $data $key $content }}
{{- $items = append $items (dict "key" $key "path" $path) }}
{{- end }}
{{- /* Named after its content, so that no Job mounts a kubelet's cached copy of the previous one. */}}
{{- $source = dict "name" (printf "%s-config-%s-%s" $prefix $fleet (toJson $data | sha256sum | trunc 8)) "items" $items }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $source.name }}
  {{- include "krakend.metadata" $context | nindent 2 }}
data: {{- toYaml $data | nindent 2 }}
{{- end }}
{{- $job := merge (dict "source" $source "publishArgs" $values.publishArgs) $context }}
{{- $first := include "krakend.publishPod" (set $job "args" (list "--if-empty" "--message=First version, from Helm")) }}
---
# Not a hook: post-install hooks wait for ready pods, and no pod is ready before the fleet has a version.
# A Job's pod template is immutable, so the name changes with it.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $prefix }}-first-{{ $fleet }}-{{ sha256sum $first | trunc 8 }}
  {{- include "krakend.metadata" $context | nindent 2 }}
spec:
  template: {{- $first | nindent 4 }}
{{- $rollout := $values.rollout }}
{{- $args := list "--if-changed" "--wait" "--message=From Helm" }}
{{- $declared := dig "fleets" $fleet dict $.Values.installation | default dict }}
{{- if not (or $rollout.usePolicy (hasKey $declared "policy")) }}
{{- $args = concat $args (list
  (printf "--canary=%v" $rollout.canary)
  (printf "--batches=%v" $rollout.batches)
  (printf "--verify=%s" $rollout.verify)
  (printf "--node-deadline=%s" $rollout.nodeDeadline)
  (printf "--when-quiet=%s" $rollout.whenQuiet)
  (printf "--on-failure=%s" $rollout.onFailure)
  (printf "--approval=%t" $rollout.approval)
) }}
{{- end }}
{{- if and $.Values.managers.restore $.Release.IsInstall }}
---
# Uninstalling leaves hooks behind. One that still waits for the managers would publish over the backup, so this Job replaces it.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $prefix }}-publish-{{ $fleet }}
  {{- include "krakend.metadata" $context | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  template:
    metadata:
      {{- include "krakend.podMetadata" $context | nindent 6 }}
    spec:
      {{- include "krakend.pod" $context | nindent 6 }}
      restartPolicy: Never
      automountServiceAccountToken: false
      containers:
        - name: nothing
          {{- include "krakend.container" (dict "root" $ "image" $.Values.managers.image "resources" $.Values.jobs.resources) | nindent 10 }}
          args: [--version]
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $prefix }}-publish-{{ $fleet }}
  {{- include "krakend.metadata" $context | nindent 2 }}
  annotations:
    # An installation may resume a group that serves other content. One from a backup keeps the backup's.
    helm.sh/hook: {{ $.Values.managers.restore | ternary "" "post-install," }}post-upgrade,post-rollback
    # A failed Job stays for its log.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # A failed rollout is final. An evicted pod is replaced, and follows the same rollout.
  backoffLimit: 0
  podFailurePolicy:
    rules:
      - action: Ignore
        onPodConditions: [{type: DisruptionTarget, status: "True"}]
  template: {{- include "krakend.publishPod" (set $job "args" $args) | nindent 4 }}
{{- end }}
{{- end }}

{{/* A pod that runs `config publish`. Takes the selector's arguments, values, source (a ConfigMap volume), args and publishArgs. */}}
{{- define "krakend.publishPod" -}}
{{- $args := concat (list "config" "publish" "/etc/krakend" (printf "--fleet=%s" .fleet)) .args .publishArgs -}}
{{- $token := include "krakend.fleetSecretSource" (dict "root" .root "key" "fleetTokens" "fleet" .fleet "path" "token") -}}
{{- include "krakend.clientPod" (merge (dict "args" $args "token" $token "joinFleet" .fleet "container" "publish") (omit . "args")) -}}
{{- end }}

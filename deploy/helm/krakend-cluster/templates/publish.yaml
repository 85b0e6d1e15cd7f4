{{- include "krakend-cluster.serviceAccount" (dict "root" . "component" "publish" "name" (printf "%s-jobs" (include "krakend-cluster.name" .)) "values" .Values.jobs) }}
{{- range $fleet, $values := include "krakend-cluster.fleets" . | fromYaml }}
{{- if or $values.config $values.existingConfigMap }}
{{- $prefix := include "krakend-cluster.name" $ }}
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
{{- if gt (values $data | join "" | len) 1048576 }}
{{- fail (printf "fleets.%s: config and files have more than the 1 MiB of a ConfigMap: leave them out, and publish with krakendctl" $fleet) }}
{{- end }}
{{- /* Named after its content, so that no Job mounts a kubelet's cached copy of the previous one. */}}
{{- $source = dict "name" (printf "%s-config-%s-%s" $prefix $fleet (toJson $data | sha256sum | trunc 8)) "items" $items }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $source.name }}
  {{- include "krakend-cluster.metadata" $context | nindent 2 }}
data: {{- toYaml $data | nindent 2 }}
{{- end }}
{{- $hookName := printf "%s-publish-%s" $prefix $fleet }}
{{- if $.Values.managers.restore }}
---
# Nothing is published while managers.restore is set, also not by an upgrade: Argo CD cannot tell one from the installation.
{{ include "krakend-cluster.replaceLeftoverHook" (merge (dict "name" $hookName) $context) }}
{{- else }}
{{- $rollout := $values.rollout }}
{{- $timeout := int ($rollout.timeoutSeconds | default 1500) }}
{{- $flags := list }}
{{- $declared := dig "fleets" $fleet dict $.Values.installation | default dict }}
{{- if not (or $rollout.usePolicy (hasKey $declared "policy")) }}
{{- $flags = list
  (printf "--canary=%v" $rollout.canary)
  (printf "--batches=%v" $rollout.batches)
  (printf "--verify=%s" $rollout.verify)
  (printf "--node-deadline=%s" $rollout.nodeDeadline)
  (printf "--when-quiet=%s" $rollout.whenQuiet)
  (printf "--on-failure=%s" $rollout.onFailure)
  (printf "--approval=%t" $rollout.approval)
}}
{{- end }}
{{- $newPods := "" }}
{{- if or $values.replicas $values.autoscaling.enabled }}
{{- $gateway := dict "root" $ "component" "gateway" "fleet" $fleet "name" (printf "%s-gateway-%s" $prefix $fleet) "values" $values }}
{{- $newPods = printf "%s.%s.svc.%s" (include "krakend-cluster.newPodsService" $gateway) $.Release.Namespace $.Values.clusterDomain }}
{{- end }}
{{- $env := dict "FLEET" $fleet "ROLLOUT_FLAGS" (join "\n" $flags) "NEW_PODS" $newPods "TIMEOUT_S" $timeout }}
{{- $job := merge (dict "source" $source "publishArgs" $values.publishArgs "env" $env) $context }}
{{- $start := include "krakend-cluster.publishPod" (set $job "mode" "start") }}
---
# Not a hook: hooks after an upgrade wait for ready pods, and no pod is ready without a version that it can run.
# It must run at every upgrade. A Job is immutable, so Helm and Flux get a new name, and Argo CD, whose revision is always 1, replaces it.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $prefix }}-start-{{ $fleet }}-{{ print $start $.Release.Revision | sha256sum | trunc 8 }}
  {{- include "krakend-cluster.metadata" (merge (dict "annotations" (dict "argocd.argoproj.io/sync-options" "Force=true,Replace=true")) $context) | nindent 2 }}
spec:
  # A failed rollout is final. Other errors are retried, because the managers may still be starting.
  podFailurePolicy:
    rules:
      - action: Ignore
        onPodConditions: [{type: DisruptionTarget, status: "True"}]
      - action: FailJob
        onExitCodes: {containerName: publish, operator: In, values: [3]}
        # The schema of Kubernetes 1.27 requires the key.
        onPodConditions: []
  template: {{- $start | nindent 4 }}
---
# Also after an installation, which may resume a group that serves other content.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $hookName }}
  {{- include "krakend-cluster.metadata" (merge (dict "annotations" (include "krakend-cluster.postHook" $ | fromYaml)) $context) | nindent 2 }}
spec:
  # A failed rollout is final. An evicted pod is replaced, and follows the same rollout.
  backoffLimit: 0
  # Argo CD syncs no later commit while a hook runs. The margin is for a pod that cannot start or reach the managers.
  activeDeadlineSeconds: {{ add $timeout 600 }}
  podFailurePolicy:
    rules:
      - action: Ignore
        onPodConditions: [{type: DisruptionTarget, status: "True"}]
  template: {{- include "krakend-cluster.publishPod" (set $job "mode" "finish") | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}

{{/* A pod that runs files/publish.sh. Takes the selector's arguments, values, source (a ConfigMap volume), mode, env and publishArgs. */}}
{{- define "krakend-cluster.publishPod" -}}
{{- $pod := dict
  "container" "publish"
  "script" (.root.Files.Get "files/publish.sh")
  "args" (prepend .publishArgs .mode)
  "token" (include "krakend-cluster.fleetSecretSource" (dict "root" .root "key" "fleetTokens" "fleet" .fleet "path" "token"))
  "joinFleet" .fleet
  "podLabels" (dict "krakend-cluster/job" .mode)
-}}
{{- include "krakend-cluster.clientPod" (merge $pod .) -}}
{{- end }}

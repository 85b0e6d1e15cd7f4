{{/*
A pod that runs one command against the managers. Takes the selector's arguments, values, container (its name), args, source (the
ConfigMap volume for /etc/krakend), token (a projected source), joinFleet (any fleet), and optionally envSecret.
*/}}
{{- define "krakend.clientPod" -}}
{{- $container := dict "root" .root "image" .root.Values.managers.image "resources" .values.resources -}}
metadata:
  {{- include "krakend.podMetadata" . | nindent 2 }}
spec:
  {{- include "krakend.pod" . | nindent 2 }}
  restartPolicy: Never
  # As process 1 the command ignores SIGTERM, and a deleted Job must not publish half a minute later.
  terminationGracePeriodSeconds: 1
  automountServiceAccountToken: false
  initContainers:
    # The join secret authenticates the manager that sends the CA certificate.
    - name: fetch-ca
      {{- include "krakend.container" $container | nindent 6 }}
      args:
        - https-ca
        - --seed={{ include "krakend.peersHost" .root }}:7000
        - --join-secret-file=/run/secrets/krakend/join-secret
        - --file=/tmp/https-ca.pem
      volumeMounts:
        - {name: secrets, mountPath: /run/secrets/krakend, readOnly: true}
        - {name: tmp, mountPath: /tmp}
  containers:
    - name: {{ .container }}
      {{- include "krakend.container" $container | nindent 6 }}
      args: {{- toYaml .args | nindent 8 }}
      env:
        - name: KRAKEND_CM_SERVER
          value: {{ include "krakend.managerAddresses" (dict "root" .root "format" "https://%s:9897") }}
        - {name: KRAKEND_CM_CA_FILE, value: /tmp/https-ca.pem}
        - {name: KRAKEND_CM_TOKEN_FILE, value: /run/secrets/krakend/token}
        # An admission controller may add proxy variables to every pod.
        - {name: NO_PROXY, value: "*"}
      {{- with .envSecret }}
      envFrom: [{secretRef: {name: {{ . | quote }}}}]
      {{- end }}
      terminationMessagePolicy: FallbackToLogsOnError
      volumeMounts:
        - {name: config, mountPath: /etc/krakend, readOnly: true}
        - {name: secrets, mountPath: /run/secrets/krakend, readOnly: true}
        - {name: tmp, mountPath: /tmp}
  volumes:
    - name: config
      configMap: {{- toYaml .source | nindent 8 }}
    - name: secrets
      projected:
        defaultMode: 288 # 0440
        sources:
          - {{ include "krakend.fleetSecretSource" (dict "root" .root "key" "join" "fleet" .joinFleet "path" "join-secret") | indent 12 | trim }}
          - {{ .token | indent 12 | trim }}
    - name: tmp
      emptyDir: {}
{{- end }}

# One Deployment of gateways for each fleet, by name. Each fleet takes every key of fleetDefaults, and needs a configuration:
#
#   fleets:
#     default:
#       config: {version: 3, endpoints: [...]}
#       replicas: 3
fleets: {}

# What `krakend-cluster-manager apply` takes: policies, destinations and sign-in. A Job applies it after each installation and upgrade.
#
#   installation:
#     fleets:
#       default: {policy: {recommended: true}, enforcement: {}}
#     destinations:
#       on-call: {format: slack, url: "${env:SLACK_URL}"}
installation: {}
# Also delete what `installation` lacks.
pruneInstallation: false

# Installs gateways alone. They join the managers at these addresses, such as [managers.example.org:7000], and need existingSecret.join.
# The release that has the managers exposes them with managers.nodeService, and publishes the configurations.
externalManagers: []

# Prefix of all object names. Default: the release's name.
fullnameOverride: ""
clusterDomain: cluster.local
# For a parent chart's `condition`. This chart ignores it.
enabled: true
# Labels of all objects and pods, and annotations of all objects. Selectors never include them.
commonLabels: {}
commonAnnotations: {}
# Leaves the user and group ids to OpenShift, which assigns them from the project's range.
openshift: false
# More manifests, as objects or text. Each is rendered as a template.
extraObjects: []

image:
  # Where you pushed the two images, with any path. Empty: global.imageRegistry, or else they are already on the machines.
  registry: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Empty: global.imagePullSecrets.
  pullSecrets: []

# Names of Secrets that you provide. A Job creates the others before an installation or upgrade, and never changes a key.
existingSecret:
  # Keys: group-secret (64 hex digits) and admin-token (at least 32 characters).
  manager: ""
  # One key for each fleet, named after it: the secret with which its pods join (at least 32 characters).
  join: ""
  # One key for each fleet, named after it: the token with which its Job publishes (at least 32 characters).
  fleetTokens: ""
  # With serviceMonitor. Keys: token (at least 32 characters) and ca.crt (a manager's https-ca.pem).
  metrics: ""
  # Key: license. Never generated; three nodes run without one.
  license: ""
  # One key for each ${env:NAME} of `installation`. Never generated.
  installation: ""

managers:
  # Fixed at the installation.
  replicas: 3
  image:
    repository: krakend-cluster-manager
    # Default: image.tag. Set it to upgrade the managers before the gateways.
    tag: ""
    # sha256:..., which takes precedence over the tag. The Jobs use this image too.
    digest: ""
  # Any setting of `krakend-cluster-manager --help`, such as `log_format: json`.
  settings: {}
  persistence:
    size: 8Gi
    # Empty: the cluster's default.
    storageClass: ""
  backups:
    enabled: true
    every: 1h
    keep: 24
    # Public keys from age-keygen. With any, the backups are encrypted, and the managers cannot read them.
    recipients: []
    # Each manager gets a volume for the backups that it writes while it leads.
    size: 8Gi
    storageClass: ""
    # A ReadWriteMany claim that all managers share instead.
    existingClaim: ""
  # The first manager waits for a backup instead of forming a new group. While this is set, no Job publishes or applies anything.
  restore: false
  # A manager shortens its history to fit the memory limit. This one leaves room for the larger state of release 0.2 during its upgrade.
  resources:
    requests: {cpu: 100m, memory: 1Gi}
    limits: {memory: 1536Mi}
  podDisruptionBudget:
    enabled: true
    maxUnavailable: 1
  # Empty: spread over zones and machines where possible.
  topologySpreadConstraints: []
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  runtimeClassName: ""
  schedulerName: ""
  dnsConfig: {}
  hostAliases: []
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  extraEnvFrom: []
  extraVolumes: []
  extraVolumeMounts: []
  extraContainers: []
  extraInitContainers: []
  # As for a fleet. Without `from`, a port admits the release's pods and networkPolicy.apiFrom.
  extraPorts: []
  # Of the StatefulSet.
  labels: {}
  annotations: {}
  serviceAccount:
    # Without create or a name, pods use the namespace's default account.
    create: false
    name: ""
    labels: {}
    annotations: {}
    automountToken: false
  # For the API and the dashboard. Takes the same keys as a fleet's.
  service:
    type: ClusterIP
    port: 9897
  # One TCP address for gateways outside this cluster. Takes the same keys as a fleet's Service.
  nodeService:
    enabled: false
    type: LoadBalancer
    port: 7000

fleetDefaults:
  # KrakenD's configuration, as an object or as text (--set-file).
  config: ""
  # Its file name, which selects the format: krakend.json, .yml, .yaml, .toml, or .tmpl for a template.
  configName: krakend.json
  # Files that it refers to, by relative path, such as lua/sign.lua or settings/service.json.
  files: {}
  # Instead of the three above: a ConfigMap whose keys are the files, krakend.json among them.
  existingConfigMap: ""
  # How `helm upgrade` and `helm rollback` roll a changed configuration out; flags of `config publish`.
  rollout:
    # Follow the fleet's policy instead of the values below. Implied if `installation` has a policy for the fleet.
    usePolicy: false
    canary: 1
    batches: rest
    verify: 1m
    nodeDeadline: 1m
    whenQuiet: proceed
    onFailure: roll-back
    approval: false
    # The Job fails if the rollout has not ended by then, for example because it waits for approval. The rollout goes on.
    timeoutSeconds: 1500
  # More flags for every publication, such as --variables, or --expect=removed:/old for an intended change.
  publishArgs: []

  replicas: 3
  autoscaling:
    enabled: false
    minReplicas: 3
    maxReplicas: 10
    targetCPUUtilizationPercentage: 70
    behavior: {}
  image:
    repository: krakend-node
    # Default: image.tag.
    tag: ""
    # sha256:..., which takes precedence over the tag.
    digest: ""
  # Any setting of `krakend-node --help`, such as `variables: {ORDERS_HOST: "http://orders"}`.
  settings: {}
  # A Secret with one key for each ${secret:NAME} of the configuration.
  variablesSecret: ""
  # At least shutdown_delay_s (5) + shutdown_grace_s (30) + 25.
  terminationGracePeriodSeconds: 60
  # Also takes nodePort, appProtocol, clusterIP, externalIPs, externalTrafficPolicy, internalTrafficPolicy, healthCheckNodePort,
  # trafficDistribution, loadBalancerClass, loadBalancerIP, loadBalancerSourceRanges, allocateLoadBalancerNodePorts, sessionAffinity,
  # sessionAffinityConfig, ipFamilyPolicy and ipFamilies. With the type LoadBalancer, externalTrafficPolicy defaults to Local,
  # which preserves the clients' addresses.
  service:
    type: ClusterIP
    port: 80
    labels: {}
    annotations: {}
  ingress:
    enabled: false
    className: ""
    labels: {}
    annotations: {}
    hosts: []
    # As in the Ingress: [{hosts: [...], secretName: ...}]
    tls: []
  # An OpenShift Route.
  route:
    enabled: false
    # Empty: OpenShift chooses one.
    host: ""
    # As in the Route: {termination: edge}
    tls: {}
    labels: {}
    annotations: {}
  # Without a CPU limit, it starts a thread for each core of the machine, unless you set `settings.threads`.
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  # Where `resources` has no memory limit, it is this or twice the request, whichever is more. Empty: none.
  # A gateway fits its buffers and caches to its limit.
  defaultMemoryLimit: 1Gi
  podDisruptionBudget:
    enabled: true
    maxUnavailable: 1
  # Empty: spread over zones and machines where possible.
  topologySpreadConstraints: []
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  runtimeClassName: ""
  schedulerName: ""
  dnsConfig: {}
  hostAliases: []
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  extraEnvFrom: []
  extraVolumes: []
  extraVolumeMounts: []
  extraContainers: []
  extraInitContainers: []
  # Ports that the configuration or an extra container opens. The network policy admits `from`, or else networkPolicy.gatewayFrom.
  # With servicePort, the fleet's Service has the port too:
  #
  #   - {name: exporter, containerPort: 9090, protocol: TCP, servicePort: 9090, from: [{namespaceSelector: {}}]}
  extraPorts: []
  lifecycle: {}
  # Of the Deployment, which also takes minReadySeconds and revisionHistoryLimit.
  labels: {}
  annotations: {}
  serviceAccount:
    # Without create or a name, pods use the namespace's default account.
    create: false
    name: ""
    labels: {}
    annotations: {}
    automountToken: false

# The Jobs that create secrets and publish configurations.
jobs:
  resources:
    requests: {cpu: 10m, memory: 64Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  runtimeClassName: ""
  schedulerName: ""
  dnsConfig: {}
  hostAliases: []
  podAnnotations: {}
  podLabels: {}
  # The rest is only for the Jobs that publish and apply. The one that creates secrets has an account of its own.
  extraEnv: []
  extraEnvFrom: []
  extraVolumes: []
  extraVolumeMounts: []
  serviceAccount:
    # Without create or a name, pods use the namespace's default account.
    create: false
    name: ""
    labels: {}
    annotations: {}
    automountToken: false

# Of all pods. They meet the Pod Security Standard "restricted".
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# Limits incoming traffic. The release's pods reach each other; the lists add NetworkPolicy peers.
networkPolicy:
  enabled: true
  # Clients of the gateways. Empty: everybody.
  gatewayFrom: []
  # Callers of the managers' API and dashboard. `kubectl exec` and `port-forward` need no entry.
  apiFrom: []
  # Gateways that come through managers.nodeService. Empty: everybody.
  nodesFrom: []
  # Prometheus, if serviceMonitor is enabled.
  monitoringFrom:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}

# For the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
  # For scraping the managers. Empty: the group's own CA is trusted.
  tlsConfig: {}

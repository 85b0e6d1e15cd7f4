# The defaults of chart 0.4.0, which `helm upgrade --reuse-values` carries over.
fleets: {}
installation: {}
pruneInstallation: false
externalManagers: []
fullnameOverride: ""
clusterDomain: cluster.local
enabled: true
commonLabels: {}
commonAnnotations: {}
openshift: false
extraObjects: []
image:
  registry: ""
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
existingSecret:
  manager: ""
  join: ""
  fleetTokens: ""
  license: ""
  installation: ""
managers:
  replicas: 3
  image:
    repository: krakend-cluster-manager
    tag: ""
    digest: ""
  settings: {}
  persistence:
    size: 8Gi
    storageClass: ""
  backups:
    enabled: true
    every: 1h
    keep: 24
    recipients: []
    size: 8Gi
    storageClass: ""
    existingClaim: ""
  restore: false
  resources:
    requests: {cpu: 100m, memory: 1Gi}
    limits: {memory: 1536Mi}
  podDisruptionBudget:
    enabled: true
    maxUnavailable: 1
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
  extraPorts: []
  labels: {}
  annotations: {}
  serviceAccount:
    create: false
    name: ""
    labels: {}
    annotations: {}
    automountToken: false
  service:
    type: ClusterIP
    port: 9897
  nodeService:
    enabled: false
    type: LoadBalancer
    port: 7000
fleetDefaults:
  config: ""
  configName: krakend.json
  files: {}
  existingConfigMap: ""
  rollout:
    usePolicy: false
    canary: 1
    batches: rest
    verify: 1m
    nodeDeadline: 1m
    whenQuiet: proceed
    onFailure: roll-back
    approval: false
    timeoutSeconds: 1500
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
    tag: ""
    digest: ""
  settings: {}
  variablesSecret: ""
  terminationGracePeriodSeconds: 60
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
    tls: []
  route:
    enabled: false
    host: ""
    tls: {}
    labels: {}
    annotations: {}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  podDisruptionBudget:
    enabled: true
    maxUnavailable: 1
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
  extraPorts: []
  lifecycle: {}
  labels: {}
  annotations: {}
  serviceAccount:
    create: false
    name: ""
    labels: {}
    annotations: {}
    automountToken: false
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
  extraEnv: []
  extraEnvFrom: []
  extraVolumes: []
  extraVolumeMounts: []
  serviceAccount:
    create: false
    name: ""
    labels: {}
    annotations: {}
    automountToken: false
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
networkPolicy:
  enabled: true
  gatewayFrom: []
  apiFrom: []
  nodesFrom: []
  monitoringFrom:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
  tlsConfig: {}

# Turns on every optional part of the templates.
fullnameOverride: edge
image:
  registry: registry.example.org/gateways
  tag: "1.0"
  pullSecrets: [{name: registry}]
existingSecret: {manager: own-manager, license: own-license, installation: own-hooks}
managers:
  replicas: 5
  restore: true
  settings: {log_format: json, statistics_max_bytes: 1000000000, trusted_proxies: [10.0.0.0/8, 192.168.0.0/16]}
  persistence: {storageClass: fast}
  backups: {existingClaim: backups}
  nodeSelector: {pool: control}
  tolerations: [{key: control, operator: Exists}]
  priorityClassName: high
  podLabels: {team: edge}
  podAnnotations: {example.org/note: text}
  extraEnv: [{name: TZ, value: UTC}]
  extraVolumes: [{name: influx, secret: {secretName: influx}}]
  extraVolumeMounts: [{name: influx, mountPath: /etc/influx}]
fleets:
  shop:
    config: '{"version": 3, "timeout": {{ marshal .service.timeout }}}'
    configName: krakend.tmpl
    files:
      settings/service.json: '{"timeout": "3s"}'
    rollout: {canary: 10%, batches: "25%,50%", verify: 10m, approval: true}
    publishArgs: [--variables]
    settings: {variables: {ORDERS_HOST: "http://orders", REGIONS: "eu,us"}, ephemeral: false}
    variablesSecret: shop-variables
    autoscaling: {enabled: true}
    service: {type: LoadBalancer, annotations: {example.org/note: text}}
    ingress:
      enabled: true
      className: nginx
      hosts: [shop.example.org]
      tls: [{hosts: [shop.example.org], secretName: shop-tls}]
    podDisruptionBudget: {maxUnavailable: 20%}
    topologySpreadConstraints: [{topologyKey: rack, maxSkew: 1, whenUnsatisfiable: DoNotSchedule}]
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms: [{matchExpressions: [{key: pool, operator: Exists}]}]
    extraEnv: [{name: TZ, value: UTC}]
    extraVolumes: [{name: tls, secret: {secretName: shop-tls}}]
    extraVolumeMounts: [{name: tls, mountPath: /etc/tls}]
  internal:
    existingConfigMap: internal-gateway
    ingress: {enabled: true}
    podDisruptionBudget: {enabled: false}
  manual: {replicas: 0}
networkPolicy:
  gatewayFrom: [{namespaceSelector: {matchLabels: {role: ingress}}}]
  apiFrom: [{podSelector: {matchLabels: {role: ci}}}]
serviceMonitor:
  enabled: true
  labels: {release: prometheus}
installation:
  fleets:
    shop: {policy: {recommended: true}, enforcement: {}}
  destinations:
    on-call: {format: slack, url: "${env:SLACK_URL}"}
pruneInstallation: true

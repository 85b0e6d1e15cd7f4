# Turns on every optional part of the templates.
fullnameOverride: edge
enabled: true
openshift: true
commonLabels: {cost-centre: "42", app.kubernetes.io/name: ignored}
commonAnnotations: {example.org/owner: edge}
extraObjects:
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: "{{ .Release.Name }}-extra"}}
jobs:
  serviceAccount: {create: true}
  podLabels: {sidecar.istio.io/inject: "false"}
  extraEnv: [{name: FC_ENABLE, value: "1"}]
  extraEnvFrom: [{configMapRef: {name: previews}}]
  extraVolumes: [{name: partials, configMap: {name: partials}}]
  extraVolumeMounts: [{name: partials, mountPath: /etc/partials}]
image:
  registry: registry.example.org/gateways
  tag: "1.0"
  pullSecrets: [{name: registry}]
existingSecret: {manager: own-manager, license: own-license, installation: own-hooks}
managers:
  replicas: 5
  image: {digest: "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"}
  serviceAccount: {create: true, annotations: {example.org/role: backups}}
  service: {type: NodePort, port: 443, nodePort: 30443, ipFamilyPolicy: PreferDualStack}
  nodeService: {enabled: true, port: 443, loadBalancerSourceRanges: [198.51.100.0/24]}
  labels: {tier: control}
  extraEnvFrom: [{secretRef: {name: influx}}]
  extraInitContainers: [{name: prepare, image: busybox}]
  extraContainers: [{name: upload, image: busybox}]
  extraPorts: [{name: upload, containerPort: 9100}]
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
    settings: {variables: {ORDERS_HOST: "http://orders", REGIONS: "eu,us"}, ephemeral: false, threads: 2}
    resources: {limits: {memory: 1Gi}}
    variablesSecret: shop-variables
    autoscaling: {enabled: true, behavior: {scaleDown: {stabilizationWindowSeconds: 600}}}
    service:
      type: LoadBalancer
      labels: {exposed: "true"}
      annotations: {example.org/note: text}
      externalTrafficPolicy: Local
      loadBalancerClass: example.org/balancer
      loadBalancerSourceRanges: [192.0.2.0/24]
      allocateLoadBalancerNodePorts: false
      ipFamilyPolicy: RequireDualStack
      ipFamilies: [IPv6, IPv4]
    route: {enabled: true, host: shop.example.org, tls: {termination: edge}}
    serviceAccount: {name: shop, automountToken: true}
    annotations: {example.org/note: text}
    minReadySeconds: 5
    revisionHistoryLimit: 0
    lifecycle: {preStop: {exec: {command: [sleep, "5"]}}}
    dnsConfig: {options: [{name: ndots, value: "2"}]}
    hostAliases: [{ip: 192.0.2.1, hostnames: [orders]}]
    extraEnvFrom: [{configMapRef: {name: shop}}]
    extraInitContainers: [{name: prepare, image: busybox}]
    extraContainers: [{name: agent, image: busybox}]
    extraPorts:
      - {name: exporter, containerPort: 9090, from: [{namespaceSelector: {matchLabels: {role: monitoring}}}]}
      - {name: revoker, containerPort: 1234, servicePort: 1235}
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
    serviceAccount: {create: true}
    ingress: {enabled: true}
    podDisruptionBudget: {enabled: false}
  manual: {replicas: 0}
networkPolicy:
  gatewayFrom: [{namespaceSelector: {matchLabels: {role: ingress}}}]
  nodesFrom: [{ipBlock: {cidr: 198.51.100.0/24}}]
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

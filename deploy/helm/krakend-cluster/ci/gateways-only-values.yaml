# Gateways in a second site, without managers.
externalManagers: [managers.example.org:7000, "[2001:db8::1]:7000"]
existingSecret: {join: branch-join}
fleets:
  branch: {replicas: 3}
serviceMonitor: {enabled: true}

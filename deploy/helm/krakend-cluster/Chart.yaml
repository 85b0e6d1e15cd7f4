apiVersion: v2
name: krakend-cluster
description: KrakenD API gateways and the managers that roll their configuration out
type: application
version: 0.5.0
appVersion: 0.5.0
# Jobs use podFailurePolicy, and disruption budgets unhealthyPodEvictionPolicy.
kubeVersion: ">=1.27.0-0"
keywords: [krakend, api-gateway]
annotations:
  licenses: Apache-2.0

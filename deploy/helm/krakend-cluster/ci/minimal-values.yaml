# One fleet, everything else by default.
fleets:
  default:
    config:
      version: 3
      endpoints:
        - endpoint: /orders
          backend: [{host: ["http://orders"], url_pattern: /}]

# For .gitlab-ci.yml. The runner must reach the managers and have krakendctl; copy gateway.sh into the repository,
# and set the variable KRAKEND_CM_SERVER.
# It stores no secret: the rules in installation.yml let a merge request check, and only the protected branch main publish.
# With a single fleet, name it in place of staging, and remove the lines that promote.
default:
  id_tokens:
    KRAKEND_CM_ID_TOKEN:
      aud: krakend-cluster-manager

check:
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
      changes: [gateway/**/*]
  script: FLEET=staging ./gateway.sh check gateway

publish:
  rules:
    - if: $CI_COMMIT_BRANCH == "main"
      changes: [gateway/**/*]
  # With the history, the script can refuse a commit that is older than the last published one.
  variables:
    GIT_DEPTH: "0"
  # One commit at a time goes through all fleets, so that none replaces another in staging too soon.
  resource_group: gateway
  # The identity token lasts as long as this timeout, and the script waits for up to three hours in each fleet.
  timeout: 10h
  script:
    - FLEET=staging ./gateway.sh publish gateway --strict
    - FLEET=eu ./gateway.sh promote gateway --from staging --strict
    - FLEET=us ./gateway.sh promote gateway --from staging --strict

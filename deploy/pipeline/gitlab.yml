# For .gitlab-ci.yml. The runner must reach the managers and have krakendctl; copy gateway.sh into the repository,
# and set the variable KRAKEND_CM_SERVER.
# It stores no secret: the rules in installation.yml let a merge request check, and only the protected branch main publish.
default:
  id_tokens:
    KRAKEND_CM_ID_TOKEN:
      aud: krakend-cluster-manager

check:
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
      changes: [gateway/**/*]
  script: ./gateway.sh check gateway

publish:
  rules:
    - if: $CI_COMMIT_BRANCH == "main"
      changes: [gateway/**/*]
  # With the history, the script can refuse a commit that is older than the last published one.
  variables:
    GIT_DEPTH: "0"
  # One publication at a time.
  resource_group: gateway
  # The identity token lasts as long as this timeout, and the script waits for up to three hours.
  timeout: 4h
  script: ./gateway.sh publish gateway

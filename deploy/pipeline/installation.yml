# The fleets and rules for github.yml and gitlab.yml. Keep one provider, put in your repository's id, and run
# `krakendctl apply installation.yml`.
fleets:
  staging:
    policy: {recommended: true}
    variables: {STAGE: staging}
  eu:
    policy: {recommended: true}
    promotion: {from: staging, min_served_s: 1800}
    variables: {STAGE: production}
  us:
    policy: {recommended: true}
    promotion: {from: staging, min_served_s: 1800}
    variables: {STAGE: production}

sign_in_providers:
  github:
    issuer: https://token.actions.githubusercontent.com
    audience: krakend-cluster-manager
  gitlab:
    issuer: https://gitlab.com
    audience: krakend-cluster-manager

# A promotion reads its source, and only an operator reads the platform's. A team's pipeline needs no such role: give it one
# rule with `grant: publish` and `team: NAME` for all three fleets.
sign_in_rules:
  github-check:
    provider: github
    claims: {repository_id: YOUR_REPOSITORY_ID}
    grant: check
    fleets: [staging]
  github-staging:
    provider: github
    # Other events run on main too, some of them for a pull request.
    claims: {repository_id: YOUR_REPOSITORY_ID, ref: refs/heads/main, event_name: push}
    role: operator
    fleets: [staging]
  github-publish:
    provider: github
    claims: {repository_id: YOUR_REPOSITORY_ID, ref: refs/heads/main, event_name: push}
    grant: publish
    fleets: [eu, us]
  gitlab-check:
    provider: gitlab
    claims: {project_id: YOUR_PROJECT_ID}
    grant: check
    fleets: [staging]
  gitlab-staging:
    provider: gitlab
    claims: {project_id: YOUR_PROJECT_ID, ref: main, ref_type: branch, ref_protected: true}
    role: operator
    fleets: [staging]
  gitlab-publish:
    provider: gitlab
    claims: {project_id: YOUR_PROJECT_ID, ref: main, ref_type: branch, ref_protected: true}
    grant: publish
    fleets: [eu, us]

# For .github/workflows. The runner must reach the managers and have krakendctl; copy gateway.sh into the repository.
# It stores no secret: the rules in installation.yml let a pull request check, and only the branch main publish.
# With a single fleet, set FLEET to it and remove the job `regions`.
name: gateway
on:
  pull_request:
    paths: [gateway/**]
  push:
    branches: [main]
    paths: [gateway/**]

# One commit at a time goes through all fleets, and none is cut off.
concurrency:
  group: gateway-${{ github.ref }}

permissions:
  contents: read
  id-token: write

env:
  KRAKEND_CM_SERVER: ${{ vars.KRAKEND_CM_SERVER }}

jobs:
  staging:
    runs-on: self-hosted
    env:
      FLEET: staging
    steps:
      - uses: actions/checkout@v7
        # With the history, the script can refuse a commit that is older than the last published one.
        with: {fetch-depth: 0}
      - if: github.event_name == 'pull_request'
        shell: bash
        run: ./gateway.sh check gateway | sed 's/^/    /' | tee -a "$GITHUB_STEP_SUMMARY"
      - if: github.event_name == 'push'
        run: ./gateway.sh publish gateway --strict

  regions:
    if: github.event_name == 'push'
    needs: staging
    runs-on: self-hosted
    steps:
      - uses: actions/checkout@v7
      - run: FLEET=eu ./gateway.sh promote gateway --from staging --strict
      - run: FLEET=us ./gateway.sh promote gateway --from staging --strict

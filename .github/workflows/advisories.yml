# Compares the dependencies with the published advisories. A new advisory needs no commit, so this runs every day.
name: Advisories

on:
  schedule:
    - cron: "17 4 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    defaults:
      run:
        shell: bash -el {0}
    steps:
      - uses: actions/checkout@v7
      - uses: mamba-org/setup-micromamba@v3
        with:
          environment-name: advisories
          create-args: cargo-deny=0.19
      - name: Crates
        run: cargo-deny --locked --workspace check --config .config/deny.toml advisories
      - name: The dashboard's text editor
        if: ${{ !cancelled() }}
        run: npm audit --omit=dev --package-lock-only --prefix web/editor

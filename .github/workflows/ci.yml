# Tests every push and pull request. A tag such as v0.5.0 also drafts a release for amd64 and arm64.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  # The upgrade tests run the programs of the previous release, and are skipped without them.
  earlier-releases:
    runs-on: ubuntu-24.04
    steps:
      - name: Download their programs
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          mkdir released
          touch released/.downloaded
          if ! gh release download v0.4.0 --pattern 'krakend-cluster-manager-*-amd64.tar.xz' --output previous.tar.xz; then
            echo "::warning::release 0.4.0 has no archive, so the upgrade from it is not tested"
            exit
          fi
          mkdir previous released/9411e5ab
          tar --extract --file previous.tar.xz --strip-components=1 --directory previous
          tar --create --xz --file released/9411e5ab/programs.tar.xz --directory previous/usr/bin .
      - uses: actions/upload-artifact@v7
        with:
          name: earlier-releases
          path: released
          include-hidden-files: true

  test:
    needs: earlier-releases
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      # The tests take Prometheus, HAProxy and Chromium from Debian 12.
      image: rust:1.100-bookworm
      # The fault tests create network namespaces and mount file systems.
      options: --privileged
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version-file: server/tools/reference-krakend/go.mod
          cache: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
          environment-name: python
          create-args: python=3.15 pip
      - uses: actions/download-artifact@v8
        with:
          name: earlier-releases
          path: /tmp/released
      - name: Install the tools
        run: |
          apt-get update
          echo "$MAMBA_ROOT_PREFIX/envs/python/bin" >> "$GITHUB_PATH"
          rustup component add clippy rustfmt
          git config --global --add safe.directory "$PWD"
      - run: bash .ci/run
        env:
          KRAKEND_RELEASED_DIR: /tmp/released

  macos:
    runs-on: macos-15
    steps:
      - uses: actions/checkout@v7
      - name: Build krakendctl
        run: |
          rustup toolchain install 1.100 --profile minimal
          cargo +1.100 build --locked --profile dist --package krakendctl
          target/dist/krakendctl --help
      - name: Pack it
        run: |
          name=krakendctl-$(target/dist/krakendctl --version | cut -d ' ' -f 2)-macos-arm64
          mkdir "$name"
          cp target/dist/krakendctl LICENSE deploy/notices/THIRD-PARTY-NOTICES.txt "$name"
          tar --create --xz --file "$name.tar.xz" "$name"
      - uses: actions/upload-artifact@v7
        with:
          name: files-macos
          path: krakendctl-*.tar.xz

  linux:
    if: github.ref_type == 'tag'
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The programs' C library, and the images' BusyBox, come from this system.
    container: rust:1.100-trixie
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Install the tools
        run: |
          apt-get update
          apt-get install -y --no-install-recommends libc6-dev
          git config --global --add safe.directory "$PWD"
      - run: cargo xtask release --tag "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v7
        with:
          name: files-${{ matrix.runner }}
          path: target/release-files

  release:
    needs: [test, macos, linux]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: files-*
          path: parts
      - name: Draft the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          mkdir files
          for part in parts/*; do cp "$part"/* files; done
          cd files
          mv RELEASE-NOTES.md ..
          rm SHA256SUMS
          sha256sum -- * > ../SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file ../RELEASE-NOTES.md -- * ../SHA256SUMS

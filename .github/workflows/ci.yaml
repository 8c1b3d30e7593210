name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  test:
    # A pull request has to pass the gate. The main branch and each release also run all other tests.
    strategy:
      fail-fast: false
      matrix:
        tier: ${{ fromJSON(github.event_name == 'pull_request' && '["run"]' || '["run", "full"]') }}
    runs-on: ubuntu-26.04
    # Without a cache, the job also compiles versions 0.6 and 0.7.
    timeout-minutes: 300
    # The scripts install their tools only as root on Debian.
    container:
      # A fixed version, because a new lint would fail the build.
      image: rust:1.100-bookworm
      # Tests create network namespaces and mount small disks. Init reaps the processes that they orphan.
      options: --privileged --init --shm-size 1g
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
        # `.ci/full` starts a Docker engine, which cannot keep its images on the container's own file system.
        - docker:/var/lib/docker
    steps:
      - name: Free disk space for the build
        if: runner.environment == 'github-hosted'
        run: find /unused -mindepth 2 -delete
      - uses: actions/checkout@v7
        with:
          # The source of versions 0.6 and 0.7, and the manual of 0.7, come from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Let root use the clone of the runner's user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      # The Node.js of Debian 12 is too old for the npm package.
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      # `scripts/site.sh` installs its tools from conda-forge.
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: rustup component add clippy rustfmt

      - id: released
        uses: actions/cache/restore@v6
        with:
          path: target/released
          key: released-bookworm-${{ hashFiles('scripts/build-released.sh') }}
      - name: Build versions 0.6 and 0.7, unless the cache has them
        run: |
          scripts/build-released.sh
          rm -rf target/released/build
          # The scripts look for them beside the clone.
          mkdir -p ../shared
          ln -sfn "$PWD/target/released" ../shared/released
      # Before the tests, so that a failure does not discard these builds.
      - if: steps.released.outputs.cache-hit != 'true'
        uses: actions/cache/save@v6
        with:
          path: target/released
          key: ${{ steps.released.outputs.cache-primary-key }}

      - run: .ci/${{ matrix.tier }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: ci-logs-${{ matrix.tier }}-${{ github.run_attempt }}
          path: target/ci-logs

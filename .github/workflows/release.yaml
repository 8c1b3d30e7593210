# Builds what users install, and attaches it to a draft release. Publishes nothing to a registry.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  version:
    runs-on: ubuntu-26.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Check that each package has the version of the tag
        run: |
          version=${GITHUB_REF_NAME#v}
          has() { grep -Fqx "$2" "$1" || { echo "::error file=$1::expected the line: $2"; exit 1; }; }
          has Cargo.toml "version = \"$version\""
          has clients/python/pyproject.toml "version = \"$version\""
          has clients/js/package.json "  \"version\": \"$version\","
          has clients/create-peat-mesh/package.json "  \"version\": \"$version\","
          has deploy/Dockerfile "ARG VERSION=$version"
          has deploy/helm/peat-mesh/Chart.yaml "version: $version"
          has deploy/helm/peat-mesh/Chart.yaml "appVersion: \"$version\""
          has CHANGELOG.md "## $version"

  # Both tiers of tests, `.ci/run` and `.ci/full`.
  test:
    needs: version
    uses: ./.github/workflows/ci.yaml

  programs:
    needs: version
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-26.04 }
          - { architecture: arm64, runner: ubuntu-26.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: apt-get update && apt-get install -y --no-install-recommends python3-venv
      - run: scripts/package.sh ${{ matrix.architecture }}
      - uses: actions/upload-artifact@v7
        with:
          name: release-programs-${{ matrix.architecture }}
          # Only the node's packages, because the job `clients` uploads the others.
          path: target/packages/peat?mesh?node*
          if-no-files-found: error

  # Debian 10 has glibc 2.28, and this image of it has npm. Its Node.js 20 only installs the node's package, not the client.
  oldest-glibc:
    needs: programs
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-26.04 }
          - { architecture: arm64, runner: ubuntu-26.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release-programs-${{ matrix.architecture }}
      - name: Run the demo from each package
        run: |
          run() { docker run --rm --network none --volume "$PWD:/packages:ro" --workdir /root "$1" sh -ec "$2"; }
          run node:20-buster-slim 'tar --strip-components=1 -xzf /packages/*.tar.gz; ./peat-mesh-node demo --exit'
          run node:20-buster-slim 'dpkg --install /packages/*.deb; peat-mesh-node demo --exit'
          run node:20-buster-slim 'npm install --offline /packages/*.tgz; node_modules/.bin/peat-mesh-node demo --exit'
          run python:3.10-slim-buster 'pip install --no-index /packages/*.whl; peat-mesh-node demo --exit'

  image:
    needs: version
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-26.04 }
          - { architecture: arm64, runner: ubuntu-26.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Build the image, run its demo, and save it for `docker load`
        run: |
          version=${GITHUB_REF_NAME#v}
          docker build --build-arg "REVISION=$GITHUB_SHA" -t "peat-mesh-node:$version" -f deploy/Dockerfile .
          docker run --rm --network none "peat-mesh-node:$version" demo --exit
          docker save "peat-mesh-node:$version" | gzip >"peat-mesh-node-$version-image-${{ matrix.architecture }}.tar.gz"
      - uses: actions/upload-artifact@v7
        with:
          name: release-image-${{ matrix.architecture }}
          path: peat-mesh-node-*.tar.gz
          if-no-files-found: error

  clients:
    needs: version
    runs-on: ubuntu-26.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: scripts/package.sh clients
      - uses: actions/upload-artifact@v7
        with:
          name: release-clients
          path: target/packages/*peat*
          if-no-files-found: error

  draft:
    needs: [test, oldest-glibc, image, clients]
    runs-on: ubuntu-26.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: release-*
          merge-multiple: true
      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum -- *peat* >SHA256SUMS
          changelog=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "${GITHUB_REF_NAME#v}" \
            --notes "Read the [changelog]($changelog) before you upgrade." ./*peat* SHA256SUMS

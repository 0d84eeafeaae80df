# Pushing a tag such as v0.1.0 creates a draft release, which a maintainer publishes. A manual run only builds and
# tests.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    container:
      # Debian 12 determines the glibc and libstdc++ versions that the binary requires. See docs/guides/install.md.
      image: rust:1.95-bookworm
      # The tests create namespaces.
      options: --privileged
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Check that the tag matches the version
        if: github.ref_type == 'tag'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Prepare
        run: |
          # The clone is owned by another user, and the build reads its commit for `stator --version`.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends nodejs npm
      - name: Build, package, install and test
        env:
          STATOR_REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}
        run: make test-packages
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.runner }}
          path: dist/stator*
          if-no-files-found: error

  # The tests above use only Podman.
  docker:
    needs: build
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 10
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: ${{ matrix.runner }}
      - name: Load the image in Docker and check that it becomes ready
        run: |
          image=$(docker load -i stator-*.oci.tar | sed -n 's/^Loaded image: //p')
          docker run -d -p 127.0.0.1:8000:8000 "$image"
          curl --fail --retry 60 --retry-delay 1 --retry-all-errors http://127.0.0.1:8000/readyz

  draft:
    needs: docker
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          merge-multiple: true
      - name: Compute checksums and create the draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum stator* > SHA256SUMS
          tree="$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME"
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Stator ${GITHUB_REF_NAME#v}" \
            --notes "[How to install]($tree/docs/guides/install.md), [what has changed]($tree/CHANGELOG.md)." \
            stator* SHA256SUMS

# A tag v0.1.0 makes a draft of that release; a person publishes it. Started by hand, it only builds and tests.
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
    timeout-minutes: 180
    container:
      # Debian 12 decides which glibc and libstdc++ the program asks for; docs/guides/install.md names them.
      image: rust:1.95-bookworm
      # The tests make namespaces.
      options: --privileged
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: The tag is the version
        if: github.ref_type == 'tag'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Prepare
        run: |
          # The clone is another user's, and `stator --version` tells its commit.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends nodejs npm
      - name: Build, pack, install and try
        run: make test-packages
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.runner }}
          path: dist/stator*
          if-no-files-found: error

  # The tests above have only Podman.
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
      - name: Docker loads the image, and it serves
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
      - name: Checksums, and the draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum stator* > SHA256SUMS
          docs="$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME"
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Stator ${GITHUB_REF_NAME#v}" \
            --notes "[How to install]($docs/docs/guides/install.md), [what has changed]($docs/CHANGELOG.md)." stator* SHA256SUMS

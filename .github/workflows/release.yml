name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
env:
  QUORATE_CACHE: /tmp/quorate
jobs:
  test:
    uses: ./.github/workflows/test.yml
  build:
    runs-on: ubuntu-24.04
    # The Dockerfile's base image. Its glibc is the oldest that the packages will run on.
    container: rust:1.95-bookworm
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-go@v6
        with: {go-version: "1.26", check-latest: true, cache: false}
      - run: make release
        env:
          REGISTRY: ghcr.io/${{ github.repository_owner }}
          TAG: ${{ github.ref_name }}
      - uses: actions/upload-artifact@v6
        with: {name: release, path: /tmp/quorate/release, if-no-files-found: error}
  publish:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-go@v6
        with: {go-version: "1.26", check-latest: true, cache: false}
      - uses: actions/download-artifact@v7
        with: {name: release, path: /tmp/quorate/release}
      - run: make publish
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_PASSWORD: ${{ github.token }}

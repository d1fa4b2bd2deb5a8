name: Long run
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
env:
  # A build fails if it can't get the current PostgreSQL, and takes no older one.
  POSTGRES_VERSION: latest
jobs:
  long:
    # It takes longer than the six hours that a hosted runner gives a job.
    runs-on: self-hosted
    timeout-minutes: 1440
    container:
      image: debian:12
      # Tests make network namespaces, and mount file systems. Killed servers need a parent that reaps them.
      options: --privileged --init --shm-size 2g
    steps:
      - run: apt-get update -qq && apt-get install -y -qq --no-install-recommends bzip2 ca-certificates curl git make zstd
      - uses: actions/checkout@v4
        with:
          # Upgrades build earlier releases from their commits.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/prepare
      - run: bash .ci/run long
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: logs
          path: build/test

  release:
    needs: long
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      # The packages are linked with the libraries of this distribution.
      image: debian:12
      options: --privileged --init
    steps:
      - run: apt-get update -qq && apt-get install -y -qq --no-install-recommends bzip2 ca-certificates curl git make zstd podman runc netavark iptables
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/prepare
      - name: Build the packages
        run: make tar deb
      - name: Build the image
        env:
          STORAGE_DRIVER: vfs
          BUILDAH_ISOLATION: chroot
        run: make image && podman save --output build/dist/postgres-r-image.tar postgres-r
      - name: Build the book
        run: make docs
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: |
            build/dist
            build/docs

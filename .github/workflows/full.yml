name: Full run
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
env:
  # A build fails if it can't get the current PostgreSQL, and takes no older one.
  POSTGRES_VERSION: latest
jobs:
  full:
    runs-on: ubuntu-latest
    timeout-minutes: 180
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
      - run: bash .ci/run full
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: logs
          path: build/test

name: PostgreSQL's releases
on:
  schedule:
    # PostgreSQL releases on Thursdays.
    - cron: "41 5 * * 5"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  newer-minor:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
      - run: scripts/newer-minor

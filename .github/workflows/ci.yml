# Runs .ci/run for each change, and .ci/nightly each night. Check this file with `actionlint`.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '17 2 * * *'

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(github.event_name == 'schedule' && '["nightly"]' || '["quick", "1/4", "2/4", "3/4", "4/4"]') }}
    runs-on: ubuntu-latest
    timeout-minutes: ${{ github.event_name == 'schedule' && 150 || 60 }}
    container:
      # .ci/setup needs root on Debian 12.
      image: node:26-bookworm
      # Tests create namespaces and mounts, and leave killed processes to an init.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          # Tests run earlier releases from the history, and fail in a shallow clone.
          fetch-depth: 0
          persist-credentials: false
      - name: Let git read the checkout, which belongs to another user
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"

      - if: github.event_name != 'schedule'
        run: .ci/run ${{ matrix.part }}

      - if: github.event_name == 'schedule'
        uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - if: github.event_name == 'schedule'
        run: .ci/nightly

      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: lab-results-${{ strategy.job-index }}
          path: lab-results
          if-no-files-found: ignore

# Thresholds of performance, and a comparison with the main branch on the same machine.
name: benchmark
on:
  pull_request:
    paths:
      - benches/**
      - crates/**
      # These crates take no part in a benchmark.
      - "!crates/testing/grey-fuzz/**"
      - "!crates/adapters/grey-ui/**"
      - src/**
      - Cargo.lock
      - Cargo.toml
  schedule:
    - cron: "0 4 * * *"
  workflow_dispatch:
permissions:
  contents: read
concurrency:
  group: benchmark-${{ github.ref }}-${{ github.event_name }}
  cancel-in-progress: true
env:
  GREY_CI_USD_PER_MINUTE: ${{ vars.GREY_CI_USD_PER_MINUTE }}
jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        figure: [consensus, scheduler, network, memory]
    name: ${{ matrix.figure }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: benchmark
      - run: cargo xtask bench --check "$FIGURE"
        env:
          FIGURE: ${{ matrix.figure }}
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: always()
        with:
          name: benchmark-${{ matrix.figure }}
          path: target/ci
          retention-days: 30
  compare:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache: benchmark
      - run: cargo xtask bench --compare origin/main
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: always()
        with:
          name: benchmark-compare
          path: target/ci
          retention-days: 30
  report:
    if: github.event_name != 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: benchmark
      - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: target/trends
          key: trends-${{ github.run_id }}
          restore-keys: trends-
      - run: cargo xtask bench --report
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: always()
        with:
          name: performance-report
          path: |
            target/ci
            target/trends
          retention-days: 90
  notify:
    needs: [check, compare, report]
    if: failure() && (github.ref == 'refs/heads/main' || github.ref_type == 'tag')
    uses: ./.github/workflows/notify.yml
    secrets:
      webhook: ${{ secrets.SLACK_ALERTS_WEBHOOK }}

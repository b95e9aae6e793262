# Scans of dependencies and secrets, tests of security, and fuzzing.
name: security
on:
  push:
  pull_request:
  schedule:
    - cron: "0 5 * * *"
  workflow_dispatch:
    inputs:
      deep_scan:
        description: Scan test code and findings of every severity, search images for secrets, and fuzz every parser
        type: boolean
        default: false
permissions:
  contents: read
concurrency:
  group: security-${{ github.ref }}-${{ github.event_name }}
  cancel-in-progress: true
env:
  GREY_CI_USD_PER_MINUTE: ${{ vars.GREY_CI_USD_PER_MINUTE }}
jobs:
  scan:
    strategy:
      fail-fast: false
      matrix:
        scan: [advisories, gosec, govulncheck, image, licenses, secrets, sbom, static]
    name: ${{ matrix.scan }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
          # Secrets are also searched in earlier commits.
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache: security
      - run: cargo xtask security ${DEEP:+--deep} --only "$SCAN"
        env:
          DEEP: ${{ (github.event_name == 'schedule' || inputs.deep_scan) && 'yes' || '' }}
          SCAN: ${{ matrix.scan }}
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: always()
        with:
          name: security-${{ matrix.scan }}
          path: target/ci
          retention-days: 30
  test:
    strategy:
      fail-fast: false
      matrix:
        suite: [attestation, tenant_isolation, state_authorization, injection]
    name: ${{ matrix.suite }}
    runs-on: ubuntu-24.04
    timeout-minutes: 75
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: test
          tests: true
      - run: .ci/as-root cargo xtask test --suite "$SUITE"
        env:
          SUITE: ${{ matrix.suite }}
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: always()
        with:
          name: security-${{ matrix.suite }}
          path: target/ci
          retention-days: 30
  fuzz:
    if: github.event_name == 'schedule' || inputs.deep_scan
    runs-on: ubuntu-24.04
    timeout-minutes: 100
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: fuzz
      - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: target/fuzz-corpus
          key: fuzz-corpus-${{ github.run_id }}
          restore-keys: fuzz-corpus-
      - run: cargo xtask fuzz
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: always()
        with:
          name: fuzz
          path: target/ci
          retention-days: 30
  notify:
    needs: [scan, test, fuzz]
    if: failure() && (github.ref == 'refs/heads/main' || github.ref_type == 'tag')
    uses: ./.github/workflows/notify.yml
    secrets:
      webhook: ${{ secrets.SLACK_ALERTS_WEBHOOK }}

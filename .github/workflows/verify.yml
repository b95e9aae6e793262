# Model checking and validation of traces.
name: verify
on:
  push:
  pull_request:
  schedule:
    - cron: "0 3 * * *"
  workflow_dispatch:
    inputs:
      extended:
        description: Also check the large models
        type: boolean
        default: false
permissions:
  contents: read
concurrency:
  group: verify-${{ github.ref }}-${{ github.event_name }}
  cancel-in-progress: true
env:
  GREY_CI_USD_PER_MINUTE: ${{ vars.GREY_CI_USD_PER_MINUTE }}
jobs:
  models:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: verify
      - run: cargo xtask verify
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: always()
        with:
          name: verify
          path: target/ci
          retention-days: 7
  extended:
    if: github.event_name == 'schedule' || inputs.extended
    strategy:
      fail-fast: false
      matrix:
        part: [models, simulation]
    name: extended ${{ matrix.part }}
    runs-on: ubuntu-24.04
    timeout-minutes: 100
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: verify
      - run: cargo xtask verify --extended "$PART"
        env:
          PART: ${{ matrix.part }}
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: always()
        with:
          name: verify-${{ matrix.part }}
          path: target/ci
          retention-days: 7
  notify:
    needs: [models, extended]
    if: failure() && (github.ref == 'refs/heads/main' || github.ref_type == 'tag')
    uses: ./.github/workflows/notify.yml
    secrets:
      webhook: ${{ secrets.SLACK_ALERTS_WEBHOOK }}

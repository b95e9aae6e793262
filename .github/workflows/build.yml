# Compiles and lints. `cargo xtask build` runs the same.
name: build
on:
  push:
  pull_request:
  workflow_dispatch:
permissions:
  contents: read
concurrency:
  group: build-${{ github.ref }}
  cancel-in-progress: true
env:
  GREY_CI_USD_PER_MINUTE: ${{ vars.GREY_CI_USD_PER_MINUTE }}
jobs:
  stage:
    strategy:
      fail-fast: false
      matrix:
        stage: [format, clippy, debug, release, go, scripts, workflows]
    name: ${{ matrix.stage }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: build-${{ matrix.stage }}
      - run: cargo xtask build --stage "$STAGE"
        env:
          STAGE: ${{ matrix.stage }}
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: always()
        with:
          name: build-${{ matrix.stage }}
          path: target/ci
          retention-days: 7
  advisories:
    # Advice only: `security` blocks high and critical advisories.
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    continue-on-error: true
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: security
      - run: cargo xtask security --only advisories
  notify:
    needs: [stage]
    if: failure() && (github.ref == 'refs/heads/main' || github.ref_type == 'tag')
    uses: ./.github/workflows/notify.yml
    secrets:
      webhook: ${{ secrets.SLACK_ALERTS_WEBHOOK }}

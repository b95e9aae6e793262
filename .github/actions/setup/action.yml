# The toolchain, and caches of the registry, the build and installed tools.
name: setup
description: Installs the toolchain and restores caches
inputs:
  cache:
    description: Names the cache. Jobs that build the same share one.
    required: true
runs:
  using: composite
  steps:
    - run: rustup toolchain install 1.95 --profile minimal --component clippy,rustfmt,llvm-tools && rustup default 1.95
      shell: bash
    - uses: actions/cache@0057852bfaa89a56745cba8c7296529d2fc39830 # v4.3.0
      with:
        path: |
          ~/.cargo/registry/cache
          ~/.cargo/registry/index
          target/*
          !target/ci
          !target/tmp
        key: ${{ inputs.cache }}-${{ runner.os }}-${{ hashFiles('Cargo.lock') }}
        restore-keys: ${{ inputs.cache }}-${{ runner.os }}-

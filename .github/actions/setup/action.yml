# The toolchain, and caches of the registry, the build and installed tools.
name: setup
description: Installs the toolchain and restores caches
inputs:
  cache:
    description: Names the cache. Jobs that build the same share one.
    required: true
  tests:
    description: With `true`, the job gets the programs that tests need. It runs them through `.ci/as-root`.
    default: "false"
runs:
  using: composite
  steps:
    - run: rustup toolchain install 1.100 --profile minimal --component clippy,rustfmt,llvm-tools && rustup default 1.100
      shell: bash
    # Data for incremental builds would only fill the disk and the cache.
    - run: printf '[build]\nincremental = false\n' >>"${CARGO_HOME:-$HOME/.cargo}/config.toml"
      shell: bash
    - name: Prepare the machine for tests
      if: inputs.tests == 'true'
      run: |
        .ci/require --install
        # Some tests become an ordinary user, for whom Ubuntu restricts user namespaces and closes the checkout.
        sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
        chmod o+x "$HOME"
      shell: bash
    - name: Make room for several builds and the images of a cluster
      if: inputs.tests == 'true' && runner.environment == 'github-hosted'
      run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      shell: bash
    - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
      with:
        path: |
          ~/.cargo/registry/cache
          ~/.cargo/registry/index
          target/*
          !target/ci
          !target/tmp
        key: ${{ inputs.cache }}-${{ runner.os }}-${{ hashFiles('Cargo.lock') }}
        restore-keys: ${{ inputs.cache }}-${{ runner.os }}-

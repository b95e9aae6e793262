# The toolchain, and caches of the registry, the build and installed tools.
name: setup
description: Installs the toolchain and restores caches
inputs:
  cache:
    description: Names the cache. Jobs that build the same share one.
    required: true
  tests:
    description: With `true`, the job gets the programs and rights that tests need.
    default: "false"
runs:
  using: composite
  steps:
    - run: rustup toolchain install 1.95 --profile minimal --component clippy,rustfmt,llvm-tools && rustup default 1.95
      shell: bash
    - name: Give the tests their programs and rights
      if: inputs.tests == 'true'
      # Ubuntu restricts user namespaces, and the runner's user has no delegated control group.
      run: |
        .ci/require --install
        sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
        printf '[target.%s]\nrunner = "%s"\n' "$(rustc --print host-tuple)" "$PWD/.ci/as-root" >>~/.cargo/config.toml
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

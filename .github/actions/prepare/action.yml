name: Prepare
description: Gives a bare Debian container the toolchain and the caches that .ci/run uses.
runs:
  using: composite
  steps:
    - uses: dtolnay/rust-toolchain@master
      with:
        toolchain: 1.100.1
        components: clippy, rustfmt
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    - uses: actions/cache@v4
      with:
        path: |
          ~/.cache/ccache
          ~/.cargo/registry
          /var/tmp/postgres-r-crates-*
          /var/tmp/postgres-r-releases-*
        key: ${{ github.job }}-${{ hashFiles('Cargo.lock', 'pg-patches/**', 'tests/released/commits') }}
        restore-keys: ${{ github.job }}-

name: pinned Rust
description: >-
  Installs the compiler of the instruction counts. Any other one would skip those counts and the expected compiler
  errors, and can have lints that the code does not know yet.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        version=$(awk '$1 == "rustc" { print $2 }' crates/dev/devts-instructions/src/kept.md)
        rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
        echo "RUSTUP_TOOLCHAIN=$version" >> "$GITHUB_ENV"

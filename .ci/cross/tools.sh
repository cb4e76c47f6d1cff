# Sourced by `.ci/platforms`: installs what builds and runs devts for other platforms into `target/platforms`.
#
# The standard libraries come from rustup. Where rustup cannot download, they come from conda-forge, together with a
# compiler of their version, and those that conda-forge does not have are built from source. That compiler is older
# than `rust-version`, so every build for another platform passes `--ignore-rust-version`.

tools=$PWD/target/platforms
fallback=$tools/rust
fallback_version=1.96.0 # the newest on conda-forge
fallback_targets=(aarch64-apple-darwin x86_64-pc-windows-msvc)

export PATH=$fallback/bin:$PATH CARGO_TARGET_DIR=$tools/build
export WINEPREFIX=$tools/wine WINEDEBUG=-all WINEDLLOVERRIDES='mscoree=;mshtml='
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc QEMU_LD_PREFIX=/usr/aarch64-linux-gnu
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER=qemu-aarch64 CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER=wine

# debian COMMAND PACKAGE...: installs the packages unless the command exists.
debian() {
  command -v "$1" >/dev/null && return
  apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends "${@:2}" >/dev/null
}

# install_target TARGET check|build
install_target() {
  local libraries
  libraries=$(rustc --print target-libdir --target "$1")
  if compgen -G "$libraries/libstd-*" >/dev/null; then
    return
  elif [ -d "$fallback" ]; then
    build_standard_library "$1" "$2" "$libraries"
  elif ! timeout 60 rustup target add "$1"; then
    local packages=(rust rust-src "${fallback_targets[@]/#/rust-std-}")
    micromamba create --yes --quiet --prefix "$fallback" --channel conda-forge "${packages[@]/%/=$fallback_version}" &&
      hash -r && install_target "$@"
  fi
}

# build_standard_library TARGET check|build DIRECTORY
build_standard_library() (
  mkdir -p "$tools/std/src" "$3" && cd "$tools/std" || exit
  printf '[package]\nname = "empty"\nedition = "2024"\n[workspace]\n' >Cargo.toml
  : >src/lib.rs
  RUSTC_BOOTSTRAP=1 cargo "$2" --quiet --release --target-dir target --target "$1" \
    -Zbuild-std=std,test,panic_unwind --config profile.release.opt-level=1 || exit
  find "target/$1/release/deps" \( -name '*.rlib' -o -name '*.rmeta' \) -exec cp --target-directory "$3" {} +
  if [[ $1 = *-windows-gnu ]]; then
    for object in rsbegin rsend; do # the linker asks for them, but on x86-64 they are empty
      x86_64-w64-mingw32-gcc -xc -c /dev/null -o "$3/$object.o" || exit
    done
  fi
)

install_for_windows() {
  debian x86_64-w64-mingw32-gcc gcc-mingw-w64-x86-64-win32 &&
    debian wine wine wine64 &&
    install_target x86_64-pc-windows-gnu build &&
    { [ -d "$WINEPREFIX" ] || { mkdir -p "$tools" && wineboot --init; }; } || return
  local random=$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll
  [ -e "$random" ] || x86_64-w64-mingw32-gcc -shared .ci/cross/random.c -o "$random"
}

install_for_arm() {
  debian aarch64-linux-gnu-gcc gcc-aarch64-linux-gnu libc6-dev-arm64-cross &&
    debian qemu-aarch64 qemu-user &&
    install_target aarch64-unknown-linux-gnu build
}

lint_workflows() {
  PATH=$PATH:$tools/actionlint/bin
  command -v actionlint >/dev/null ||
    micromamba create --yes --quiet --prefix "$tools/actionlint" --channel conda-forge actionlint || return
  actionlint
}

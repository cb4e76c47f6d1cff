# Sourced by `.ci/platforms`: installs what builds and runs devts for other platforms into `target/platforms`.

tools=$PWD/target/platforms

export CARGO_TARGET_DIR=$tools/build
export WINEPREFIX=$tools/wine WINEDEBUG=-all WINEDLLOVERRIDES='mscoree=;mshtml='
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc QEMU_LD_PREFIX=/usr/aarch64-linux-gnu
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER=qemu-aarch64 CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER=wine

# debian COMMAND PACKAGE...: installs the packages unless the command exists.
debian() {
  command -v "$1" >/dev/null && return
  apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends "${@:2}" >/dev/null
}

install_target() {
  compgen -G "$(rustc --print target-libdir --target "$1")/libstd-*" >/dev/null || timeout 300 rustup target add "$1"
}

install_for_windows() {
  debian x86_64-w64-mingw32-gcc gcc-mingw-w64-x86-64-win32 &&
    debian wine wine wine64 &&
    install_target x86_64-pc-windows-gnu &&
    { [ -d "$WINEPREFIX" ] || { mkdir -p "$tools" && wineboot --init; }; } || return
  local random=$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll
  [ -e "$random" ] || x86_64-w64-mingw32-gcc -shared .ci/cross/random.c -o "$random" || return
  start_wine
}

# Wine's server normally exits after its last program, and a program that starts at that moment loses its connection.
# This one stays for an hour. `wineboot` starts Wine's services now, or they would keep the output pipe of a test open.
start_wine() {
  stop_wine
  wineserver -p3600 </dev/null &>/dev/null && wineboot </dev/null &>/dev/null
}

stop_wine() { if [ -d "$WINEPREFIX" ]; then wineserver -k || true; fi; }

install_for_arm() {
  debian aarch64-linux-gnu-gcc gcc-aarch64-linux-gnu libc6-dev-arm64-cross &&
    debian qemu-aarch64 qemu-user &&
    install_target aarch64-unknown-linux-gnu
}

lint_workflows() {
  PATH=$PATH:$tools/actionlint/bin
  command -v actionlint >/dev/null ||
    micromamba create --yes --quiet --prefix "$tools/actionlint" --channel conda-forge actionlint || return
  actionlint
}

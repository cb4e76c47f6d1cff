# Sourced by the scripts that install programs: runs the script again as root on a hosted runner.
#
# Installing tools and testing in network namespaces need root, and the scripts share one build directory. Hosted runners
# start jobs as an ordinary user with passwordless sudo, which resets PATH and HOME and so would hide the Rust toolchain.
if [ -n "${CI:-}" ] && [ "$(id -u)" != 0 ] && sudo --non-interactive true 2>/dev/null; then
  script=$(cd "$OLDPWD" && realpath "$0") # the script has just changed to the root of the repository
  # Each variable is named, because sudo-rs ignores a bare `--preserve-env`.
  names=$(compgen -e | grep -E '^(CI|GITHUB_ACTIONS|(CARGO|DEVTS|MAMBA|RUST|SQLITE).*)$' | paste -sd,)
  exec sudo --preserve-env="$names" env "PATH=$PATH" "HOME=$HOME" bash "$script" "$@"
fi

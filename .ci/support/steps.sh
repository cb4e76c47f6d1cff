# Sourced by the scripts of `.ci`: runs named steps, continues after a failure, and summarizes them at the end.

export CARGO_TERM_COLOR=never CARGO_INCREMENTAL=0 PYTHONUNBUFFERED=1
export RUSTC_WORKSPACE_WRAPPER=$PWD/.ci/support/optimise
target=${CARGO_TARGET_DIR:-target}
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
touch "$scratch/log" "$scratch/steps"
passed= # the directory with a file for each step that has passed, if such steps are remembered

# Runs a command, and shows its output. The output goes through a file, because a process that a failed test
# leaves behind would keep a pipe open for ever.
followed() {
  local output shell=$BASHPID
  output=$(mktemp -p "$scratch")
  tail --follow --lines=+1 --sleep-interval=0.1 --pid="$shell" "$output" &
  exec >>"$output" 2>&1
  "$@"
}

# Runs a command, and writes the CPU time of all its processes to a file. The subshell keeps out the time of a
# background step that ends meanwhile.
timed() (
  TIMEFORMAT='%0U %0S'
  { time "${@:2}" 2>&3; } 3>&2 2>"$1"
)

# Prints the commit that the working tree equals. Fails if it has changes.
clean_commit() {
  local changes
  changes=$(git status --porcelain --untracked-files=normal) && [ -z "$changes" ] && git rev-parse HEAD
}

# Prints a checksum of what decides the outcome of a step besides the commit: the compiler and the tests' variables.
settings() {
  { rustc --version && env; } | grep -aE '^(rustc |DEVTS_|SQLITE_|RUSTFLAGS=|CI=)' | sort | cksum | cut -d' ' -f1
}

# From now on, skips the steps that have already passed on this commit with these settings.
remember_steps() {
  if commit=$(clean_commit); then
    passed=$target/passed/$commit-$(settings)
    mkdir -p "$passed"
  else
    echo "The working tree has uncommitted changes, so all steps run, and none is remembered."
  fi
}

# record OUTCOME SECONDS CPU_SECONDS NAME
record() { printf '%-6s %5s s %5s s  %s\n' "$@" >>"$scratch/steps"; }

# always STEP..., for a step that later steps depend on.
always() { passed= "$@"; }

# step NAME COMMAND...
step() {
  local started=$SECONDS outcome=ok marker=$passed/${1//[^a-z0-9]/-} output user system
  if [ -n "$passed" ] && [ -e "$marker" ]; then
    record before 0 0 "$1"
    return
  fi
  printf '\n== %s (%ss)\n' "$1" "$SECONDS"
  output=$(mktemp -p "$scratch")
  followed timed "$output.cpu" "${@:2}" | tee "$output" || outcome=FAILED
  cat "$output" >>"$scratch/log"
  read -r user system <"$output.cpu"
  record "$outcome" $((SECONDS - started)) $((user + system)) "$1"
  # A step that has skipped a check runs again. So does one during which the working tree has changed.
  if [ -n "$passed" ] && [ $outcome = ok ] && ! grep -aq SKIPPED "$output" && [ "$(clean_commit)" = "$commit" ]; then
    touch "$marker"
  fi
}

# Starts a function with steps that only compute. At the lowest priority, they use the time in which tests wait.
# Cargo locks the directory of a profile while it builds, so the steps beside them should not build with that profile.
start_background() {
  {
    renice -n 19 -p $BASHPID >/dev/null || echo "cannot lower the priority"
    "$1"
  } >"$scratch/background" 2>&1 &
  background=$!
}

join_background() {
  printf '\n== waiting for the steps in the background (%ss)\n' "$SECONDS"
  wait "$background" || record FAILED 0 0 "the steps in the background were aborted"
  cat "$scratch/background"
}

has_failed() { grep -q ^FAILED "$scratch/steps"; }

# Prints the outcome and the times of each step, and exits. A check that cannot run on this machine has printed a
# line with SKIPPED.
finish() {
  printf '\n== summary\n%-6s %7s %7s\n' "" time CPU
  cat "$scratch/steps"
  awk -v seconds="$SECONDS" '{ cpu += $4 } END { printf "%-6s %5d s %5d s\n", "total", seconds, cpu }' "$scratch/steps"
  grep -a '^test .* FAILED\|^FAILED: ' "$scratch/log" || true
  if grep -ao 'SKIPPED.*' "$scratch/log" | sort -u && [ -n "${GITHUB_ACTIONS:-}" ]; then
    echo "::error::GitHub's runners can run every check, so a skipped check fails the job"
    exit 1
  fi
  if has_failed; then exit 1; else exit 0; fi
}

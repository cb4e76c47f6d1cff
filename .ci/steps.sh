# Sourced by `run` and `release`: runs named steps, continues after a failure, and summarizes them at the end.

export CARGO_TERM_COLOR=never CARGO_INCREMENTAL=0 PYTHONUNBUFFERED=1
export RUSTC_WORKSPACE_WRAPPER=$PWD/.ci/optimise
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# Runs a command, and shows its output. The output goes through a file, because a process that a failed test
# leaves behind would keep a pipe open for ever.
followed() {
  local output shell=$BASHPID
  output=$(mktemp -p "$scratch")
  tail --follow --lines=+1 --sleep-interval=0.1 --pid="$shell" "$output" &
  exec >>"$output" 2>&1
  "$@"
}

# step NAME COMMAND...
step() {
  local started=$SECONDS outcome=ok
  printf '\n== %s (%ss)\n' "$1" "$SECONDS"
  followed "${@:2}" | tee -a "$scratch/log" || outcome=FAILED
  printf '%-6s %5s s  %s\n' "$outcome" $((SECONDS - started)) "$1" >>"$scratch/steps"
}

has_failed() { grep -q ^FAILED "$scratch/steps"; }

# Prints the outcome and the time of each step, and exits. A check that cannot run on this machine has printed a
# line with SKIPPED.
finish() {
  printf '\n== summary (%ss)\n' "$SECONDS"
  cat "$scratch/steps"
  grep -a '^test .* FAILED\|^FAILED: ' "$scratch/log" || true
  if grep -ao 'SKIPPED.*' "$scratch/log" | sort -u && [ -n "${GITHUB_ACTIONS:-}" ]; then
    echo "::error::GitHub's runners can run every check, so a skipped check fails the job"
    exit 1
  fi
  if has_failed; then exit 1; else exit 0; fi
}

# Sourced by `run` and `release`: runs named steps, continues after a failure, and summarizes them at the end.

export CARGO_TERM_COLOR=never CARGO_INCREMENTAL=0 PYTHONUNBUFFERED=1
export RUSTC_WORKSPACE_WRAPPER=$PWD/.ci/optimise
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# step NAME COMMAND...
step() {
  local started=$SECONDS outcome=ok
  printf '\n== %s (%ss)\n' "$1" "$SECONDS"
  "${@:2}" 2>&1 | tee -a "$scratch/log" || outcome=FAILED
  printf '%-6s %5s s  %s\n' "$outcome" $((SECONDS - started)) "$1" >>"$scratch/steps"
}

has_failed() { grep -q ^FAILED "$scratch/steps"; }

# Prints the outcome and the time of each step, and exits. A check that cannot run on this machine has printed a
# line with SKIPPED.
finish() {
  printf '\n== summary (%ss)\n' "$SECONDS"
  cat "$scratch/steps"
  grep -a '^test .* FAILED' "$scratch/log" || true
  if grep -ao 'SKIPPED.*' "$scratch/log" | sort -u && [ -n "${GITHUB_ACTIONS:-}" ]; then
    echo "::error::GitHub's runners can run every check, so a skipped check fails the job"
    exit 1
  fi
  if has_failed; then exit 1; else exit 0; fi
}

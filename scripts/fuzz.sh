#!/usr/bin/env bash
# Runs each fuzz target for the given number of seconds (default: 60) and prints a table of executions and findings.
# Further arguments select targets. Findings are in fuzz/artifacts/<target>. `cargo fuzz run --sanitizer none <target> <file>` runs one again.
set -euo pipefail
cd "$(dirname "$0")/.."

seconds=${1:-60}
targets=(frames handshake members reconciliation peers chunks recovery expressions)
if [ $# -gt 1 ]; then targets=("${@:2}"); fi
if ! cargo fuzz --version >/dev/null 2>&1; then
    echo "fuzz: first run: cargo install cargo-fuzz" >&2
    exit 1
fi

# Every execution writes store files, so they go to a folder in memory if there is one.
if [ -z "${TMPDIR:-}" ] && [ -w /dev/shm ]; then export TMPDIR=/dev/shm; fi
# The targets have no unsafe code of this project, and the address sanitizer makes them several times slower. Only it needs nightly Rust.
for target in "${targets[@]}"; do cargo fuzz build --sanitizer none "$target" >&2; done

# New inputs go to a temporary folder, because fuzz/corpus is in the repository and must stay small.
found=$(mktemp -d)
trap 'rm -rf "$found"' EXIT
failed=0
printf '%-16s %10s %14s %10s %10s\n' target seconds executions 'per s' findings
for target in "${targets[@]}"; do
    mkdir -p "$found/$target" "fuzz/corpus/$target"
    log=$found/$target.log
    result=0
    cargo fuzz run --sanitizer none "$target" "$found/$target" "fuzz/corpus/$target" -- \
        -max_total_time="$seconds" -timeout=60 -rss_limit_mb=4096 -max_len=4096 -print_final_stats=1 >"$log" 2>&1 || result=$?
    executions=$(sed -n 's/^stat::number_of_executed_units: *//p' "$log" | tail -1)
    rate=$(sed -n 's/^stat::average_exec_per_sec: *//p' "$log" | tail -1)
    printf '%-16s %10s %14s %10s %10s\n' "$target" "$seconds" "${executions:-?}" "${rate:-?}" "$((result != 0))"
    if [ "$result" != 0 ]; then
        failed=1
        tail -40 "$log" >&2
    fi
done
exit "$failed"

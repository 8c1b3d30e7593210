#!/usr/bin/env bash
# Fails if a dev-dependency gives a crate of the programs a further feature. `cargo build` ignores dev-dependencies,
# so each script suite would then compile that crate again, and all crates above it.
set -euo pipefail
cd "$(dirname "$0")/.."

features() { # <kinds of dependencies>
    cargo tree --locked --workspace --all-features --edges "$1" --prefix none --format '{p} {f}' | sed 's/ (\*)$//' | sort -u
}

of_programs=$(features normal,build)
of_tests=$(features normal,build,dev)
changed=$(comm -23 <(echo "$of_programs") <(echo "$of_tests"))
if [ -n "$changed" ]; then
    printf 'tests use more than these features; add the missing ones to [workspace.dependencies] in Cargo.toml:\n%s\n' "$changed" >&2
    exit 1
fi

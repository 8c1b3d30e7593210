#!/usr/bin/env bash
# Builds two released programs from the history of this repository: that of 0.7, whose nodes must sync with ours, and that
# of 0.6, whose nodes must be refused.
#
#   scripts/build-released.sh
#   PEAT_RELEASED=$PWD/target/released cargo test --workspace --all-features --test released -- --include-ignored
set -euo pipefail
cd "$(dirname "$0")/.."
released=$(realpath -m "${CARGO_TARGET_DIR:-target}/released")

# `SIXTH` and `SEVENTH` in tests/released/files.rs.
for commit in 94a8ccb d5082d9; do
    if [ -x "$released/$commit/peat-mesh-node" ]; then continue; fi
    source=$(mktemp -d)
    trap 'rm -rf "$source"' EXIT
    # Cargo compares times, and would take old files for those that it has compiled for the other version.
    git archive "$commit" | tar -C "$source" --touch -x
    cargo build --manifest-path "$source/Cargo.toml" --target-dir "$released/build" --locked --release --features node --bin peat-mesh-node
    install -D -t "$released/$commit" "$released/build/release/peat-mesh-node"
    rm -rf "$source"
done
echo "PEAT_RELEASED=$released"

#!/usr/bin/env bash
# Type-checks all crates and their tests for macOS, on any machine. Nothing is linked or run.
# Needs `rustup target add aarch64-apple-darwin`.
set -euo pipefail

# Build scripts compile C and C++, which needs Apple's SDK. A check does not use the result, so empty files are enough.
tools=$(realpath -m "${CARGO_TARGET_DIR:-target}/macos-tools")
mkdir -p "$tools"
cat >"$tools/stand-in" <<'END'
#!/bin/sh
for argument; do
    case $argument in *.o | *.a) touch "$argument" ;; esac
done
END
chmod +x "$tools/stand-in"

export {CC,CXX,AR}_aarch64_apple_darwin="$tools/stand-in"
cargo check --workspace --all-targets --all-features --locked --target aarch64-apple-darwin

#!/usr/bin/env bash
# Tests the npm package in Node and Chromium, with real nodes. Needs Node.js 20.19; some tests need Chromium and certutil.
# Arguments select files of clients/js/test. SEED=7 gives the random tests other steps, and STEPS=1000 more of them.
# PROGRAMS=target/debug uses `peat-mesh-node` and `sim` of this folder instead of compiling them.
set -euo pipefail
cd "$(dirname "$0")/.."

if ! command -v npm >/dev/null || [ "$(node -p 'parseInt(process.versions.node)')" -lt 20 ]; then
    echo "skipped: the npm package, because there is no Node.js 20 with npm"
    exit
fi
if [ -z "${PROGRAMS:-}" ]; then
    cargo build --locked --workspace --all-features --bin peat-mesh-node --bin sim
    PROGRAMS=${CARGO_TARGET_DIR:-target}/debug
fi
PROGRAMS=$(realpath "$PROGRAMS")
export PROGRAMS SEED=${SEED:-1}

cd clients/js
[ node_modules/.package-lock.json -nt package-lock.json ] || npm ci --no-audit --no-fund --loglevel=error
npm run --silent build
cd test
[ $# -gt 0 ] || set -- ./*.test.js
node --test --test-concurrency=1 --test-timeout=600000 --test-reporter=spec "$@"

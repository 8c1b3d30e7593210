#!/usr/bin/env bash
# Uses the console in Chromium, with real nodes. Takes about two minutes. Needs Chromium and Python 3 with venv.
# PICTURES=docs/images also saves pictures there. NODE=target/debug/peat-mesh-node tests this program instead of compiling one.
# Arguments select tests of tests/console/check.py.
set -euo pipefail
cd "$(dirname "$0")/.."

tools=${CARGO_TARGET_DIR:-$PWD/target}
if [ -z "${NODE:-}" ]; then
    cargo build --locked --all-features --bin peat-mesh-node
    NODE=$tools/debug/peat-mesh-node
fi
chromium=$(command -v chromium || command -v chromium-browser || command -v google-chrome || true)
if [ -z "$chromium" ]; then
    echo "skipped: the console in a browser, because there is no Chromium"
    exit
fi
venv=$tools/console-venv
packages=(playwright==1.66.1 axe-playwright-python==0.1.8 openpyxl==3.1.5 pillow==13.0.0 zxing-cpp==3.2.1)
if [ "$(cat "$venv/packages" 2>/dev/null)" != "${packages[*]}" ]; then
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check "${packages[@]}"
    echo "${packages[*]}" >"$venv/packages"
fi
NODE=$NODE CHROMIUM=$chromium "$venv/bin/python" -B tests/console/check.py ${PICTURES:+--pictures "$PICTURES"} "$@"

#!/usr/bin/env bash
# Runs examples/mqtt with a real broker. Needs Mosquitto 2, and Python 3 with venv.
# NODE=target/debug/peat-mesh-node tests this program instead of compiling one.
set -euo pipefail
cd "$(dirname "$0")/.."

# Debian has the broker there.
PATH=$PATH:/usr/sbin
if ! command -v mosquitto >/dev/null; then
    echo "skipped: MQTT with a real broker, because mosquitto is missing"
    exit
fi
tools=${CARGO_TARGET_DIR:-$PWD/target}
if [ -z "${NODE:-}" ]; then
    cargo build --locked --all-features --bin peat-mesh-node
    NODE=$tools/debug/peat-mesh-node
fi
venv=$tools/mqtt-venv
if ! cmp -s examples/mqtt/requirements.txt "$venv/packages"; then
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check --requirement examples/mqtt/requirements.txt
    cp examples/mqtt/requirements.txt "$venv/packages"
fi
NODE=$(realpath "$NODE") "$venv/bin/python" tests/mqtt/check.py

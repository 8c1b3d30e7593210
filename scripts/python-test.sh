#!/usr/bin/env bash
# Lints the Python package, installs its wheel outside the repository, and tests it with real nodes. Needs Python 3.10 with venv.
# Arguments go to pytest, as in `-k watch`. NODE=target/debug/peat-mesh-node tests with this program instead of compiling one.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/python-lint.sh clients/python

tools=$(realpath -m "${CARGO_TARGET_DIR:-target}")
if [ -z "${NODE:-}" ]; then
    cargo build --locked --all-features --bin peat-mesh-node
    NODE=$tools/debug/peat-mesh-node
fi
NODE=$(realpath "$NODE")
export NODE PIP_DISABLE_PIP_VERSION_CHECK=1

package=$PWD/clients/python
venv=$tools/python-test-venv
if ! cmp -s "$package/tests/requirements.txt" "$venv/packages"; then
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" download --quiet --dest "$venv/wheels" --requirement "$package/tests/requirements.txt"
    "$venv/bin/pip" install --quiet --no-index --find-links "$venv/wheels" flit_core
    cp "$package/tests/requirements.txt" "$venv/packages"
fi

outside=$(mktemp -d)
trap 'rm -rf "$outside"' EXIT
cd "$outside"
(cd "$package" && "$venv/bin/python" -m flit_core.wheel --outdir "$outside")
python3 -m venv --without-pip venv
# httpx is not named, so the wheel must ask for it.
"$venv/bin/pip" --python venv/bin/python install --quiet --no-compile --no-index --find-links "$venv/wheels" \
    ./peat_mesh-*.whl pytest pytest-timeout
venv/bin/python -B -m pytest --quiet -p no:cacheprovider --basetemp "$outside/tests" "$package/tests" "$@"

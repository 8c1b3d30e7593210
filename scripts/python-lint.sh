#!/usr/bin/env bash
# Checks the format, the lints and the types of the folders below. Add each new folder of Python. Needs Python 3 with venv.
# Arguments select other folders.
set -euo pipefail
cd "$(dirname "$0")/.."
source tests/suite.sh

folders=(clients/js/test/office.py clients/python examples/field-service/truck.py examples/mqtt examples/sensors scripts/fleet scripts/load scripts/lost-facts.py scripts/notices.py scripts/released-clients-test.py scripts/site scripts/zip-wheel.py tests/follow/signatures.py tests/mqtt tests/released/data/make_cases.py)
# These get no check of types.
tests=(tests/console/{erasure,groups,hub,logins,moves,schemas}.py)
[ $# = 0 ] || folders=("$@")

venv=$target/python-lint-venv
# mypy needs the types of what the code imports.
mapfile -t packages < <(cat clients/python/tests/requirements.txt examples/mqtt/requirements.txt tests/follow/requirements.txt)
install_venv "$venv" "${packages[@]}" mypy==2.5.0 ruff==0.17.9
"$venv/bin/ruff" format --no-cache --check "${folders[@]}" "${tests[@]}"
"$venv/bin/ruff" check --no-cache "${folders[@]}" "${tests[@]}"
"$venv/bin/mypy" --strict --cache-dir "$venv/mypy-cache" "${folders[@]}"

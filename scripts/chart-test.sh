#!/usr/bin/env bash
# Renders the Helm chart with Helm's own engine and checks the result. Needs no cluster.
#
#   scripts/chart-test.sh            compare with deploy/golden
#   scripts/chart-test.sh --update   write new files to deploy/golden
#   scripts/chart-test.sh --install  only install what `cargo test --test chart -- --ignored` needs
#
# Needs Python 3.10 or newer with venv; installs the rest below target/. With NODE=target/debug/peat-mesh-node, the jobs run, too.
set -euo pipefail
cd "$(dirname "$0")/.."
source tests/suite.sh

if ! python3 -c 'import sys, venv, ensurepip; sys.exit(sys.version_info < (3, 10))' 2>/dev/null; then
    echo "chart-test: needs Python 3.10 or newer with venv (Debian: apt-get install python3-venv)" >&2
    exit 1
fi
venv=$target/chart-venv
install_venv "$venv" helm-python-sdk==0.2.2 kubernetes-validate==1.37.0
if [ "${1:-}" = --install ]; then exit; fi
# Helm's engine writes each mistake that the chart reports to stderr as well. The checks print these messages already.
"$venv/bin/python" tests/chart/check.py "$@" 2> >(grep -v 'funcMap fail' >&2)

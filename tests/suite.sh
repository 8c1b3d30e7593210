# shellcheck shell=bash
# What the script suites, the linters and CI share. They read this file in the root of the repository.

repository=$PWD
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
# For `ports.py` and `node_logs.py`.
export PYTHONPATH=$PWD/clients/python/tests

# Exports PROGRAMS, the folder with `peat-mesh-node` and `sim`, and NODE, the path of the node.
# Unless the caller has set PROGRAMS, Cargo brings both programs up to date first.
find_node() {
    if [ -z "${PROGRAMS:-}" ]; then
        # The tests select the same packages and features, so this command reuses their build.
        cargo build --locked --workspace --all-features --bin peat-mesh-node --bin sim
        PROGRAMS=$target/debug
    fi
    PROGRAMS=$(realpath "$PROGRAMS")
    export PROGRAMS NODE=$PROGRAMS/peat-mesh-node
}

# Makes a virtual environment with these Python packages, unless the folder has exactly them.
install_venv() { # <folder> <package…>
    if [ "$(cat "$1/packages" 2>/dev/null)" = "${*:2}" ]; then return; fi
    python3 -m venv --clear "$1"
    "$1/bin/pip" install --quiet --disable-pip-version-check "${@:2}"
    echo "${*:2}" >"$1/packages"
}

has_node_js() { command -v npm >/dev/null && [ "$(node -p 'parseInt(process.versions.node)')" -ge 26 ]; }

install_node_modules() { # <folder>
    [ "$1/node_modules/.package-lock.json" -nt "$1/package-lock.json" ] || (cd "$1" && npm ci --no-audit --no-fund --loglevel=error)
}

# Builds the npm package if its source has changed. A needless build would rewrite files that another suite is reading.
build_npm_package() (
    install_node_modules clients/js
    cd clients/js || exit
    # The build writes the bundle last.
    if [ ! -f dist/peat-mesh.js ] || [ -n "$(find src bundle.js ./*.json -newer dist/peat-mesh.js)" ]; then npm run --silent build; fi
)

# Options of `node --test` for the usual report, followed by the folders with the logs of failed files.
# shellcheck disable=SC2034
node_reporters=(--test-reporter={spec,"$PWD/clients/js/test/node-logs.js"} --test-reporter-destination={stdout,stdout})

# Copies the logs of a failed test's nodes to a new folder, and prints where they are. Relative paths start at the repository.
keep_logs() { # <test> <file…>
    local root folder
    root=$(cd "$repository" && realpath -m "${TEST_LOGS:-$target/test-logs}")
    mkdir -p "$root"
    folder=$(mktemp -d "$root/$1-XXXXXX")
    cp "${@:2}" "$folder"
    echo "the logs of this test's nodes are in $folder" >&2
}

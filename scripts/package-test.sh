#!/usr/bin/env bash
# Installs the packages of scripts/package.sh in temporary folders, runs the demo from the wheel and from the npm package, and syncs
# documents between an x86-64 and an ARM64 node. With the argument amd64 or arm64, tests only these packages.
# The clients must start a node from these packages, and create-peat-mesh must find them.
# Needs curl, Python 3.10 with venv, Node.js 26, and QEMU for the other architecture (Debian: qemu-user).
# A program that claims to start with the oldest glibc runs with that one, which micromamba installs below target/.
set -euo pipefail
repository=$(realpath "$(dirname "$0")/..")
target=$(realpath "${CARGO_TARGET_DIR:-$repository/target}")
oldest_glibc=$("$repository/scripts/zig-cargo.sh" --glibc)
[ $# -gt 0 ] || set -- amd64 arm64
cd "$target/packages"
sha256sum --check SHA256SUMS

work=$(mktemp -d)
trap 'jobs -p | xargs -r kill -9; rm -rf "$work"' EXIT
set -E
trap 'echo "FAIL: $BASH_COMMAND"; tail "$work"/*.log' ERR
# dpkg looks for programs there.
PATH=$PATH:/usr/sbin:/sbin
declare -A machine=([amd64]=x86_64 [arm64]=aarch64) cpu=([amd64]=x64 [arm64]=arm64) conda=([amd64]=64 [arm64]=aarch64) api process
export PIP_DISABLE_PIP_VERSION_CHECK=1 npm_config_audit=false npm_config_fund=false npm_config_loglevel=error

in_root() { dpkg --root "$root" --log /dev/null --force-architecture,depends,not-root,script-chrootless "$@" >>"$work/dpkg.log" 2>&1; }

logged() { # <pattern>: waits for it in the log of the node, and prints it
    for _ in {1..600}; do
        if grep -m 1 -oP "$1" "$root.log"; then return; fi
        sleep 0.2
    done
    return 1
}

is_native() { [ "${machine[$architecture]}" = "$(uname -m)" ]; }

# Sets `runner`, the command that starts a program of this architecture.
choose_runner() {
    local name=${machine[$architecture]}
    local libraries=/usr/$name-linux-gnu prefix=$target/glibc-$oldest_glibc-$name
    runner=()
    if [[ $wheel != *manylinux_${oldest_glibc/./_}_* ]]; then
        echo "the program for $architecture needs glibc $glibc"
    elif [ -d "$prefix" ] || command -v micromamba >/dev/null; then
        libraries=$prefix/$name-conda-linux-gnu/sysroot
        [ -d "$libraries" ] || micromamba create --quiet --yes --prefix "$prefix" --channel conda-forge --no-deps \
            "sysroot_linux-${conda[$architecture]}=$oldest_glibc"
        runner=("$libraries/lib64/ld-$oldest_glibc.so" --inhibit-cache --library-path "$libraries/lib64")
        echo "the program for $architecture runs with glibc $oldest_glibc"
    else
        echo "skipped: the start with the oldest glibc, because this machine has no micromamba" | tee -a "${SKIPS_FILE:-/dev/null}"
    fi
    is_native || runner=("qemu-$name" -L "$libraries" "${runner[@]}")
}

# pip and npm must refuse the packages of the other architecture, and install the same program when forced.
check_foreign_packages() {
    if "$work/venv/bin/pip" install --no-index "$wheel" &>>"$work/refused.log"; then false; fi
    "$work/venv/bin/pip" install --quiet --no-index --no-deps --platform "manylinux_${glibc/./_}_${machine[$architecture]}" --target "$root/python" "$wheel"
    cmp "$root/python/bin/peat-mesh-node" "$root/peat-mesh-node"
    if npm install --prefix "$root/app" --offline "$tarball" &>>"$work/refused.log"; then false; fi
    npm install --prefix "$root/app" --offline --force "$tarball" >>"$work/npm.log"
    cmp "$root/app/node_modules/.bin/peat-mesh-node" "$root/peat-mesh-node"
}

check_native_packages() {
    local python=$work/venv/bin/python program
    "$python" -m pip install --quiet --no-index "$wheel"
    npm install --prefix "$root/app" --offline --ignore-scripts "$tarball" >>"$work/npm.log"
    for program in "$work/venv/bin/peat-mesh-node" "$root/app/node_modules/.bin/peat-mesh-node"; do
        cmp "$program" "$root/peat-mesh-node"
        [ -x "$program" ]
        env -C "$root" "${runner[@]}" "$program" demo --exit >>"$work/demo.log" 2>&1
    done

    # Without PATH, the clients can find the program only in these packages.
    "$python" -m pip install --quiet ./peat_mesh-*.whl
    env -C "$root" PATH=/nowhere "$python" -c 'import peat_mesh; peat_mesh.start_node().close()'
    npm install --prefix "$root/app" --prefer-offline "$PWD"/peat-mesh-[0-9]*.tgz >>"$work/npm.log"
    grep -q '^@noble/hashes ' "$root/app/node_modules/peat-mesh/dist/THIRD-PARTY-NOTICES"
    env -C "$root/app" PATH=/nowhere "$(node -p process.execPath)" --input-type=module \
        -e "import { startNode } from 'peat-mesh/local-node'; await (await startNode()).close();"

    npx --yes --offline --cache "$root/npx" "file:$(realpath -e create-peat-mesh-*.tgz)" "$root/created" >>"$work/npm.log"
    cmp "$root/created/vendor/${tarball##*/}" "$tarball"
}

call() { curl -fs -H "authorization: Bearer $token" "$@"; }

python3 -m venv "$work/venv"
# A node ignores an entry with its own name.
peer=$1@127.0.0.1:1
for architecture; do
    root=$work/$architecture
    mkdir -p "$root/var/lib/dpkg"
    in_root --install peat-mesh-node_*_"$architecture".deb
    [ "$(stat -c %a "$root/etc/peat-mesh/secret")" = 600 ]
    run=("$root$(sed -n 's/^ExecStart=//p' "$root/usr/lib/systemd/system/peat-mesh-node.service")")
    tar -C "$root" --strip-components 1 -xf peat-mesh-node-*-"$architecture".tar.gz
    cmp "$root/peat-mesh-node" "${run[0]}"
    [[ -x $root/peat-mesh-node && -s $root/peat-mesh-node.service && -s $root/peat-mesh-node-tls.service ]]

    wheel=$(realpath -e peat_mesh_node-*_"${machine[$architecture]}".whl)
    tarball=$(realpath -e peat-mesh-node-linux-"${cpu[$architecture]}"-*.tgz)
    glibc=$(dpkg-deb --field peat-mesh-node_*_"$architecture".deb Depends | grep -oP 'libc6 \(>= \K[0-9.]+')
    [[ $wheel == *manylinux_${glibc/./_}_* ]]
    choose_runner
    if is_native; then check_native_packages; else check_foreign_packages; fi
    python3 -m zipfile --extract "$wheel" "$root/wheel"
    for folder in "$root"/{.,usr/share/doc/peat-mesh-node,wheel/*.dist-info/licenses,app/node_modules/peat-mesh-node-linux-*}; do
        cmp "$folder/LICENSE" "$repository/LICENSE"
        cmp "$folder/THIRD-PARTY-NOTICES" "$repository/THIRD-PARTY-NOTICES"
    done
    run=("${runner[@]}" "${run[@]}")

    # The node starts only if an upgrade keeps the secret and the variables.
    echo "${secret:=$("${run[@]}" secret)}" >"$root/etc/peat-mesh/secret"
    printf '%s\n' PEAT_DISCOVERY=static "PEAT_STATIC_PEERS=$peer" PEAT_{BROKER,IROH_BIND}_PORT=0 >>"$root/etc/peat-mesh/node.env"
    in_root --install peat-mesh-node_*_"$architecture".deb
    grep -x PEAT_DISCOVERY=static "$root/etc/peat-mesh/node.env" >"$root.log"
    mapfile -t variables < <(grep ^PEAT "$root/etc/peat-mesh/node.env")
    env "${variables[@]}" HOSTNAME="$architecture" PEAT_DATA_DIR="$root/data" PEAT_FORMATION_SECRET_FILE="$root/etc/peat-mesh/secret" \
        "${run[@]}" >"$root.log" 2>&1 &
    process[$architecture]=$!
    url=$(logged 'Broker listening on \Khttp://\S+')
    api[$architecture]=$url/api/v1
    token=$(PEAT_FORMATION_SECRET_FILE="$root/etc/peat-mesh/secret" "${run[@]}" token create --node "$url" --name test --admin)
    peer=$architecture@127.0.0.1:$(call -S "${api[$architecture]}/node" | grep -oP '0\.0\.0\.0:\K\d+')
    call -S -o /dev/null -X PUT -H 'content-type: application/json' -d "{\"$architecture\":1.5}" "${api[$architecture]}/documents/c/$architecture"
done

for reader; do
    for writer; do
        call --retry 60 --retry-delay 1 --retry-all-errors "${api[$reader]}/documents/c/$writer" | grep -F "\"$writer\":1.5"
    done
done
for architecture; do
    kill "${process[$architecture]}"
    wait "${process[$architecture]}"
    root=$work/$architecture
    in_root --purge peat-mesh-node
    [[ ! -e $root/usr/bin/peat-mesh-node && -s $root/etc/peat-mesh/secret ]]
done
echo "PASS: the packages for $* install, run and stop"

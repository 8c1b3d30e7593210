#!/usr/bin/env bash
# Installs the packages of scripts/package.sh in temporary folders, and syncs documents between an x86-64 and an ARM64 node.
# Needs curl, and QEMU for the other architecture (Debian: qemu-user).
set -euo pipefail
cd "${CARGO_TARGET_DIR:-$(dirname "$0")/../target}/packages"
sha256sum --check SHA256SUMS

work=$(mktemp -d)
trap 'jobs -p | xargs -r kill -9; rm -rf "$work"' EXIT
set -E
trap 'echo "FAIL: $BASH_COMMAND"; tail "$work"/*.log' ERR
# dpkg looks for programs there.
PATH=$PATH:/usr/sbin:/sbin
declare -A machine=([amd64]=x86_64 [arm64]=aarch64) api process

in_root() { dpkg --root "$root" --log /dev/null --force-architecture,depends,not-root,script-chrootless "$@" >>"$work/dpkg.log" 2>&1; }

logged() { # <pattern>: waits for it in the log of the node, and prints it
    for _ in {1..600}; do
        if grep -m 1 -oP "$1" "$root.log"; then return; fi
        sleep 0.2
    done
    return 1
}

# A node ignores an entry with its own name.
peer=amd64@127.0.0.1:1
for architecture in amd64 arm64; do
    root=$work/$architecture
    mkdir -p "$root/var/lib/dpkg"
    in_root --install peat-mesh-node_*_"$architecture".deb
    [ "$(stat -c %a "$root/etc/peat-mesh/secret")" = 600 ]
    run=("$root$(sed -n 's/^ExecStart=//p' "$root/usr/lib/systemd/system/peat-mesh-node.service")")
    tar -C "$root" --strip-components 1 -xf peat-mesh-node-*-"$architecture".tar.gz
    cmp "$root/peat-mesh-node" "${run[0]}"
    [[ -x $root/peat-mesh-node && -s $root/peat-mesh-node.service && -s $root/peat-mesh-node-tls.service ]]
    if [ "${machine[$architecture]}" != "$(uname -m)" ]; then
        run=("qemu-${machine[$architecture]}" -L "/usr/${machine[$architecture]}-linux-gnu" "${run[@]}")
    fi

    # The node starts only if an upgrade keeps the secret and the variables.
    echo "${secret:=$("${run[@]}" secret)}" >"$root/etc/peat-mesh/secret"
    printf '%s\n' PEAT_DISCOVERY=static "PEAT_STATIC_PEERS=$peer" PEAT_{BROKER,IROH_BIND}_PORT=0 >>"$root/etc/peat-mesh/node.env"
    in_root --install peat-mesh-node_*_"$architecture".deb
    grep -x PEAT_DISCOVERY=static "$root/etc/peat-mesh/node.env" >"$root.log"
    mapfile -t variables < <(grep ^PEAT "$root/etc/peat-mesh/node.env")
    env "${variables[@]}" HOSTNAME="$architecture" PEAT_DATA_DIR="$root/data" PEAT_FORMATION_SECRET_FILE="$root/etc/peat-mesh/secret" \
        "${run[@]}" >"$root.log" 2>&1 &
    process[$architecture]=$!
    api[$architecture]=$(logged 'Broker listening on \Khttp://\S+')/api/v1
    peer=$architecture@127.0.0.1:$(curl -fsS "${api[$architecture]}/node" | grep -oP '0\.0\.0\.0:\K\d+')
    curl -fsS -o /dev/null -X PUT -H 'content-type: application/json' -d "{\"$architecture\":1.5}" "${api[$architecture]}/documents/c/$architecture"
done

for pair in amd64:arm64 arm64:amd64; do
    curl -fs --retry 60 --retry-delay 1 --retry-all-errors "${api[${pair%:*}]}/documents/c/${pair#*:}" | grep -F "\"${pair#*:}\":1.5"
done
for architecture in amd64 arm64; do
    kill "${process[$architecture]}"
    wait "${process[$architecture]}"
    root=$work/$architecture
    in_root --purge peat-mesh-node
    [[ ! -e $root/usr/bin/peat-mesh-node && -s $root/etc/peat-mesh/secret ]]
done
echo "PASS: both packages install, sync and stop"

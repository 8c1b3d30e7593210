#!/usr/bin/env bash
# Packs the node for x86-64 and ARM64, in target/packages: as an archive, a Debian package, a wheel and an npm package.
# Also packs the Python client, the npm client and create-peat-mesh, or says why this machine cannot.
#
#   scripts/package.sh                        both
#   scripts/package.sh arm64                  one: amd64 or arm64
#   scripts/package.sh amd64=PROGRAM arm64    takes a program instead of compiling it
#   scripts/package.sh clients                only the clients and create-peat-mesh, and fails instead of skipping one
#
# What it compiles starts with glibc 2.28. The packages of a given program ask for the glibc that this program needs.
# Needs Linux, dpkg-deb, binutils, rustup, a C compiler and Python 3 with venv. PROFILE selects another profile of Cargo than `image`.
# The npm client and create-peat-mesh need Node.js 26 with npm. Both clients download their build tools.
# DEBFULLNAME and DEBEMAIL name the maintainer of the Debian package.
set -euo pipefail
root=$(realpath "$(dirname "$0")/..")
profile=${PROFILE:-image}
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
export CARGO_TARGET_DIR
packages=$CARGO_TARGET_DIR/packages

die() { echo "package.sh: $*" >&2 && exit 1; }
manifest() { sed -n "s/^$1 = \"\(.*\)\"/\1/p" "$root/Cargo.toml"; }
version=$(manifest version)
oldest_glibc=$("$root/scripts/zig-cargo.sh" --glibc)
maintainer="${DEBFULLNAME:-peat-mesh maintainers} <${DEBEMAIL:-maintainers@peat-mesh.invalid}>"

# Sets the variables that the other functions use.
choose() { # <argument>
    architecture=${1%%=*} program=
    if [[ $1 == *=* ]]; then program=${1#*=}; fi
    case $architecture in
    amd64) machine=x86_64 cpu=x64 elf_machine=X86-64 ;;
    arm64) machine=aarch64 cpu=arm64 elf_machine=AArch64 ;;
    *) die "expected amd64 or arm64, not $architecture" ;;
    esac
    target=$machine-unknown-linux-gnu tools=$machine-linux-gnu-
    if [ "$machine" = "$(uname -m)" ]; then tools=; fi
}

check_tools() {
    command -v dpkg-deb >/dev/null || die "dpkg-deb is missing; install the package dpkg"
    command -v readelf >/dev/null || die "readelf is missing; install the package binutils"
    command -v python3 >/dev/null || die "python3 is missing; on Debian: apt-get install python3-venv"
    if [ -n "$program" ]; then
        [[ $(readelf --file-header "$program") == *Machine:*"$elf_machine"* ]] || die "$program is not a program for $architecture"
        command -v "${tools}strip" >/dev/null || die "${tools}strip is missing; on Debian: apt-get install binutils-${machine/_/-}-linux-gnu"
    elif [ ! -d "$(rustc --print target-libdir --target "$target")" ]; then
        rustup target add "$target"
    fi
}

compile() {
    "$root/scripts/zig-cargo.sh" "$target" build --manifest-path "$root/Cargo.toml" --locked --profile "$profile" \
        --config "profile.$profile.package.peat-mesh.strip=true"
    install "$CARGO_TARGET_DIR/$target/${profile/#dev/debug}/peat-mesh-node" "$work"
}

# Sets `glibc` and `depends` from what the program asks of the loader. Only then can an installer refuse a system that is too old.
read_needs() {
    local needs need
    needs=$(readelf --version-info "$work/peat-mesh-node" | grep -o 'GLIBC_[A-Z0-9_.]*') || die "the program for $architecture does not use glibc"
    glibc=$oldest_glibc
    for need in ${needs//GLIBC_ABI_DT_RELR/GLIBC_2.36}; do
        [[ $need == GLIBC_2.* ]] || die "the program for $architecture needs $need, and this script does not know which glibc has that"
        glibc=$(printf '%s\n' "$glibc" "${need#GLIBC_}" | sort -V | tail -n 1)
    done
    depends="libc6 (>= $glibc)"
    for need in $(readelf --dynamic "$work/peat-mesh-node" | sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p'); do
        case $need in
        libc.so.6 | libm.so.6 | libdl.so.2 | libpthread.so.0 | librt.so.1 | libutil.so.1 | ld-linux-*) ;;
        libgcc_s.so.1) depends+=", libgcc-s1 | libgcc1" ;;
        *) die "the program for $architecture needs $need, which a wheel cannot ask for; link it statically" ;;
        esac
    done
}

make_archive() {
    local name=peat-mesh-node-$version-linux-$architecture
    install -D -m 644 -t "$work/$name" "$root"/{LICENSE,THIRD-PARTY-NOTICES,deploy/peat-mesh-node{,-tls}.service,deploy/node.env}
    install "$work/peat-mesh-node" "$work/$name"
    tar -C "$work" --owner=0 --group=0 --sort=name -czf "$packages/$name.tar.gz" "$name"
}

# The files that the policy of Debian requires.
make_documents() { # <folder>
    install -d "$1"
    cat >"$1/copyright" <<END
Copyright the authors of peat-mesh.

Licensed under the Apache License, Version 2.0. On Debian, its text is in
/usr/share/common-licenses/Apache-2.0.

The file THIRD-PARTY-NOTICES beside this one has the licenses of the libraries
in the program.
END
    install -m 644 "$root"/{LICENSE,THIRD-PARTY-NOTICES} "$1"
    gzip -9n <"$root/CHANGELOG.md" >"$1/NEWS.gz"
    gzip -9n >"$1/changelog.gz" <<END
peat-mesh-node (${version/-/\~}) stable; urgency=medium

  * NEWS.gz lists the changes.

 -- $maintainer  $(date -uR -d "@${SOURCE_DATE_EPOCH:-$(date +%s)}")
END
}

make_deb() {
    local tree=$work/$architecture
    install -D -t "$tree/usr/bin" "$work/peat-mesh-node"
    make_documents "$tree/usr/share/doc/peat-mesh-node"
    install -d "$tree/usr/share/lintian/overrides"
    cat >"$tree/usr/share/lintian/overrides/peat-mesh-node" <<END
# This is the crate libyaml-rs, a translation to Rust. It cannot use the C library of the system.
peat-mesh-node: embedded-library *libyaml*
END
    install -D -m 644 -t "$tree/usr/lib/systemd/system" "$root/deploy/peat-mesh-node-tls.service"
    sed s,/usr/local/bin/,/usr/bin/, "$root/deploy/peat-mesh-node.service" >"$tree/usr/lib/systemd/system/peat-mesh-node.service"
    install -d -m 700 "$tree/etc/peat-mesh"
    install -m 644 "$root/deploy/node.env" "$tree/etc/peat-mesh"
    install -D -t "$tree/DEBIAN" "$root"/deploy/debian/*
    echo /etc/peat-mesh/node.env >"$tree/DEBIAN/conffiles"
    cat >"$tree/DEBIAN/control" <<END
Package: peat-mesh-node
Version: ${version/-/\~}
Architecture: $architecture
Maintainer: $maintainer
Installed-Size: $(du -sk "$tree" | cut -f 1)
Depends: $depends
Recommends: ca-certificates
Section: database
Priority: optional
Description: $(manifest description)
 Nodes that share a secret find each other and merge their documents. Each node
 can be read and written through HTTP, also while it is offline.
 .
 This package has the node, its commands, and units for systemd.
END
    dpkg-deb --root-owner-group -Zgzip -z6 --build "$tree" "$packages" >/dev/null
}

# Prints the README of the wheel and of the npm package.
describe() { # <client> <its function>
    cat <<END
# peat-mesh-node

$(manifest description).

This package has the program \`peat-mesh-node\` for Linux on $machine, with glibc $glibc or newer. Try \`peat-mesh-node demo\`.
In the $1 package \`peat-mesh\`, \`$2\` finds the program here, and starts a node for a test or a service.
END
}

make_wheel() {
    # Python spells 0.5.0-rc.1 as 0.5.0rc1.
    local release tree=$work/wheel-$architecture tag=py3-none-manylinux_${glibc/./_}_$machine
    release=$(sed -E 's/-([a-z]+)\.?/\1/' <<<"$version")
    local name=peat_mesh_node-$release
    install -D -t "$tree/$name.data/scripts" "$work/peat-mesh-node"
    install -D -m 644 -t "$tree/$name.dist-info/licenses" "$root"/{LICENSE,THIRD-PARTY-NOTICES}
    printf '%s\n' "Wheel-Version: 1.0" "Generator: package.sh" "Root-Is-Purelib: false" "Tag: $tag" >"$tree/$name.dist-info/WHEEL"
    cat >"$tree/$name.dist-info/METADATA" <<END
Metadata-Version: 2.4
Name: peat-mesh-node
Version: $release
Summary: $(manifest description)
License-Expression: Apache-2.0
License-File: LICENSE
License-File: THIRD-PARTY-NOTICES
Classifier: Operating System :: POSIX :: Linux
Description-Content-Type: text/markdown

$(describe Python start_node)
END
    # A wheel for another glibc has another name, and pip could prefer it.
    rm -f "$packages/$name"-*_"$machine.whl"
    python3 "$root/scripts/zip-wheel.py" "$tree" "$packages/$name-$tag.whl"
}

make_npm_package() {
    local name=peat-mesh-node-linux-$cpu tree=$work/npm-$architecture/package
    install -D -t "$tree/bin" "$work/peat-mesh-node"
    install -m 644 "$root"/{LICENSE,THIRD-PARTY-NOTICES} "$tree"
    describe npm startNode >"$tree/README.md"
    # npm cannot check the version of glibc. `preferUnplugged` keeps Yarn from leaving the program in an archive.
    cat >"$tree/package.json" <<END
{
  "name": "$name",
  "version": "$version",
  "description": "$(manifest description)",
  "license": "Apache-2.0",
  "os": ["linux"],
  "cpu": ["$cpu"],
  "libc": ["glibc"],
  "bin": { "peat-mesh-node": "bin/peat-mesh-node" },
  "preferUnplugged": true
}
END
    tar -C "$tree/.." --owner=0 --group=0 -czf "$packages/$name-$version.tgz" \
        package/{package.json,LICENSE,THIRD-PARTY-NOTICES,README.md,bin/peat-mesh-node}
}

skip() { # <what, and why>
    $is_skipping_allowed || die "cannot build $1"
    skipped+=("skipped: $1")
}

# In both functions below, a package of an earlier run must not pass for one of this run.
make_python_client() {
    local venv=$CARGO_TARGET_DIR/package-venv
    rm -f "$packages"/peat_mesh-*.whl
    if "$venv/bin/python" -c 'import flit_core' 2>/dev/null ||
        { python3 -m venv --clear "$venv" && "$venv/bin/pip" install --quiet --disable-pip-version-check --retries 1 'flit_core>=4.2'; }; then
        (cd "$root/clients/python" && "$venv/bin/python" -m flit_core.wheel --outdir "$packages" >/dev/null)
    else
        skip "the Python client, because flit_core could not be installed in a virtual environment"
    fi
}

make_npm_clients() {
    local folder
    rm -f "$packages"/{,create-}peat-mesh-[0-9]*.tgz
    if ! in_suite has_node_js; then
        skip "the npm client and create-peat-mesh, because there is no Node.js 26 with npm"
    elif ! npm_config_include=dev in_suite install_node_modules clients/js; then
        skip "the npm client and create-peat-mesh, because npm could not install the client's build tools"
    else
        in_suite build_npm_package
        for folder in js create-peat-mesh; do
            (cd "$root/clients/$folder" && npm pack --ignore-scripts --loglevel=error --pack-destination "$packages" >/dev/null)
        done
    fi
}

# Runs a function of tests/suite.sh, whose variables would overwrite those of this script.
in_suite() (
    cd "$root"
    # shellcheck source=/dev/null
    source tests/suite.sh
    "$@"
)

[ $# -gt 0 ] || set -- amd64 arm64
is_skipping_allowed=true
if [ "$*" = clients ]; then
    is_skipping_allowed=false
    set --
fi
# A missing tool must not show only after the first build.
for argument; do
    choose "$argument"
    check_tools
done
umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$packages"
for argument; do
    choose "$argument"
    if [ -n "$program" ]; then "${tools}strip" -o "$work/peat-mesh-node" "$program"; else compile; fi
    read_needs
    [ -n "$program" ] || [ "$glibc" = "$oldest_glibc" ] || die "the compiled program needs glibc $glibc instead of $oldest_glibc"
    make_archive
    make_deb
    make_wheel
    make_npm_package
done
skipped=()
make_python_client
make_npm_clients
(cd "$packages" && sha256sum -- *peat[-_]mesh* >SHA256SUMS)
ls "$packages"/*
if [ ${#skipped[@]} -gt 0 ]; then printf '%s\n' "${skipped[@]}"; fi

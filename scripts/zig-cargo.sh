#!/usr/bin/env bash
# Runs Cargo with Zig as the C compiler and the linker, so that the program starts with an older glibc than this machine has.
#
#   scripts/zig-cargo.sh aarch64-unknown-linux-gnu build --release    the target, `build` or `install`, and the options of Cargo
#   scripts/zig-cargo.sh --glibc                                      prints the version of that glibc
#
# Needs Python 3 with venv, with which it installs Zig below target/.
set -euo pipefail

# That of RHEL 8 and Debian 10.
glibc=2.28
packages=(cargo-zigbuild==0.25.1 ziglang==0.17.1)

if [ "${1:-}" = --glibc ]; then echo $glibc && exit; fi
[ $# -ge 2 ] || { echo "usage: zig-cargo.sh TARGET build|install [OPTIONS]" >&2 && exit 2; }

venv=$(realpath -m "${CARGO_TARGET_DIR:-$(dirname "$0")/../target}")/zig-venv
if [ "$(cat "$venv/packages" 2>/dev/null)" != "${packages[*]}" ]; then
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check "${packages[@]}"
    echo "${packages[*]}" >"$venv/packages"
fi
# cargo-zigbuild finds Zig through the `python3` on PATH.
PATH=$venv/bin:$PATH exec cargo-zigbuild "${2/#build/zigbuild}" --target "$1.$glibc" "${@:3}"

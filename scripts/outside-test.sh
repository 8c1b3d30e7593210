#!/usr/bin/env bash
# Uses the last commit from outside the repository. Needs jq. The argument is one of:
#
#   install    `cargo install --git` into target/from-git, and runs a program that has the library as a git dependency. Both share
#              a build with the profile `demo`. ZIG_TARGET builds for this target like scripts/package.sh, and RUNNER is the
#              command that starts the programs then.
#   features   checks that this program compiles without features, and with each one and the types that it adds
#   crates     checks that it compiles with the files that `cargo package` puts into the packages
set -euo pipefail
root=$(realpath "$(dirname "$0")/..")
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
export CARGO_TARGET_DIR
read -ra runner <<<"${RUNNER:-}"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
# A repository of its own, because Cargo cannot fetch from a shallow clone.
git init --quiet repository
git -C "$root" archive HEAD | tar -C repository -x
git -C repository add --all
git -C repository -c user.name=test -c user.email=test@example.org commit --quiet --no-gpg-sign --message test
url=file://$work/repository

packages() { # <filter of jq for each package>
    cargo metadata --manifest-path repository/Cargo.toml --no-deps --format-version 1 | jq -r ".packages[] | $1"
}

# The lock file and the profiles are those of the repository, so that compiled dependencies are reused.
write_program() { # <how it depends on peat-mesh>
    mkdir -p outside/src
    cp repository/examples/two_nodes.rs outside/src/main.rs
    cp repository/Cargo.lock outside
    cat >outside/Cargo.toml <<END
[package]
name = "outside"
edition = "2024"

[dependencies]
peat-mesh = { $1 }
serde_json = "1"
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }

$(sed -n '/^\[profile/,$p' repository/Cargo.toml)
END
}

case ${1:-} in
install)
    cargo=(cargo)
    if [ -n "${ZIG_TARGET:-}" ]; then cargo=("$root/scripts/zig-cargo.sh" "$ZIG_TARGET"); fi
    "${cargo[@]}" install --git "$url" peat-mesh --locked --profile demo --force --root "$CARGO_TARGET_DIR/from-git"
    # Only the whole node has a relay.
    "${runner[@]}" "$CARGO_TARGET_DIR/from-git/bin/peat-mesh-node" relay --help
    write_program "git = \"$url\""
    "${cargo[@]}" build --manifest-path outside/Cargo.toml --profile demo
    "${runner[@]}" "$CARGO_TARGET_DIR/${ZIG_TARGET:-}/demo/outside" |
        diff - <(printf '%s: {"cargo":"water","driver":"Ann"}\n' alice bob)
    echo "PASS: the node installs from git, and a program outside merges two edits"
    ;;
features)
    features=$(packages 'select(.name == "peat-mesh") | .features | keys[]')
    for feature in "" $features; do
        write_program "git = \"$url\", default-features = false, features = [${feature:+\"$feature\"}]"
        case $feature in
        automerge-backend) echo 'pub use peat_mesh::{Collection, PeatMesh};' ;;
        broker | http) echo 'pub use peat_mesh::HttpServer;' ;;
        kubernetes) echo 'pub use peat_mesh::KubernetesOptions;' ;;
        relay) echo 'pub use peat_mesh::Relay;' ;;
        esac >>outside/src/main.rs
        cargo check --manifest-path outside/Cargo.toml
        echo "PASS: a program outside compiles with ${feature:-no feature}"
    done
    ;;
crates)
    # `publish = false` is an empty list of registries.
    names=$(packages 'select(.publish != []) | .name')
    version=$(packages 'select(.name == "peat-mesh") | .version')
    selected=()
    for name in $names; do selected+=(--package "$name"); done
    # Cargo's own verification would build the dependencies again for each crate.
    cargo package --manifest-path repository/Cargo.toml --locked --no-verify "${selected[@]}"
    write_program "version = \"=$version\""
    printf '\n[patch.crates-io]\n' >>outside/Cargo.toml
    for name in $names; do
        tar --touch -xzf "$CARGO_TARGET_DIR/package/$name-$version.crate"
        echo "$name = { path = \"../$name-$version\" }" >>outside/Cargo.toml
    done
    cargo check --manifest-path outside/Cargo.toml
    cargo check --manifest-path outside/Cargo.toml --package peat-mesh --bins
    echo "PASS: a program outside and the node compile from the packages"
    ;;
*)
    echo "usage: outside-test.sh install|features|crates" >&2
    exit 2
    ;;
esac

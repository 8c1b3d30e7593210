#!/usr/bin/env bash
# Uses the last commit from outside: as the git dependency of another program, and with `cargo install --git` into target/from-git.
# Both share a build with the profile `demo`. With CARGO_BUILD_TARGET, RUNNER is the command that starts the programs.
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

cargo install --git "$url" peat-mesh --locked --profile demo --force --root "$CARGO_TARGET_DIR/from-git"
# Only the whole node has a relay.
"${runner[@]}" "$CARGO_TARGET_DIR/from-git/bin/peat-mesh-node" relay --help

mkdir -p outside/src
cp repository/examples/two_nodes.rs outside/src/main.rs
cp repository/Cargo.lock outside
cat >outside/Cargo.toml <<END
[package]
name = "outside"
edition = "2024"

[dependencies]
peat-mesh = { git = "$url" }
serde_json = "1"
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }

$(sed -n '/^\[profile/,$p' repository/Cargo.toml)
END
cargo build --manifest-path outside/Cargo.toml --profile demo
"${runner[@]}" "$CARGO_TARGET_DIR/${CARGO_BUILD_TARGET:-}/demo/outside" | diff - <(printf '%s: {"cargo":"water","driver":"Ann"}\n' alice bob)
echo "PASS: the node installs from git, and a program outside merges two edits"

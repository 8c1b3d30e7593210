#!/usr/bin/env bash
# Makes the pictures of the console for the documentation. Look at each one before you commit it.
# One fleet has 300 real nodes, which need several GB of memory.
# PROGRAMS=target/release shows the node of this folder instead of compiling one.
set -euo pipefail
cd "$(dirname "$0")/.."

mkdir -p docs/images
PICTURES=docs/images tests/console/run partition overview crowd
for picture in docs/images/*.png; do
    grep -qF "images/$(basename "$picture")" README.md docs/*.md docs/*/*.md examples/*/README.md || rm "$picture"
done

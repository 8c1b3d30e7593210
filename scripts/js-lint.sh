#!/usr/bin/env bash
# Lints all JavaScript and TypeScript but the files in .config/unlinted-js. Needs Node.js 20.19. The build of the package checks its types.
set -euo pipefail
cd "$(dirname "$0")/.."

package=clients/js
[ $package/node_modules/.package-lock.json -nt $package/package-lock.json ] || npm ci --prefix $package --no-audit --no-fund --loglevel=error
$package/node_modules/.bin/eslint --config $package/eslint.config.js --max-warnings 0 .

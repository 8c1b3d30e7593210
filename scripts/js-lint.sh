#!/usr/bin/env bash
# Lints all JavaScript and TypeScript but the files in .config/unlinted-js. Needs Node.js 26.
# Also checks the types of create-peat-mesh, and those of the console with the same exceptions. The build of the package checks its own.
set -euo pipefail
cd "$(dirname "$0")/.."
source tests/suite.sh

package=clients/js
install_node_modules $package
$package/node_modules/.bin/eslint --config $package/eslint.config.js --max-warnings 0 .

# Each file opts in, because --checkJs would also check the exceptions that it imports.
mapfile -t typed < <(printf '%s\n' crates/peat-mesh-http/src/console/*.js | grep -vxFf .config/unlinted-js)
for file in "${typed[@]}"; do
    grep -qx '// @ts-check' "$file" || { echo "$file is not checked: add the line // @ts-check above its imports" >&2 && exit 1; }
done
$package/node_modules/.bin/tsc --noEmit --allowJs --strict --skipLibCheck --target es2023 --module preserve "${typed[@]}"
$package/node_modules/.bin/tsc --noEmit --allowJs --checkJs --strict --skipLibCheck --target es2023 --module nodenext \
    --typeRoots $package/node_modules/@types --types node clients/create-peat-mesh/src/*.js

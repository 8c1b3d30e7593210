// The lints for all JavaScript and TypeScript of the repository. scripts/js-lint.sh applies them from its root.

import { readFileSync } from 'node:fs';
import js from '@eslint/js';
import { defineConfig, globalIgnores } from 'eslint/config';
import globals from 'globals';
import typescript from 'typescript-eslint';

const unlinted = readFileSync(`${import.meta.dirname}/../../.config/unlinted-js`, 'utf8').split('\n').filter((line) => /^\w/.test(line));

export default defineConfig(
  globalIgnores(['**/dist/', '**/target/', '**/.venv/', 'examples/field-service/data/', ...unlinted]),
  js.configs.recommended,
  { files: ['**/*.{ts,mts,tsx}'], extends: typescript.configs.recommended },
  // Tests have functions that run in a page.
  { languageOptions: { globals: { ...globals.browser, ...globals.node } } },
);
